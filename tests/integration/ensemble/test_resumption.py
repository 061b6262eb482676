"""The first read of a resumed session shows the session's earlier write, at every kind of member.

The followers' disks hang, so the leader logs the writes but cannot commit them. Each kind of read has its own
session, and all sessions of a test share one pause.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

import pytest
import trio

from coord.wire.records import (
    AuthPacket,
    CreateRequest,
    GetEphemeralsRequest,
    Op,
    PathRequest,
    PathWatchRequest,
    SetWatches2Request,
    SetWatchesRequest,
    Xid,
    encode_multi,
)
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.rawclient import OPEN, RawClient, four_letters
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux distributes connections to read replicas"),
    pytest.mark.parametrize("target", ["same member", "leader", "follower", "observer", "read replica"]),
]

OBSERVER = 4
EPHEMERAL = 1
NODE_CREATED, CHILDREN_CHANGED = 1, 4


def reads_of(parent: str) -> dict[Op, bytes]:
    """Return the requests whose replies depend on whether the parent's child exists."""
    child = f"{parent}/child"
    return {
        Op.EXISTS: PathWatchRequest(child, False).encode(),
        Op.GET_DATA: PathWatchRequest(child, False).encode(),
        Op.GET_ACL: PathRequest(child).encode(),
        Op.GET_CHILDREN: PathWatchRequest(parent, False).encode(),
        Op.GET_CHILDREN2: PathWatchRequest(parent, False).encode(),
        Op.GET_ALL_CHILDREN_NUMBER: PathRequest(parent).encode(),
        Op.GET_EPHEMERALS: GetEphemeralsRequest(parent).encode(),
        Op.MULTI_READ: encode_multi([(Op.GET_CHILDREN, PathWatchRequest(parent, False))]),
    }


@dataclass
class Members:
    ensemble: EnsembleProcesses
    leader: int
    origin: int
    """The follower at which all sessions begin."""
    follower: int
    """The other follower, which shares its port with a read replica."""

    @contextmanager
    def commits_paused(self) -> Iterator[None]:
        self.ensemble.hang_disk(self.origin)
        self.ensemble.hang_disk(self.follower)
        try:
            yield
        finally:
            self.ensemble.revive()

    def start_create(self, client: RawClient, path: str) -> None:
        """Send a create, and wait until the leader has logged it."""
        client.send(100, Op.CREATE, CreateRequest(path, b"", OPEN, EPHEMERAL).encode())
        directory = self.ensemble.data_directory(self.leader)
        wait_until(lambda: any(path.encode() in head for head in log_heads(directory)))

    def resume(self, lost: RawClient, target: str) -> RawClient:
        lost.close()
        others = {"same member": self.origin, "leader": self.leader, "observer": OBSERVER}
        port = self.ensemble.port(others.get(target, self.follower))

        def connect() -> RawClient | None:
            client = RawClient.open(port, session=lost.session)
            if target in others or is_at_read_replica(client, port) == (target == "read replica"):
                return client
            client.close()
            return None

        return wait_until(connect, f"the {target} accepts the connection")


def log_heads(directory: Path) -> Iterator[bytes]:
    """Yield the beginning of each log file. The rest is preallocated space."""
    for path in filter(Path.is_file, directory.rglob("*log*")):
        with path.open("rb") as file:
            yield file.read(1 << 20)


def is_at_read_replica(client: RawClient, port: int) -> bool:
    """Either process on the port may answer `stat`, and it lists only its own clients."""
    status = four_letters(port, b"stat").decode()
    is_listed = f":{client.sock.getsockname()[1]}[" in status
    return is_listed == ("Mode: observer" in status)


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Members]:
    config = {"4lw.commands.whitelist": "*"}
    ensemble = EnsembleProcesses(tmp_path_factory.mktemp("resumption"), 3, config, spares=1)
    trio.run(ensemble.__aenter__)
    try:
        leader = trio.run(ensemble.leader)
        origin, follower, _ = ensemble.followers(leader)
        ensemble.kill(follower)
        ensemble._servers[follower].config["readers"] = "1"
        ensemble.spawn(follower)
        wait_until(lambda: "Mode: follower" in trio.run(ensemble.srvr, follower))
        wait_until(lambda: "Mode: observer" in trio.run(ensemble.srvr, follower))
        yield Members(ensemble, leader, origin, follower)
    finally:
        trio.run(ensemble.__aexit__, None, None, None)


def begin_read(client: RawClient, parent: str, op: Op, preamble: Op | None, zxid: int) -> None:
    """Send the preamble, the read and a ping. Credentials and watches must be answered during the pause."""
    watches = zxid, [], [f"{parent}/child"], [parent]
    match preamble:
        case Op.AUTH:
            assert client.ask(preamble, AuthPacket(0, "digest", b"app:secret").encode(), Xid.AUTH).err == 0
        case Op.SET_WATCHES:
            assert client.ask(preamble, SetWatchesRequest(*watches).encode(), Xid.SET_WATCHES).err == 0
        case Op.SET_WATCHES2:
            persistent = SetWatches2Request(zxid, [], [], [], [parent], [f"{parent}/child"])
            assert client.ask(preamble, persistent.encode(), Xid.SET_WATCHES).err == 0
        case Op.SYNC:
            client.send(1, preamble, PathRequest(parent).encode())
    client.send(2, op, reads_of(parent)[op])
    client.send(Xid.PING, Op.PING)


@pytest.mark.parametrize(
    "preamble",
    [None, Op.AUTH, Op.SYNC, Op.SET_WATCHES, Op.SET_WATCHES2],
    ids=["plain", "credentials", "sync", "watches", "persistent watches"],
)
def test_the_first_read_shows_the_earlier_write(members: Members, target: str, preamble: Op | None) -> None:
    parents = {op: f"/{uuid4().hex}" for op in reads_of("")}
    port = members.ensemble.port(members.origin)
    with ExitStack() as stack:
        lost = {op: stack.enter_context(RawClient.open(port)) for op in parents}
        for op, parent in parents.items():
            assert lost[op].create(parent).err == 0
        trio.run(members.ensemble.until_equal)

        resumed: dict[Op, RawClient] = {}
        with members.commits_paused():
            for op, parent in parents.items():
                members.start_create(lost[op], f"{parent}/child")
                resumed[op] = stack.enter_context(members.resume(lost[op], target))
                begin_read(resumed[op], parent, op, preamble, lost[op].last_zxid)
                ping = resumed[op].receive()
                assert (ping.xid, ping.zxid) == (Xid.PING, 0), f"{op.title} has overtaken the create"

        for op, client in resumed.items():
            parent = parents[op]
            if preamble == Op.SYNC:
                assert client.receive().xid == 1
            first = client.receive()
            assert client.exists(f"{parent}/child").err == 0
            assert (first.xid, first.err, first.body) == (2, 0, client.ask(op, reads_of(parent)[op]).body)
            if preamble in (Op.SET_WATCHES, Op.SET_WATCHES2):
                events = [(kind, path) for kind, _, path in first.events]
                assert events == [(NODE_CREATED, f"{parent}/child"), (CHILDREN_CHANGED, parent)]
            client.end_session()
