"""The znodes of a cyclic barrier, and the descriptions of its members for messages.

docs/design/cyclic_barrier.md defines the format.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from coord import ACL, Client, Stat
from coord.client.compound_operations import get_many, owner_names
from coord.recipes.base.contender_queue import describe_client
from coord.recipes.base.json_data import encode_json, parse_json_object
from coord.recipes.base.participants import PARTICIPANTS_SHOWN
from coord.recipes.errors import BadRecord

COUNT_MAX: Final = 1000
"""The seats of a group must fit into one transaction."""

DATA_BYTES_MAX: Final = 100
"""How much of a member's data is stored. It is needed only for messages."""

SMALL_GROUP_MAX: Final = 20
"""Up to this many members, each may read all others for a message. Beyond it, only one does."""

ROOT: Final = "cyclic-barrier"
MEMBERS: Final = "members"
ORGANIZER: Final = "organizer"
STATE: Final = "state"
WAITS: Final = "waits"
EXITS: Final = "exits"
TIMEOUT: Final = "timeout"


class Seat(NamedTuple):
    """A member's place in its group. `predecessor` is the name of the znode that it watches."""

    number: int
    predecessor: str


class MemberRecord(NamedTuple):
    path: str
    stat: Stat
    seat: Seat | None
    data: bytes

    def describe(self, owner: str = "") -> str:
        client = describe_client(self.stat.ephemeral_owner, self.data, owner)
        return client if self.seat is None else f"member {self.seat.number} ({client})"


class State(NamedTuple):
    """The data of the znode `state`. A group has passed all steps before `step`."""

    step: int = 0
    finished: bool = False
    failure: str = ""

    @property
    def is_final(self) -> bool:
        return self.finished or bool(self.failure)


@dataclass(frozen=True, slots=True)
class BarrierZnodes:
    """The znodes of the barrier at `path`, as one client sees them."""

    zk: Client
    path: str
    count: int
    acl: Sequence[ACL] | None

    @property
    def root(self) -> str:
        return f"{self.path.rstrip('/')}/{ROOT}"

    def child(self, name: str) -> str:
        return f"{self.root}/{name}"

    def member_path(self, name: str) -> str:
        return f"{self.root}/{MEMBERS}/{name}"

    async def read_members(self) -> tuple[list[MemberRecord], Stat]:
        """Return all candidates and members, the oldest first, and the `Stat` of their parent."""
        names, parent = await self.zk.children_with_stat(self.child(MEMBERS), linearizable=True)
        paths = [self.member_path(name) for name in names]
        nodes = await get_many(self.zk, paths)
        records = [decode_member(path, *node) for path, node in zip(paths, nodes, strict=True) if node]
        return sorted(records, key=lambda record: record.stat.czxid), parent

    async def describe(self, records: Sequence[MemberRecord]) -> str:
        """Name the first few of `records`, and count the rest."""
        shown = records[:PARTICIPANTS_SHOWN]
        owners = await owner_names(self.zk, [record.path for record in shown])
        items = [record.describe(owner) for record, owner in zip(shown, owners, strict=True)]
        if omitted := len(records) - len(shown):
            items.append(f"{omitted} not shown")
        return "; ".join(items)


def encode_count(count: int) -> bytes:
    return encode_json({"version": 1, "count": count})


def decode_count(path: str, data: bytes) -> int:
    match parse_json_object(data):
        case {"version": 1, "count": int(count)}:
            return count
    raise _bad_record(path, "the count of a cyclic barrier", data)


def encode_member(seat: Seat | None, data: bytes) -> bytes:
    line = "" if seat is None else f"{seat.number} {seat.predecessor}"
    return f"{line}\n".encode() + data[:DATA_BYTES_MAX]


def decode_member(path: str, data: bytes, stat: Stat) -> MemberRecord:
    line, newline, member_data = data.partition(b"\n")
    match line.split():
        case [] if newline and stat.version == 0:
            return MemberRecord(path, stat, None, member_data)
        case [number, predecessor] if number.isdigit() and predecessor.isalnum():
            return MemberRecord(path, stat, Seat(int(number), predecessor.decode()), member_data)
    raise _bad_record(path, "a member of a cyclic barrier", data)


def encode_state(state: State) -> bytes:
    return encode_json(state._asdict())


def decode_state(path: str, data: bytes) -> State:
    match parse_json_object(data):
        case {"step": int(step), "finished": bool(finished), "failure": str(failure)}:
            return State(step, finished, failure)
    raise _bad_record(path, "the state of a cyclic barrier", data)


def _bad_record(path: str, expected: str, data: bytes) -> BadRecord:
    return BadRecord(f"{path}: expected {expected}, got {data[:100]!r}; delete it, or use another path")
