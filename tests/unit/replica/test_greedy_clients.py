"""For each kind of request, a greedy client asks for as much as it may, and the test measures how much work
the server does before it answers another client. Each test has a counterpart in which legitimate heavy
clients must make progress beside a writer that saturates the server.

Work is counted in function calls or loop iterations, which are the same on every machine. Iterations
alternate as in the server: one for the ready sockets, then one for the queued work.
"""

from __future__ import annotations

import cProfile
from collections.abc import Callable
from functools import cache
from struct import pack, unpack_from
from types import SimpleNamespace

import pytest

from coord.limits import (
    ACL_ENTRIES_MAX,
    CONNECTION_SHARE,
    FRAME_BYTES_MAX,
    OUTBOX_BYTES_MAX,
    PATH_BYTES_MAX,
    PIPELINE_BYTES_MAX,
    RECEIVE_BYTES_MAX,
)
from coord.replica import iteration
from coord.replica.interfaces import ConnectionPhase
from coord.state.acl import OPEN_UNSAFE
from coord.state.node import Node
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.jute import pack_buffer, pack_ustring, pack_vector
from coord.wire.records import (
    ACL,
    AddWatchRequest,
    AuthPacket,
    CheckVersionRequest,
    CheckWatchesRequest,
    ChildrenPageRequest,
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
    Xid,
    encode_multi,
)
from coord.zab.interfaces import WriteBatch
from tests.unit.replica.member import FakeClient, Member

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
    Op.RAISE_TOKENS: lambda: LARGE,
    Op.CLOSE_SESSION: lambda: b"",
}
"""the largest requests, or those that ask for most"""
NOT_FOR_CLIENTS = {Op.NOTIFICATION, Op.CHECK, Op.DELETE_CONTAINER, Op.CREATE_SESSION}


def test_every_operation_has_a_greedy_client() -> None:
    assert {op for op in Op if op.cons_name or op > 0} - NOT_FOR_CLIENTS == GREEDY.keys()


class Reader:
    """Takes what comes, and looks only whether something has. If it is `deaf`, it takes nothing."""

    def __init__(self, talker: FakeClient, *, deaf: bool = False) -> None:
        self.connection = talker.connection
        self.deaf = deaf
        self.received = 0
        self.connection.attach_transport(self)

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
    busy, has_capacity = False, True

    def begin(self, _work: WriteBatch, *, roll: bool) -> bool:
        return True


@cache
def many_children() -> dict[str, Node]:
    """The children of /many. They are built once and shared by all tests, since no request changes them."""
    tree = Member().replica.machine.tree
    acl = tree.acls.intern(OPEN_UNSAFE)
    return {f"/many/{number}": Node(b"", acl, 1, 0, 0) for number in range(MANY)}


def member_with_much() -> Member:
    member = Member(max_client_cnxns=0)
    ann = member.open_client()
    for path in "/many", "/acl":
        ann.send(Op.CREATE, CreateRequest(path, b"", OPEN_UNSAFE, 0))
    ann.send(Op.CREATE, CreateRequest("/large", LARGE, OPEN_UNSAFE, 0))
    ann.send(Op.SET_ACL, SetACLRequest("/acl", (*ADDRESSES, *OPEN_UNSAFE), -1))
    member.run_iteration()
    nodes = member.replica.machine.tree.nodes
    nodes.update(many_children())  # `Tree.add` would hash each of them, and no test here reads the digest
    nodes["/many"].children, nodes["/many"].creates = dict.fromkeys(many_children()), MANY
    return member


@pytest.mark.slow
def test_clients_see_the_shared_children() -> None:
    talker = member_with_much().open_client()
    talker.send(Op.GET_CHILDREN, PathWatchRequest("/many", False))
    ((_, names),) = talker.receive()
    assert names == pack_vector([pack_ustring(str(number)) for number in range(MANY)])


def play(member: Member, readers: list[Reader], data: bytes) -> None:
    """Run an iteration in which these clients have sent `data`, and then one for the queued work."""
    service, disk = member.replica.context, DurableAtOnce()
    for begin in (
        lambda: [reader.connection.receive(data) for reader in readers],
        member.replica.scheduler.run,
    ):
        service.set_time(service.now_ms + 1, service.wall_ms + 1)
        service.scheduler.begin_iteration()
        begin()
        iteration.run_iteration(member.replica, disk)


def request(op: Op, body: Record | bytes = b"") -> bytes:
    return pack_frame(pack(">ii", 1, op), body if isinstance(body, bytes) else body.encode())


def greedy_requests(op: Op) -> bytes:
    frame = request(op, GREEDY[op]())
    return frame * max(1, RECEIVE_BYTES_MAX // len(frame))


@pytest.mark.slow
@pytest.mark.parametrize("op", GREEDY, ids=lambda op: op.title)
def test_replies_that_nobody_reads_take_little_memory(op: Op) -> None:
    member = member_with_much()
    greedy = Reader(member.open_client(), deaf=True)
    data, kept = greedy_requests(op), 0
    for _ in range(60):
        if greedy.connection.is_reading:
            play(member, [greedy], data)
        else:
            play(member, [], b"")
        kept = max(kept, greedy.connection.memory_bytes)
    assert kept < MEMORY_MAX


@pytest.mark.slow
@pytest.mark.parametrize("op", GREEDY, ids=lambda op: op.title)
def test_others_are_answered_soon(op: Op) -> None:
    member = member_with_much()
    greedy, other = (
        [Reader(member.open_client()) for _ in range(GREEDY_CLIENTS)],
        Reader(member.open_client()),
    )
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


# -- mirrors: legitimate heavy clients beside a writer that saturates the server ---------------------------

CHECK = (Op.CHECK, CheckVersionRequest("/", -1))
SMALL_MULTI = request(Op.MULTI, encode_multi([CHECK] * 10))
LONG_MULTI = request(Op.MULTI, encode_multi([CHECK] * 3000))
CHILDREN = list(map("/many/{}".format, range(MANY)))
HEAVY_CLIENTS, PIPELINED = 10, 5


class Socket:
    """A client's socket. The server reads it only while the connection allows that."""

    def __init__(self, member: Member) -> None:
        self.connection = member.open_client().connection
        self.connection.attach_transport(self)
        self.unread = b""
        self.replies = self.events = 0
        self.bytes_per_round: int | None = None
        """how fast the client reads; None for as fast as the server sends"""
        self._unsent, self._room = bytearray(), 0
        self._frames = FrameBuffer(1 << 30)

    def poll(self) -> None:
        if self.bytes_per_round is not None:
            self._room = self.bytes_per_round
            self.flush()
        if self.unread and self.connection.is_reading:
            data, self.unread = self.unread[:RECEIVE_BYTES_MAX], self.unread[RECEIVE_BYTES_MAX:]
            self.connection.receive(data)

    def flush(self) -> None:
        self._unsent += self.connection.take_outbox()
        sent = bytes(self._unsent if self.bytes_per_round is None else self._unsent[: self._room])
        del self._unsent[: len(sent)]
        self._room -= len(sent)
        self._frames.receive(sent)
        for frame in self._frames.frames():
            is_event = unpack_from(">i", frame)[0] == Xid.NOTIFICATION
            self.events += is_event
            self.replies += not is_event
        self.connection.sent(len(sent), len(self._unsent))
        if self.connection.phase is ConnectionPhase.CLOSING:
            self.close("")
        else:
            self.connection.resume()

    def close(self, reason: str) -> None:
        self.connection.closed(reason)


class SaturatedServer:
    """A member whose writer always has more transactions waiting. Its socket is always read first."""

    def __init__(self, clients: int, write: bytes = SMALL_MULTI) -> None:
        self.member = member_with_much()
        self.writer, *self.clients = [Socket(self.member) for _ in range(1 + clients)]
        self._writes = write * (RECEIVE_BYTES_MAX // len(write))

    def run_round(self) -> None:
        """Run one iteration for the sockets, and one for the scheduler's queues."""
        replica = self.member.replica
        self.writer.unread = self._writes
        for begin in (self._poll, replica.scheduler.run):
            replica.context.set_time(replica.now_ms + 1, replica.wall_ms + 1)
            replica.scheduler.begin_iteration()
            begin()
            iteration.run_iteration(replica, DurableAtOnce())

    def _poll(self) -> None:
        for socket in (self.writer, *self.clients):
            socket.poll()

    def answer(self, requests: list[bytes], *, within_rounds: int) -> int:
        """Have every client send the requests. Return the number of rounds until all are answered."""
        expected = [client.replies + len(requests) for client in self.clients]
        for client in self.clients:
            client.unread += b"".join(requests)
        for rounds in range(1, within_rounds + 1):
            self.run_round()
            if [client.replies for client in self.clients] == expected:
                return rounds
        missing = sum(expected) - sum(client.replies for client in self.clients)
        pytest.fail(f"{missing} requests are unanswered after {within_rounds} rounds")


def multi_read(paths: list[str]) -> bytes:
    return encode_multi([(Op.GET_DATA, PathWatchRequest(path, False)) for path in paths])


LEGITIMATE: dict[Op, Record | bytes] = {
    Op.CREATE: CreateRequest("/a-", bytes(1000), OPEN_UNSAFE, 2),
    Op.CREATE2: CreateRequest("/b-", b"", OPEN_UNSAFE, 3),
    Op.CREATE_CONTAINER: CreateRequest("/c", b"", OPEN_UNSAFE, 4),
    Op.CREATE_TTL: CreateTTLRequest("/t-", b"", OPEN_UNSAFE, 6, 1000),
    Op.DELETE: DeleteRequest("/no", -1),
    Op.EXISTS: PathWatchRequest("/no", True),
    Op.GET_DATA: PathWatchRequest("/many/1", True),
    Op.SET_DATA: SetDataRequest("/large", bytes(20_000), -1),
    Op.GET_ACL: PathRequest("/many"),
    Op.SET_ACL: SetACLRequest("/acl", (*ADDRESSES[:10], *OPEN_UNSAFE), -1),
    Op.GET_CHILDREN: PathWatchRequest("/", True),
    Op.GET_CHILDREN2: ChildrenPageRequest("/", False, 100, b""),
    Op.SYNC: PathRequest("/"),
    Op.PING: b"",
    Op.MULTI: encode_multi([CHECK, (Op.SET_DATA, SetDataRequest("/large", bytes(2000), -1))]),
    Op.RECONFIG: ReconfigRequest("server.1=a:1:2;3", None, None, -1),
    Op.CHECK_WATCHES: CheckWatchesRequest("/many", 1),
    Op.REMOVE_WATCHES: CheckWatchesRequest("/many", 3),
    Op.MULTI_READ: multi_read(CHILDREN[:5]),
    Op.AUTH: AuthPacket(0, "digest", b"ann:secret"),
    Op.SET_WATCHES: watches(CHILDREN[:20], [], []),
    Op.SET_WATCHES2: watches([], [], [], CHILDREN[:10], CHILDREN[10:20]),
    Op.SASL: pack_buffer(bytes(100)),
    Op.GET_EPHEMERALS: GetEphemeralsRequest("/"),
    Op.GET_ALL_CHILDREN_NUMBER: PathRequest("/zookeeper"),
    Op.ADD_WATCH: AddWatchRequest("/many", 1),
    Op.WHO_AM_I: b"",
    Op.BACKUP: pack(">q", 0),
    Op.RAISE_TOKENS: pack(">q", 0),
    Op.CLOSE_SESSION: b"",
}
"""an ordinary request of each kind"""


@pytest.mark.sampled
@pytest.mark.parametrize("op", GREEDY, ids=lambda op: op.title)
def test_legitimate_clients_are_answered_soon(op: Op) -> None:
    server = SaturatedServer(HEAVY_CLIENTS)
    server.member.replica.context.attach_commands(SimpleNamespace(answer_backup=lambda *_: bytes(100_000)))
    count = 1 if op == Op.CLOSE_SESSION else PIPELINED
    server.answer([request(op, LEGITIMATE[op])] * count, within_rounds=PIPELINED + 2)
    assert server.writer.replies


@pytest.mark.slow
def test_a_reconnect_storm_and_a_writer_share_the_server() -> None:
    """100 clients restore 400 watches each. That costs as much as 8,000 requests."""
    server = SaturatedServer(100)
    paths = CHILDREN[:200]
    since = pack(">q", server.member.replica.machine.zxid)
    restore = request(Op.SET_WATCHES, since + watches(paths, [], paths)[8:])
    rounds = server.answer([restore, request(Op.EXISTS, PathWatchRequest("/no", False))], within_rounds=8)
    assert len(server.member.replica.watches) == 100 * 400
    operations_per_round = 10 * server.writer.replies / rounds
    assert CONNECTION_SHARE / 5 <= operations_per_round <= CONNECTION_SHARE


@pytest.mark.slow
@pytest.mark.parametrize(("size", "count", "rounds"), [(3, 200, 12), (200, 2, 6)])
def test_many_multi_reads_are_answered_soon(size: int, count: int, rounds: int) -> None:
    server = SaturatedServer(10)
    server.answer([request(Op.MULTI_READ, multi_read(CHILDREN[:size]))] * count, within_rounds=rounds)


@pytest.mark.slow
def test_a_large_cache_resyncs_soon() -> None:
    server = SaturatedServer(1)
    server.answer([request(Op.GET_CHILDREN2, PathWatchRequest("/many", True))], within_rounds=1)
    reads = [request(Op.GET_DATA, PathWatchRequest(path, True)) for path in CHILDREN[:5000]]
    server.answer(reads, within_rounds=6)
    batches = [request(Op.MULTI_READ, multi_read(CHILDREN[at : at + 500])) for at in range(0, 5000, 500)]
    server.answer(batches, within_rounds=8)


@pytest.mark.slow
def test_medium_reads_do_not_wait_for_long_ones() -> None:
    server = SaturatedServer(1 + GREEDY_CLIENTS)
    for greedy in server.clients[1:]:
        greedy.connection.receive(request(Op.GET_ALL_CHILDREN_NUMBER, PathRequest("/many")) * 100)
    del server.clients[1:]
    server.answer([request(Op.MULTI_READ, multi_read(CHILDREN[:100]))] * 10, within_rounds=8)


@pytest.mark.slow
def test_queued_reads_run_between_long_transactions() -> None:
    """No read can run while a long transaction is half applied, and the next one is always waiting."""
    server = SaturatedServer(10, LONG_MULTI)
    server.writer.connection.receive(LONG_MULTI * 4)
    server.answer([request(Op.MULTI_READ, multi_read(CHILDREN[:200]))], within_rounds=6)
    assert server.writer.replies <= 2


@pytest.fixture
def small_outbox(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.replica.clients.memory_guard.OUTBOX_BYTES_MAX", 10_000)


@pytest.mark.slow
@pytest.mark.usefixtures("small_outbox")
@pytest.mark.parametrize(
    ("pings", "bytes_per_round", "is_kept"), [(True, 0, True), (False, 100, True), (False, 0, False)]
)
def test_a_slow_reader_keeps_its_session_while_it_pings_or_reads(
    pings: bool, bytes_per_round: int, is_kept: bool
) -> None:
    server = SaturatedServer(1)
    replica, (slow,) = server.member.replica, server.clients
    server.answer([request(Op.ADD_WATCH, AddWatchRequest("/", 1))], within_rounds=1)
    slow.bytes_per_round = bytes_per_round
    create = request(Op.CREATE, CreateRequest("/" + "x" * 1000, b"", OPEN_UNSAFE, 2))
    Socket(server.member).connection.receive(create * 50)
    beats = slow.connection.timeout_ms // replica.expiry_tick_ms
    for _ in range(4):  # twice the session timeout
        slow.unread += request(Op.PING) * pings
        server.run_round()
        for _ in range(beats // 2):
            replica.expiry_tick()
    assert (slow.connection.session_id in replica.machine.sessions.timeouts) is is_kept
    if is_kept:
        slow.bytes_per_round = 1_000_000
        server.run_round()
        server.run_round()
        assert (slow.events, slow.replies) == (50, 1 + 4 * pings)
