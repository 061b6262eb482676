"""A client waits for a handshake or a download that makes progress, but not for a silent server."""

from __future__ import annotations

from itertools import chain, pairwise, repeat
from math import inf

import pytest
import trio

import coord
from coord.client.protocol.credential_check import PING_FRAME
from coord.client.protocol.session import Session
from coord.security.sasl_settings import SaslSettings
from coord.security.tls_context import create_server_context
from coord.testing import embedded_server
from coord.wire.frames import pack_frame
from coord.wire.records import ConnectReply, Xid, pack_reply_header
from tests.support.certificates import Authority
from tests.support.forwarding import HOST, Direction, forward, listen
from tests.support.regions import linux_only, open_regions

LOGIN = ("bob", "secret")
USERS = SaslSettings(users=dict([LOGIN]))
PONG = pack_frame(pack_reply_header(Xid.PING, 0, 0))
CONNECTED = pack_frame(ConnectReply(0, 12_000, 7, bytes(16), False).encode())


# -- handshakes -----------------------------------------------------------------------------------------


async def connects(round_trip, **options) -> bool:
    async with open_regions() as regions, embedded_server(sasl=USERS) as server:
        regions.round_trip = round_trip
        with trio.move_on_after(4):
            async with coord.connect(server.connect_string, sasl=LOGIN, timeout=6, **options):
                return True
    return False


@linux_only
@pytest.mark.parametrize(
    ("round_trip", "connect_timeout", "expected"),
    [(0.4, None, True), (0.4, 1, False), (0.6, None, False), (0.6, 3, True)],
)
async def test_only_the_default_timeout_is_renewed(
    autojump_clock, caplog, round_trip, connect_timeout, expected
):
    assert await connects(round_trip, connect_timeout=connect_timeout) is expected
    assert ("increase the session timeout" in caplog.text) is not expected


@linux_only
async def test_a_preferred_host_keeps_its_shorter_limit(autojump_clock):
    async with (
        open_regions() as regions,
        embedded_server(sasl=USERS) as far,
        embedded_server(sasl=USERS) as near,
    ):
        regions.round_trip = 0.4
        hosts = [far.connect_string, near.connect_string]
        with regions.enter("near", near.port):
            async with coord.connect(hosts, prefer=far.connect_string, sasl=LOGIN, start_timeout=1.1) as zk:
                assert zk.session.server == near.connect_string


@pytest.mark.parametrize(
    ("granted", "options", "first", "later"),
    [
        (36, {"timeout": 300}, 10, 6),
        (120, {"timeout": 120}, 10, 20),
        (4, {"timeout": 30}, 5, 2),
        (4, {"timeout": 9}, 1.5, 1.5),
        (36, {"timeout": 300, "connect_timeout": 25}, 25, 25),
    ],
)
async def test_the_default_limit_follows_the_granted_timeout(
    autojump_clock, nursery, granted, options, first, later
):
    """The server answers only the second attempt, and closes that connection."""
    accepted, durations = [], []
    is_done = trio.Event()

    async def serve(stream):
        accepted.append(trio.current_time())
        number = len(accepted)
        await stream.receive_some()
        if number == 2:
            await stream.send_all(pack_frame(ConnectReply(0, granted * 1000, 7, bytes(16), False).encode()))
            await trio.sleep(0.1)
            return
        async for _ in stream:
            pass
        durations.append(trio.current_time() - accepted[number - 1])
        if number > 2:
            is_done.set()

    async with coord.connect(f"{HOST}:{await listen(nursery, serve)}", **options):
        await is_done.wait()
    assert durations[:2] == pytest.approx([first, later], abs=0.01)


async def test_a_link_that_sufficed_at_first_suffices_again(autojump_clock, nursery):
    connections = []
    is_connected_again = trio.Event()

    async def serve(stream):
        await stream.receive_some()
        with trio.move_on_after(2.5):
            await stream.receive_some()
            return  # The client has given up.
        await stream.send_all(CONNECTED)
        connections.append(stream)
        if len(connections) == 2:
            is_connected_again.set()

    async with coord.connect(f"{HOST}:{await listen(nursery, serve)}", timeout=30):
        with trio.fail_after(20):
            await is_connected_again.wait()


@pytest.mark.parametrize("pause", [inf, 0.3], ids=["frozen", "byte by byte"])
async def test_a_server_that_completes_no_step_costs_a_sixth_of_the_timeout(autojump_clock, nursery, pause):
    accepted_at = []

    async def serve(stream):
        accepted_at.append(trio.current_time())
        for byte in CONNECTED:
            await trio.sleep(pause)
            await stream.send_all(bytes([byte]))

    with pytest.raises(trio.TooSlowError):
        async with coord.connect(f"{HOST}:{await listen(nursery, serve)}", timeout=12, start_timeout=3):
            pass
    first, second = accepted_at
    assert second - first == pytest.approx(2, abs=0.06)


@linux_only
async def test_a_server_that_stalls_after_tls_does_not_delay_a_failover(autojump_clock, nursery, tmp_path):
    """After the lease, an attempt gets more time, because the server may be waiting for a distant leader."""
    tls = Authority(tmp_path).server_settings(protocols=("TLSv1.3",))
    context = create_server_context(tls)
    accepted_at = []

    async def serve(plain):
        accepted_at.append(trio.current_time())
        stream = trio.SSLStream(plain, context, server_side=True)
        await stream.receive_some()
        await trio.sleep(1)
        await stream.send_all(CONNECTED)
        if len(accepted_at) > 1:
            await trio.sleep_forever()

    hosts = f"{HOST}:{await listen(nursery, serve)}"
    async with open_regions() as regions:
        regions.round_trip = 0.4
        async with coord.connect(hosts, tls=tls, timeout=12, start_timeout=3) as zk:
            with trio.fail_after(13):
                await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
                await zk.session.state.wait_value(coord.SessionState.CONNECTED)
    durations = [later - earlier for earlier, later in pairwise(accepted_at[1:])]
    assert durations == pytest.approx([2, 2, 2, 2], abs=0.41)  # each includes a backoff


# -- downloads ------------------------------------------------------------------------------------------


class Narrow(Direction):
    """Carries 1,000 bytes per second."""

    async def deliver(self, data, sink):
        for start in range(0, len(data), 500):
            piece = data[start : start + 500]
            await trio.sleep(len(piece) / 1000)
            await sink.send_all(piece)


async def test_a_long_download_keeps_the_session_but_not_the_lease(autojump_clock, nursery):
    async def serve(near):
        await forward(Direction(near), Narrow(await trio.open_tcp_stream(HOST, server.port)))

    port = await listen(nursery, serve)
    async with embedded_server(tick_time=2) as server, coord.connect(f"{HOST}:{port}") as zk:
        await zk.create("/large", bytes(30_000), ephemeral=True)
        await zk.get("/large")
        assert zk.session.valid_until < trio.current_time()
        assert await zk.exists("/large")
        assert zk.session.generation == 1


def connect(session, now):
    session.attach(now)
    session.outgoing(now)
    session.receive(CONNECTED, now)


@pytest.fixture
def downloading():
    """A session of 12 seconds, whose first ping's reply has arrived byte by byte, and is still incomplete."""
    session = Session(12)
    connect(session, 0)
    session.lease.acks_reliable = True
    pinged_at = []
    for now in range(4, 13):
        session.tick(now)
        pinged_at += [now] * session.outgoing(now).count(PING_FRAME)
        session.receive(PONG[now - 4 : now - 3], now)
    assert pinged_at == [4, 8, 12]
    return session


@pytest.mark.parametrize("suspended", [0, 100])
def test_each_reply_confirms_only_its_own_ping(downloading, suspended):
    downloading.add_suspended_time(suspended)
    ends = [downloading.lease.valid_until]
    for data in PONG[9:], PONG, PONG, PONG:
        downloading.receive(data, 13)
        ends.append(downloading.lease.valid_until)
    assert ends == [sent_at + 10 - suspended for sent_at in (0, 4, 8, 12, 12)]


def test_the_pings_of_a_connection_end_with_it(downloading):
    downloading.detach()
    connect(downloading, 13)
    assert downloading.next_tick == 17
    downloading.tick(17)
    downloading.receive(PONG, 18)
    assert downloading.lease.valid_until == 27


def test_a_download_that_stalls_is_left_after_a_sixth_of_the_timeout(downloading):
    assert downloading.next_tick == 14
    with pytest.raises(coord.ConnectionLost, match=r"silent for 2\.0 s"):
        downloading.tick(14)


# -- slow replies ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("reply_seconds", "silence_seconds"), [(3, 2 + 5), (1, 2)])
def test_a_slow_handshake_extends_the_limit_of_a_ping_until_a_reply_is_quick(reply_seconds, silence_seconds):
    session = Session(12)
    session.attach(0)
    session.receive(CONNECTED, 5)
    session.lease.acks_reliable = True
    session.tick(5)
    assert session.lease.silence_deadline == 5 + 2 + 5
    session.receive(PONG, 5 + reply_seconds)
    session.tick(9)
    assert session.lease.silence_deadline == 9 + silence_seconds


@pytest.mark.parametrize(("connect_timeout", "after_lease"), [(None, 24), (2, 2)])
async def test_only_the_default_limit_grows_and_only_after_the_lease(
    autojump_clock, nursery, connect_timeout, after_lease
):
    attempts = []

    async def serve(stream):
        began = trio.current_time()
        if b"srvr" in await stream.receive_some():
            return
        if not attempts:
            attempts.append(None)
            await stream.send_all(CONNECTED)
            await trio.sleep(0.1)
            return
        async for _ in stream:
            pass
        attempts.append((began, round(trio.current_time() - began, 2)))

    hosts = f"{HOST}:{await listen(nursery, serve)}"
    async with coord.connect(hosts, timeout=12, connect_timeout=connect_timeout) as zk:
        lease_end = zk.session.valid_until
        await trio.sleep(40)
        finished = attempts[1:]
    assert {seconds for began, seconds in finished if began < lease_end} == {2}
    assert {seconds for began, seconds in finished if began > lease_end} == {after_lease}


class Member:
    """Answers handshakes and `srvr` only while it is told to."""

    def __init__(self):
        self.answers_handshakes = True
        self.answers_probes = True
        self.waits = []
        self.connection = trio.CancelScope()

    async def serve(self, stream):
        began = trio.current_time()
        is_probe = await stream.receive_some() == b"srvr"
        if is_probe and self.answers_probes:
            await stream.send_all(b"Zxid: 0x1\nMode: follower\n")
        elif not is_probe and self.answers_handshakes:
            await stream.send_all(CONNECTED)
            with trio.CancelScope() as self.connection:
                await trio.sleep_forever()
        else:
            async for _ in stream:
                pass
            if not is_probe:
                self.waits.append(round(trio.current_time() - began))

    def freeze(self):
        self.answers_handshakes = False
        self.answers_probes = False
        self.connection.cancel()


async def test_a_long_wait_at_a_frozen_server_ends_when_another_one_returns(autojump_clock, nursery):
    members = {}
    for _ in range(3):
        member = Member()
        members[f"{HOST}:{await listen(nursery, member.serve)}"] = member
    for returning in members.values():
        returning.answers_handshakes = True
        async with coord.connect(list(members), timeout=12) as zk:
            for member in members.values():
                member.freeze()
            await trio.sleep(16)
            returning.answers_handshakes = True
            returning.answers_probes = True
            with trio.fail_after(5):
                await zk.session.state.wait_value(coord.SessionState.CONNECTED)


async def test_a_server_that_answers_only_probes_gets_the_whole_wait(autojump_clock, nursery):
    member = Member()
    async with coord.connect(f"{HOST}:{await listen(nursery, member.serve)}", timeout=12):
        member.freeze()
        member.answers_probes = True
        await trio.sleep(55)
    assert 24 in member.waits


@pytest.mark.parametrize("order", ["HFH", "HFHFH", "FHFFH"])
async def test_a_frozen_backend_of_a_load_balancer_does_not_get_the_whole_wait(
    autojump_clock, nursery, order
):
    """`order` says whether the next connections reach a healthy or a frozen backend."""
    members = {"H": Member(), "F": Member()}
    members["F"].freeze()
    backends = repeat("H")

    async def balance(stream):
        await members[next(backends)].serve(stream)

    async with coord.connect(f"{HOST}:{await listen(nursery, balance)}", timeout=12) as zk:
        backends = repeat("F")
        members["H"].connection.cancel()
        await trio.sleep(16)
        backends = chain(order, repeat("H"))
        with trio.fail_after(11):
            await zk.session.state.wait_value(coord.SessionState.CONNECTED)


async def test_a_new_host_is_tried_after_the_long_wait(autojump_clock, nursery):
    member = Member()
    frozen = f"{HOST}:{await listen(nursery, member.serve)}"
    healthy = f"{HOST}:{await listen(nursery, Member().serve)}"
    async with coord.connect(frozen, timeout=12) as zk:
        member.freeze()
        await trio.sleep(16)
        zk.set_hosts(healthy)
        with trio.fail_after(24):
            await zk.session.state.wait_value(coord.SessionState.CONNECTED)


@pytest.mark.parametrize(
    "lists",
    [([0], [0]), ([0], [0, 1]), ([1], [0])],
    ids=["the same list", "a host is added and removed", "the only host is replaced"],
)
async def test_repeated_calls_of_set_hosts_do_not_prevent_the_long_wait(autojump_clock, nursery, lists):
    member = Member()
    hosts = [f"{HOST}:{await listen(nursery, member.serve)}" for _ in range(2)]
    async with coord.connect(hosts[0], timeout=12) as zk:
        member.freeze()
        for indexes in lists * 3:
            await trio.sleep(10)
            zk.set_hosts([hosts[index] for index in indexes])
    assert 24 in member.waits


async def test_a_client_that_resumes_a_session_keeps_the_usual_limit(autojump_clock, nursery):
    member = Member()
    member.freeze()
    hosts = f"{HOST}:{await listen(nursery, member.serve)}"
    with pytest.raises(trio.TooSlowError):
        async with coord.connect(
            hosts, timeout=12, session=coord.SessionHandle(7, bytes(16)), start_timeout=11
        ):
            pass
    assert max(member.waits) == 2
