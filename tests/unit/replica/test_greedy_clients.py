"""One client that asks for as much as it may, of every kind: how much work a server does before it answers
another one.

Work is counted in calls of functions, which are the same on every machine. Turns are played as the server
does: one for the sockets that are ready, then one for what is left over.
"""

from __future__ import annotations

import cProfile
from collections.abc import Callable
from functools import cache
from struct import pack

import pytest

from coord.limits import (
    ACL_ENTRIES_MAX,
    FRAME_BYTES_MAX,
    OUTBOX_BYTES_MAX,
    PATH_BYTES_MAX,
    PIPELINE_BYTES_MAX,
    RECEIVE_BYTES_MAX,
)
from coord.replica import turn
from coord.replica.interfaces import ConnectionPhase
from coord.state.acl import OPEN_UNSAFE
from coord.state.node import Node
from coord.wire.frames import pack_frame
from coord.wire.jute import pack_buffer, pack_ustring, pack_vector
from coord.wire.records import (
    ACL,
    AddWatchRequest,
    AuthPacket,
    CheckVersionRequest,
    CheckWatchesRequest,
    CreateRequest,
    CreateTTLRequest,
    DeleteRequest,
    GetEphemeralsRequest,
    Id,
    Op,
    PathRequest,
    PathWatchRequest,
    ReconfigRequest,
    Record,
    SetACLRequest,
    SetDataRequest,
    encode_multi,
)
from coord.zab.peer import Work
from tests.unit.replica.member import Member, Talker

GREEDY_CLIENTS = 10
TURNS = 10
CALLS_MAX = 700_000
"""about 0.1 s of work"""
TRANSACTION_CALLS_MAX = 1_600_000
"""A transaction takes effect at once, so others wait until all of it is done."""

MEMORY_MAX = 2 * OUTBOX_BYTES_MAX + PIPELINE_BYTES_MAX
"""for one connection; its watches have a limit of their own"""

MANY = 20_000
LARGE = bytes(1_000_000)
LONG = "/" + "x" * (PATH_BYTES_MAX - 1)
ADDRESSES = tuple(ACL(1, Id("ip", f"10.0.{n // 250}.{n % 250}")) for n in range(ACL_ENTRIES_MAX - 1))


def watches(*paths: list[str]) -> bytes:
    return pack(">q", 0) + b"".join(pack_vector([pack_ustring(path) for path in some]) for some in paths)


def many(make: Callable[[int], Record], op: Op, size: int) -> bytes:
    return encode_multi([(op, make(number)) for number in range(FRAME_BYTES_MAX // size)])


GREEDY: dict[Op, Callable[[], Record | bytes]] = {
    Op.CREATE: lambda: CreateRequest("/a-", LARGE, (*ADDRESSES, *OPEN_UNSAFE)[:1000], 2),
    Op.CREATE2: lambda: CreateRequest("/b-", b"", OPEN_UNSAFE, 3),
    Op.CREATE_CONTAINER: lambda: CreateRequest("/c", b"", OPEN_UNSAFE, 4),
    Op.CREATE_TTL: lambda: CreateTTLRequest("/t-", b"", OPEN_UNSAFE, 6, 1000),
    Op.DELETE: lambda: DeleteRequest("/no", -1),
    Op.EXISTS: lambda: PathWatchRequest(LONG, True),
    Op.GET_DATA: lambda: PathWatchRequest("/large", True),
    Op.SET_DATA: lambda: SetDataRequest("/large", LARGE, -1),
    Op.GET_ACL: lambda: PathRequest("/acl"),
    Op.SET_ACL: lambda: SetACLRequest("/acl", (*ADDRESSES, *OPEN_UNSAFE), -1),
    Op.GET_CHILDREN: lambda: PathWatchRequest("/many", True),
    Op.GET_CHILDREN2: lambda: PathWatchRequest("/many", True),
    Op.SYNC: lambda: PathRequest(LONG),
    Op.PING: lambda: b"",
    Op.MULTI: lambda: many(lambda number: CheckVersionRequest("/", 0), Op.CHECK, 30),
    Op.RECONFIG: lambda: ReconfigRequest("server.1=a:1:2;3\n" * 900, None, None, -1),
    Op.CHECK_WATCHES: lambda: CheckWatchesRequest(LONG, 1),
    Op.REMOVE_WATCHES: lambda: CheckWatchesRequest(LONG, 3),
    Op.MULTI_READ: lambda: many(lambda number: PathWatchRequest("/", False), Op.GET_DATA, 30),
    Op.AUTH: lambda: AuthPacket(0, "digest", b"ann:" + bytes(100)),
    Op.SET_WATCHES: lambda: watches([""] * 100_000, ["/none"] * 40_000, []),
    Op.SET_WATCHES2: lambda: watches([], [], [""] * 100_000, [f"/{n}" for n in range(40_000)], []),
    Op.SASL: lambda: pack_buffer(bytes(10_000)),
    Op.GET_EPHEMERALS: lambda: GetEphemeralsRequest("/"),
    Op.GET_ALL_CHILDREN_NUMBER: lambda: PathRequest("/many"),
    Op.ADD_WATCH: lambda: AddWatchRequest(LONG, 1),
    Op.WHO_AM_I: lambda: b"",
    Op.BACKUP: lambda: pack(">q", -1),
    Op.CLOSE_SESSION: lambda: b"",
}
"""the largest requests, or those that ask for most"""
NOT_FOR_CLIENTS = {Op.NOTIFICATION, Op.CHECK, Op.DELETE_CONTAINER, Op.CREATE_SESSION}


def test_every_operation_has_a_greedy_client() -> None:
    assert {op for op in Op if op.short or op > 0} - NOT_FOR_CLIENTS == GREEDY.keys()


class Reader:
    """Takes what comes, and looks only whether something has. If it is `deaf`, it takes nothing."""

    def __init__(self, talker: Talker, *, deaf: bool = False) -> None:
        self.connection = talker.connection
        self.deaf = deaf
        self.received = 0
        self.connection.carried_by(self)

    def flush(self) -> None:
        if self.deaf:
            return
        self.received += len(self.connection.take_outbox())
        if self.connection.phase is ConnectionPhase.CLOSING:
            self.close("")
        else:
            self.connection.resume()

    def close(self, reason: str) -> None:
        self.connection.closed(reason)


class DurableAtOnce:
    busy, has_room = False, True

    def begin(self, _work: Work, *, roll: bool) -> bool:
        return True


@cache
def many_children() -> dict[str, Node]:
    """The children of /many. They are built once and shared by all tests, since no request changes them."""
    tree = Member().replica.machine.tree
    acl = tree.acls.intern(OPEN_UNSAFE)
    return {f"/many/{number}": Node(b"", acl, 1, 0, 0) for number in range(MANY)}


def member_with_much() -> Member:
    member = Member(max_client_cnxns=0)
    ann = member.talker()
    for path in "/many", "/acl":
        ann.say(Op.CREATE, CreateRequest(path, b"", OPEN_UNSAFE, 0))
    ann.say(Op.CREATE, CreateRequest("/large", LARGE, OPEN_UNSAFE, 0))
    ann.say(Op.SET_ACL, SetACLRequest("/acl", (*ADDRESSES, *OPEN_UNSAFE), -1))
    member.settle()
    nodes = member.replica.machine.tree.nodes
    nodes.update(many_children())  # `Tree.add` would hash each of them, and no test here reads the digest
    nodes["/many"].children, nodes["/many"].creates = dict.fromkeys(many_children()), MANY
    return member


def test_clients_see_the_shared_children() -> None:
    talker = member_with_much().talker()
    talker.say(Op.GET_CHILDREN, PathWatchRequest("/many", False))
    ((_, names),) = talker.hear()
    assert names == pack_vector([pack_ustring(str(number)) for number in range(MANY)])


def play(member: Member, readers: list[Reader], data: bytes) -> None:
    """A turn in which these clients have sent `data`, and then one for what is left over."""
    service, disk = member.replica.service, DurableAtOnce()
    for begin in (lambda: [one.connection.receive(data) for one in readers], member.replica.resume_stalled):
        service.begin_turn(service.turn_ms + 1, service.wall_ms + 1)
        begin()
        turn.play(member.replica, disk)


def greedy_requests(op: Op) -> bytes:
    made = GREEDY[op]()
    frame = pack_frame(pack(">ii", 1, op), made if isinstance(made, bytes) else made.encode())
    return frame * max(1, RECEIVE_BYTES_MAX // len(frame))


@pytest.mark.parametrize("op", GREEDY, ids=lambda op: op.title)
def test_replies_that_nobody_reads_take_little_memory(op: Op) -> None:
    member = member_with_much()
    greedy = Reader(member.talker(), deaf=True)
    data, kept = greedy_requests(op), 0
    for _ in range(60):
        if greedy.connection.is_read:
            play(member, [greedy], data)
        else:
            play(member, [], b"")
        kept = max(kept, greedy.connection.kept_bytes)
    assert kept < MEMORY_MAX


@pytest.mark.parametrize("op", GREEDY, ids=lambda op: op.title)
def test_others_are_answered_soon(op: Op) -> None:
    member = member_with_much()
    greedy, other = [Reader(member.talker()) for _ in range(GREEDY_CLIENTS)], Reader(member.talker())
    data = greedy_requests(op)
    question = pack_frame(pack(">ii", 7, Op.EXISTS), PathWatchRequest("/", False).encode())
    longest = 0
    for number in range(TURNS):
        with cProfile.Profile(subcalls=False) as profile:
            if not number:
                play(member, greedy, data)
            before = other.received
            play(member, [other], question)
            while other.received == before:
                play(member, [], b"")
        longest = max(longest, sum(function.callcount for function in profile.getstats()))
    assert longest < (TRANSACTION_CALLS_MAX if op == Op.MULTI else CALLS_MAX)
