"""The load engine, on sockets whose server side the test controls."""

from __future__ import annotations

import os
import resource
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from struct import Struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.cli.bench.engine import FIRST_XID, PING_NS, Engine
from coord.cli.bench.stats import LOST, OUT_OF_ORDER, UNANSWERED
from coord.cli.bench.workload import Plan, Workload, workload_of
from coord.security.tls_context import create_client_context, create_server_context
from coord.security.tls_layer import TlsLayer
from coord.security.tls_settings import ClientAuth, TlsSettings
from coord.wire.frames import FrameBuffer
from coord.wire.records import Op, Xid
from tests.support.certificates import Authority
from tests.support.tools import skip_unless_files_allowed
from tests.support.waiting import WAIT_SECONDS, wait_until

_REPLY = Struct(">iiqi")


def reply(xid: int, error: int = 0, body: bytes = b"") -> bytes:
    return _REPLY.pack(16 + len(body), xid, 1, error) + body


class Peer:
    """A server's end."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.sock.setblocking(False)
        self._frames = FrameBuffer(1 << 24)

    def heard(self) -> list[tuple[int, int]]:
        """Return the xids and opcodes that have arrived."""
        try:
            while data := self.sock.recv(1 << 20):
                self._frames.receive(data)
        except BlockingIOError:
            pass
        numbers = Struct(">ii")
        return [numbers.unpack_from(frame) for frame in self._frames.frames()]

    def say(self, *frames: bytes) -> None:
        self.sock.sendall(b"".join(frames))


@contextmanager
def engaged(count: int = 1, outstanding: int = 1) -> Iterator[tuple[Engine, list[Peer]]]:
    with Engine(outstanding) as engine:
        peers = []
        for number in range(count):
            mine, its = socket.socketpair()
            mine.setblocking(False)
            engine.add(mine, f"server{number}")
            peers.append(Peer(its))
        try:
            yield engine, peers
        finally:
            for peer in peers:
                peer.sock.close()


def workload(operation: str = "get", **plan: int) -> Workload:
    return workload_of(operation, Plan(operations=(operation,), **plan), "/bench")


def run_until_idle(engine: Engine, step: Callable[[], object]) -> None:
    """Call `step`, which runs the engine for a moment, until the engine has no work left."""

    def is_idle() -> bool:
        if not engine.idle:
            step()
        return engine.idle

    wait_until(is_idle, "the engine is idle", interval=0)


def test_each_reply_triggers_the_next_request() -> None:
    with engaged(2, outstanding=3) as (engine, (one, other)):
        engine.start(workload())
        assert one.heard() == other.heard() == [(FIRST_XID + n, Op.GET_DATA) for n in range(3)]
        one.say(reply(FIRST_XID), reply(FIRST_XID + 1, body=b"data"))
        engine.run(0.001)
        assert [xid for xid, _ in one.heard()] == [FIRST_XID + 3, FIRST_XID + 4]
        assert other.heard() == []
        assert (engine.in_flight, engine.tally.done) == (6, 2)


def test_a_limit_is_exact_and_then_it_is_idle() -> None:
    with engaged(2, outstanding=4) as (engine, peers):
        engine.start(workload(), limit=11)
        seen = 0

        def step() -> None:
            nonlocal seen
            for peer in peers:
                heard = peer.heard()
                seen += len(heard)
                peer.say(*(reply(xid) for xid, _ in heard))
            engine.run(0.001)

        run_until_idle(engine, step)
        assert seen == engine.tally.done == engine.tally.stats[0].latencies.count == 11


def test_a_stopped_engine_waits_for_outstanding_replies() -> None:
    with engaged(outstanding=2) as (engine, (peer,)):
        engine.start(workload())
        engine.stop()
        engine.run(0.001)
        assert not engine.idle
        peer.say(reply(FIRST_XID), reply(FIRST_XID + 1))
        engine.run(1)
        assert engine.idle
        assert len(peer.heard()) == 2
        engine.start(workload("set"))  # the next measurement continues the xids
        assert peer.heard() == [(FIRST_XID + 2, Op.SET_DATA), (FIRST_XID + 3, Op.SET_DATA)]


MIXED = workload("mixed")


@pytest.mark.slow
@given(st.lists(st.integers(1, 60), max_size=20), st.lists(st.sampled_from([0, 0, 0, -101]), min_size=5))
def test_replies_may_be_fragmented(cuts: list[int], errors: list[int]) -> None:
    """Among them pings and errors."""
    count = len(errors)
    with engaged(outstanding=count) as (engine, (peer,)):
        engine.start(MIXED, limit=count)
        stream = b"".join(
            reply(Xid.PING) + reply(FIRST_XID + at, error, bytes(at % 7)) for at, error in enumerate(errors)
        )
        for cut in cuts:
            peer.say(stream[:cut])
            stream = stream[cut:]
            engine.run(0)
            engine.run(0.0001)
        peer.say(stream)
        run_until_idle(engine, lambda: engine.run(0.01))
        whole = engine.tally.total()
        assert whole.latencies.count == errors.count(0)
        assert whole.errors.total() == count - errors.count(0)
        assert set(whole.errors) <= {"no node"}


def test_a_closed_connection_fails_its_requests_and_the_others_continue() -> None:
    with engaged(2, outstanding=3) as (engine, (one, other)):
        engine.start(workload())
        one.say(reply(FIRST_XID))
        engine.run(0.001)
        one.sock.close()
        engine.run(0.001)
        assert engine.lost == {"server0": 1}
        assert engine.tally.stats[0].errors == {LOST: 3}
        assert engine.in_flight == 3
        other.say(reply(FIRST_XID))
        engine.run(0.001)
        assert len(other.heard()) == 4
        other.sock.close()
        engine.run(1)
        assert engine.idle
        assert engine.tally.stats[0].errors == {LOST: 6}


@pytest.mark.parametrize(
    "frames",
    [
        [reply(FIRST_XID + 1)],
        [reply(FIRST_XID), reply(FIRST_XID)],
        [reply(FIRST_XID), reply(FIRST_XID + 1), reply(FIRST_XID + 2), reply(FIRST_XID + 3)],
        [_REPLY.pack(3, FIRST_XID, 1, 0)],
        [_REPLY.pack(-20, FIRST_XID, 1, -101)],
    ],
)
def test_unexpected_replies_drop_the_connection(frames: list[bytes]) -> None:
    with engaged(outstanding=3) as (engine, (peer,)):
        engine.start(workload(), limit=3)
        peer.say(*frames)
        engine.run(1)
        assert engine.idle
        assert not engine.connections
        assert engine.tally.done == 3
        assert set(engine.tally.stats[0].errors) <= {OUT_OF_ORDER}
        assert engine.lost == {"server0": 1}


def test_a_connection_that_breaks_between_two_sends_is_lost_once() -> None:
    """The cycle ends in between, so there are two groups."""
    with engaged(2, outstanding=3) as (engine, (one, other)):
        engine.start(workload(), limit=20)
        middle = engine.connections[0]
        middle.position = workload().cycle - 1
        one.heard()
        one.say(*(reply(FIRST_XID + n) for n in range(3)))
        one.sock.close()
        engine.run(0.001)
        assert engine.lost == {"server0": 1}
        assert engine.tally.stats[0].errors == {LOST: 1}
        for xid in range(FIRST_XID, FIRST_XID + 16):
            other.say(reply(xid))
            engine.run(0.001)
        assert engine.idle
        assert engine.tally.done == 20


def test_an_unresponsive_connection_is_dropped() -> None:
    with engaged(2, outstanding=2) as (engine, peers):
        engine.start(workload(), limit=3)
        peers[0].say(reply(FIRST_XID), reply(FIRST_XID + 1))
        engine.run(0.001)
        engine.drop_unanswered(UNANSWERED)
        assert engine.idle
        assert engine.tally.stats[0].errors == {UNANSWERED: 1}
        assert [connection.server for connection in engine.connections] == ["server0"]


def test_large_requests_are_sent_in_pieces() -> None:
    """More than the socket accepts at once."""
    with engaged(outstanding=3) as (engine, (peer,)):
        engine.start(workload("set", size=1_000_000, keys=2), limit=4)
        heard: list[tuple[int, int]] = []

        def step() -> None:
            nonlocal heard
            new = peer.heard()
            heard += new
            peer.say(*(reply(xid) for xid, _ in new))
            engine.run(0.001)

        run_until_idle(engine, step)
        assert [xid for xid, _ in heard] == [FIRST_XID + n for n in range(4)]


def test_at_a_rate_requests_go_round_robin_and_wait_for_a_free_slot() -> None:
    with engaged(2, outstanding=2) as (engine, peers):
        engine.start(workload(), rate=1e6)
        engine.run(0.01)
        assert [len(peer.heard()) for peer in peers] == [2, 2]
        peers[0].say(reply(FIRST_XID))
        engine.run(0.01)
        assert [len(peer.heard()) for peer in peers] == [1, 0]
        assert engine.tally.done == 1
        engine.stop()
        assert engine.backlog > 1000


def test_a_rate_works_with_more_than_1024_open_files() -> None:
    skip_unless_files_allowed(2048)
    with ExitStack() as stack:
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(2048, limits[0]), limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1024):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        engine, (peer,) = stack.enter_context(engaged())
        engine.start(workload(), rate=1e6)
        engine.run(0.001)
        assert peer.heard() == [(FIRST_XID, Op.GET_DATA)]


def test_at_a_rate_a_latency_counts_from_when_the_request_was_due() -> None:
    """The second request is due after a millisecond, but there is no room until the first is answered."""
    with engaged() as (engine, (peer,)):
        engine.start(workload(), limit=2, rate=1000)
        engine.run(0.05)
        assert len(peer.heard()) == 1
        peer.say(reply(FIRST_XID))
        engine.run(0)  # as when the machine is busy
        assert len(peer.heard()) == 1
        peer.say(reply(FIRST_XID + 1))
        engine.run(1)
        assert engine.idle
        assert engine.tally.stats[0].latencies.minimum > 45e6


def test_an_idle_session_is_kept_alive_by_pings() -> None:
    with engaged(2) as (engine, peers):
        engine.start(workload(), rate=0.001)
        for connection in engine.connections:
            connection.sent_at -= PING_NS
        engine.run(0.001)
        ping = (Xid.PING, Op.PING)
        assert [peer.heard() for peer in peers] == [[(FIRST_XID, Op.GET_DATA)], [ping]]
        peers[1].say(reply(Xid.PING))
        peers[0].say(reply(FIRST_XID))
        engine.run(0.001)
        assert (engine.in_flight, engine.tally.done, len(engine.connections)) == (0, 1, 2)


def test_at_a_low_rate_it_sleeps_until_the_next_one() -> None:
    with engaged() as (engine, (peer,)):
        engine.start(workload(), limit=3, rate=200)
        heard = 0

        def step() -> None:
            nonlocal heard
            new = peer.heard()
            heard += len(new)
            peer.say(*(reply(xid) for xid, _ in new))
            engine.run(0.002)

        run_until_idle(engine, step)
        assert heard == 3


# -- TLS --------------------------------------------------------------------------------------------------


@contextmanager
def engaged_with_tls(directory: Path, outstanding: int) -> Iterator[tuple[Engine, socket.socket, TlsLayer]]:
    """Yield an engine with one connection, and the server's socket and TLS layer."""
    authority = Authority(directory)
    settings = authority.server_settings(client_auth=ClientAuth.NONE)
    server = TlsLayer(create_server_context(settings), server_side=True)
    context = create_client_context(TlsSettings.from_files(ca=authority.file))
    plain, its = socket.socketpair()
    plain.setblocking(False)
    its.settimeout(WAIT_SECONDS)
    mine = context.wrap_socket(plain, server_hostname="localhost", do_handshake_on_connect=False)
    with Engine(outstanding) as engine, its:
        engine.add(mine, "server")
        while not server.established:
            with suppress(ssl.SSLWantReadError):
                mine.do_handshake()
            server.receive(its.recv(1 << 16))
            its.sendall(server.take_output())
        yield engine, its, server


@pytest.mark.parametrize(("outstanding", "size"), [(1, 0), (20, 0), (1, 50_000)])
def test_all_tls_records_that_have_arrived_are_read_at_once(
    tmp_path: Path, outstanding: int, size: int
) -> None:
    with engaged_with_tls(tmp_path, outstanding) as (engine, sock, server):
        engine.start(workload())
        for number in range(outstanding):
            server.send(reply(FIRST_XID + number, body=bytes(size)))
        sock.sendall(server.take_output())
        engine.run(0)
        assert engine.tally.done == outstanding
        assert len(engine.connections[0].in_flight) == 1, "the next requests leave together"


def test_the_replies_before_the_end_of_a_tls_connection_count(tmp_path: Path) -> None:
    with engaged_with_tls(tmp_path, 3) as (engine, sock, server):
        engine.start(workload(), limit=3)
        server.receive(sock.recv(1 << 16))
        server.send(reply(FIRST_XID))
        server.send(reply(FIRST_XID + 1))
        server.send_close_notify()
        sock.sendall(server.take_output())
        sock.close()
        run_until_idle(engine, lambda: engine.run(0.001))
        assert engine.tally.stats[0].latencies.count == 2
        assert engine.lost == {"server": 1}
