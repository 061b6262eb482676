"""Builds log entries and snapshots from zxids, and reads back what a start finds."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.config import Config
from coord.server.startup.recovery import Recovered, recover
from coord.state.machine import Machine
from coord.storage import snapshots
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Install, Proposal
from coord.wire.records import ACL, CreateRequest, CreateSessionRequest, Id, Op

SESSION = 7
OPEN = [ACL(31, Id("world", "anyone"))]


def zxid(epoch: int, counter: int) -> int:
    return epoch << 32 | counter


def zxids(epoch: int, first: int, last: int) -> list[int]:
    return [zxid(epoch, counter) for counter in range(first, last + 1)]


def proposal(number: int) -> Proposal:
    op, body = Op.CREATE, CreateRequest(f"/{number:x}", b"", OPEN, 0).encode()
    if number == zxid(1, 1):
        op, body = Op.CREATE_SESSION, CreateSessionRequest(4000).encode()
    batch = Batch(number, 0, [(SESSION, 0, op, (), body)])
    return Proposal(number, number, batch.encode())


def proposals(numbers: Iterable[int]) -> list[Proposal]:
    return [proposal(number) for number in numbers]


def apply(machine: Machine, batch: Batch) -> None:
    for number, session_id, _, op, who, body in batch.entries():
        assert machine.apply(number, batch.time_ms, session_id, op, who, body)[0] == 0


def state(numbers: Iterable[int]) -> Machine:
    machine = Machine()
    for proposal in proposals(numbers):
        apply(machine, Batch.decode(proposal.payload))
    return machine


def install_of(numbers: list[int]) -> Install:
    return Install(numbers[-1], tuple(state(numbers).snapshot()))


def save_snapshot(root: Path, numbers: list[int]) -> Path:
    machine = state(numbers)
    return snapshots.save(root / "coord" / "snapshots", machine.zxid, machine.digest, machine.snapshot())


@contextmanager
def started(root: Path) -> Iterator[Recovered]:
    with recover(Config(data_dir=root)) as recovered:
        yield recovered


def held(root: Path) -> list[int]:
    """The entries that a start finds, applied or in the log. Each must be there once."""
    with started(root) as recovered:
        machine = recovered.machine
        built_in = {"zookeeper", "zookeeper/config", "zookeeper/quota", ""}
        in_state = [int(path[1:], 16) for path in machine.tree.nodes if path[1:] not in built_in]
        in_state += [zxid(1, 1)] * (SESSION in machine.sessions)
        assert max(in_state, default=0) == machine.zxid
        return sorted(in_state) + [batch.first_zxid for batch in recovered.history]


NEW = [*zxids(1, 1, 2), *zxids(2, 1, 2)]
"""what its leader has in a snapshot"""


def state_of(recovered: Recovered) -> Machine:
    """The state, with the whole log applied."""
    machine = recovered.machine
    for batch in recovered.history:
        for zxid, session_id, _, op, identities, body in batch.entries():
            machine.apply(zxid, batch.time_ms, session_id, op, identities, body)
    return machine
