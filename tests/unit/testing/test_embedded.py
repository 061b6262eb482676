"""`coord.testing.embedded_server`: faults, restarts and virtual time, in a trio loop."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.config import Config
from coord.testing import EmbeddedServer, advance, embedded_ensemble, embedded_server
from coord.testing.embedded import session_id_of

SECONDS = 10.0
"""The timeout of every session."""


@pytest.fixture
async def server() -> AsyncIterator[EmbeddedServer]:
    async with embedded_server() as server:
        yield server


@pytest.fixture
async def zk(server: EmbeddedServer) -> AsyncIterator[coord.Client]:
    async with coord.connect(server.connect_string, timeout=SECONDS) as client:
        yield client


@pytest.fixture
async def other(server: EmbeddedServer) -> AsyncIterator[coord.Client]:
    async with coord.connect(server.connect_string, timeout=SECONDS) as client:
        yield client


async def test_expiring_a_session_deletes_its_ephemerals_and_notifies_its_client(
    server: EmbeddedServer, zk: coord.Client, other: coord.Client
) -> None:
    await zk.create("/e", ephemeral=True)
    ended = zk.session.id
    with zk.session.guard() as guard:
        await server.expire_session(zk)
        assert ended not in server.sessions()
        assert await other.exists("/e") is None
        await trio.sleep_forever()  # the guard cancels this
    assert guard.lost
    with pytest.raises(coord.SessionExpired):
        await zk.exists("/e") if zk.session.id == ended else guard.ensure()
    await zk.create("/e", ephemeral=True)  # in the next session
    assert zk.session.id in server.sessions()


async def test_objects_without_a_session_are_refused(server: EmbeddedServer, zk: coord.Client) -> None:
    with pytest.raises(
        LookupError, match=f"no session 0x99 on this server; existing sessions: 0x{zk.session.id:x}"
    ):
        await server.expire_session(0x99)
    with pytest.raises(TypeError, match="a kazoo client or a coord client, got 'x'"):
        await server.expire_session("x")
    await server.stop()
    with pytest.raises(RuntimeError, match="the server is down"):
        await server.expire_session(zk)
    with pytest.raises(RuntimeError, match="the server is down"):
        server.drop_connections()
    await server.start()
    with pytest.raises(RuntimeError, match="already running"):
        await server.start()


def test_the_session_id_of_different_clients() -> None:
    class Kazoo:
        client_id: tuple[int, bytes] | None = (7, b"secret")

    assert session_id_of(7) == 7
    assert session_id_of(Kazoo()) == 7
    assert session_id_of((7, b"secret")) == 7
    assert session_id_of(coord.SessionHandle(7, b"secret")) == 7
    assert session_id_of(0xFF00_0000_0000_0001) == -0x00FF_FFFF_FFFF_FFFF  # in its printed form
    Kazoo.client_id = None
    with pytest.raises(ValueError, match="has no session: it is not connected"):
        session_id_of(Kazoo())
    with pytest.raises(TypeError):
        session_id_of(True)


@pytest.mark.slow
async def test_only_a_client_that_is_cut_off_for_its_timeout_expires(
    mock_clock: MockClock, server: EmbeddedServer, zk: coord.Client
) -> None:
    session = zk.session.id
    await server.advance(3 * SECONDS)
    assert server.sessions() == (session,)
    server.partition()
    await server.advance(SECONDS / 2)
    assert server.sessions() == (session,)
    await server.advance(SECONDS / 2)
    assert server.sessions() == ()
    assert zk.session.state.value is coord.SessionState.SUSPENDED  # nobody can notify it
    server.heal()
    await server.advance(SECONDS)
    assert zk.session.id not in (0, session)


async def test_data_sent_during_a_partition_arrive_after_it(
    autojump_clock: MockClock, server: EmbeddedServer, zk: coord.Client
) -> None:
    with server.partition():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(zk.create, "/late")
            await trio.sleep(1)
            assert zk.session.state.value is coord.SessionState.CONNECTED
            server.heal()
    assert await zk.exists("/late")


async def test_a_partition_hides_that_the_server_closes_connections(
    autojump_clock: MockClock, server: EmbeddedServer, zk: coord.Client
) -> None:
    with server.partition():
        await server.expire_session(zk)
        await trio.sleep(SECONDS / 4)
        assert zk.session.state.value is coord.SessionState.CONNECTED
    with pytest.raises(coord.SessionExpired):
        await zk.exists("/")
    assert await zk.exists("/")


@pytest.mark.slow
async def test_new_connections_hang_during_a_partition(
    autojump_clock: MockClock, server: EmbeddedServer
) -> None:
    server.partition()
    with pytest.raises(trio.TooSlowError):
        async with coord.connect(server.connect_string, start_timeout=5):
            pass
    server.heal()
    async with coord.connect(server.connect_string, start_timeout=5):
        pass


@pytest.mark.parametrize("how", ["stop", "kill"])
async def test_data_and_sessions_are_kept_in_memory(
    autojump_clock: MockClock, server: EmbeddedServer, zk: coord.Client, how: str
) -> None:
    await zk.create("/p", b"1")
    await zk.create("/e", ephemeral=True)
    port, session = server.port, zk.session.id
    for _ in range(3):
        await (server.stop() if how == "stop" else server.kill())
        assert not server.running
        with pytest.raises(OSError, match=f"127.0.0.1:{port} failed"):
            await trio.open_tcp_stream("127.0.0.1", port)
        await server.start()
        assert server.port == port
        assert await zk.exists("/e")
        assert (await zk.get("/p"))[0] == b"1"
        assert zk.session.id == session
    await server.restart()
    async with coord.connect(server.connect_string, session=zk.session.handle) as same:
        assert same.session.id == session


async def test_data_on_disk_are_kept_for_the_next_server(tmp_path: Path) -> None:
    for data in (b"1", b"2"):
        async with (
            embedded_server(data_dir=tmp_path) as server,
            coord.connect(server.connect_string) as zk,
        ):
            await zk.ensure_path("/p")
            assert (await zk.get("/p"))[0] == (b"" if data == b"1" else b"1")
            await zk.set("/p", data)


async def test_after_dropped_connections_clients_resume_their_sessions(
    server: EmbeddedServer, zk: coord.Client
) -> None:
    await zk.create("/e", ephemeral=True)
    for _ in range(3):
        server.drop_connections()
        await zk.session.state.wait_value(lambda state: state is not coord.SessionState.CONNECTED)
        assert await zk.exists("/e")


async def test_a_stopping_server_does_not_wait_long_for_its_clients(
    autojump_clock: MockClock, server: EmbeddedServer
) -> None:
    async with await trio.open_tcp_stream("127.0.0.1", server.port):
        with trio.fail_after(1):
            await server.stop()


@pytest.fixture
def slow_threads(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Delay trio's worker threads, as a busy machine does. Return the functions that they were given."""
    functions = []
    run_sync = trio.to_thread.run_sync

    async def run_late(function, *arguments, **options):
        def late():
            time.sleep(0.5)
            return function(*arguments)

        functions.append(function)
        return await run_sync(late, **options)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_late)
    return functions


async def test_virtual_time_does_not_run_ahead_while_a_server_in_memory_stops(
    autojump_clock: MockClock, slow_threads: list[object], server: EmbeddedServer, zk: coord.Client
) -> None:
    """The clock does not wait for threads, so it would jump through the client's attempts to reconnect."""
    await trio.sleep(5)
    began = trio.current_time()
    await server.stop()
    assert trio.current_time() - began < 1
    assert slow_threads == []


@pytest.mark.slow
async def test_an_ensemble_in_memory_waits_for_no_thread(
    autojump_clock: MockClock, slow_threads: list[object]
) -> None:
    async with embedded_ensemble() as ensemble, coord.connect(ensemble.connect_string) as zk:
        for member in ensemble.members:
            await member.stop()
            await ensemble.wait_leader()
            await member.start()
            await trio.sleep(5)
            await zk.create(f"/{member.id}")
    assert slow_threads == []


@pytest.mark.slow
async def test_time_to_live_uses_virtual_time(mock_clock: MockClock) -> None:
    async with (
        embedded_server(tick_time=10, container_check_interval_ms=10_000) as server,
        coord.connect(server.connect_string) as zk,
    ):
        await zk.create("/t", ttl=3600)
        await server.advance(3500)
        assert await zk.exists("/t")
        await server.advance(200)
        assert await zk.exists("/t") is None


async def test_real_time_cannot_be_advanced(server: EmbeddedServer) -> None:
    with pytest.raises(RuntimeError, match="cannot advance a real-time clock"):
        await server.advance(1)


async def test_after_an_advance_the_clock_has_its_old_settings(mock_clock: MockClock) -> None:
    mock_clock.rate = 1
    await advance(3600)
    assert trio.current_time() >= 3600
    assert (mock_clock.rate, mock_clock.autojump_threshold) == (1, float("inf"))
    with trio.move_on_after(5) as scope:
        await advance(10)  # cancelled
    assert scope.cancelled_caught
    assert mock_clock.rate == 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(advance, 10)
        nursery.start_soon(advance, 20)
    assert (mock_clock.rate, mock_clock.autojump_threshold) == (1, float("inf"))


async def test_an_unknown_setting_is_refused() -> None:
    with pytest.raises(TypeError, match=r"unknown server setting 'tick_tim'; did you mean tick_time\?"):
        async with embedded_server(tick_tim=1):
            pass
    async with embedded_server(max_session_timeout=5, min_session_timeout=1) as server:
        assert isinstance(server.config, Config)
        async with coord.connect(server.connect_string, timeout=60) as zk:
            assert zk.session.timeout == 5
        async with coord.connect(server.connect_string, timeout=0.1) as zk:
            assert zk.session.timeout == 1
