"""Which requests, connections and sessions are reported to an observer, and what happens if it fails."""

from __future__ import annotations

import logging
import signal
from contextvars import ContextVar

import pytest
import trio

import coord
from coord import SessionState
from coord.testing import server_in_thread
from tests.support.recording import Recorder
from tests.unit.client.live_server import LiveServer


async def test_requests_are_reported_with_path_time_and_error(server: LiveServer) -> None:
    seen = Recorder()
    async with coord.connect(server.connect_string, observer=seen) as zk:
        await zk.create("/a")
        with pytest.raises(coord.NodeExists):
            await zk.create("/a")
        assert await zk.exists("/nowhere") is None
        async with zk.transaction() as transaction:
            transaction.delete("/a")
    ended = [(event[1], event[2], event[4]) for event in seen.of("request_ended")]
    assert ended == [
        ("create", "/a", ""),
        ("create", "/a", "NodeExists"),
        ("exists", "/nowhere", ""),
        ("transaction", "", ""),
        ("closeSession", "", ""),
    ]


async def test_cancelled_requests_are_reported_with_their_duration(server: LiveServer) -> None:
    seen = Recorder()
    async with coord.connect(server.connect_string, observer=seen) as zk:
        await server.stop()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        with trio.move_on_after(0.5):
            await zk.get("/a")
    (event,) = seen.of("request_ended")
    assert event[1:3] == ("get", "/a")
    assert event[3] == pytest.approx(0.5, abs=0.1)
    assert event[4] == "Cancelled"


async def test_connections_and_states_are_reported(server: LiveServer) -> None:
    seen = Recorder()
    async with coord.connect(server.connect_string, observer=seen) as zk:
        await server.stop()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        await server.start()
        await zk.session.state.wait_value(SessionState.CONNECTED)
    assert [event[1] for event in seen.of("session_changed")] == [
        *(SessionState.CONNECTED, SessionState.SUSPENDED, SessionState.CONNECTED, SessionState.CLOSED)
    ]
    assert [event[:2] for event in seen.of("connected", "disconnected")] == [
        *(("connected", server.hosts), ("disconnected", server.hosts)) * 2
    ]
    lost, closed = seen.of("disconnected")
    assert lost[2] != ""
    assert closed[2] == ""


who: ContextVar[str] = ContextVar("who", default="nobody")


class Asker(coord.Observer):
    def __init__(self) -> None:
        self.askers: dict[str, str] = {}

    def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
        self.askers[path] = who.get()


async def test_an_observer_is_called_in_the_callers_context(server: LiveServer) -> None:
    seen = Asker()
    async with coord.connect(server.connect_string, observer=seen) as zk, trio.open_nursery() as nursery:
        for name in ("/a", "/b"):
            who.set(f"asker of {name}")
            nursery.start_soon(zk.exists, name)
    assert seen.askers == {"/a": "asker of /a", "/b": "asker of /b", "": "asker of /b"}


async def test_deletes_of_the_janitor_are_not_part_of_a_trace(server: LiveServer) -> None:
    """If a client is opened during a program's first request, its later work must not be added to that
    request's trace."""
    seen = Asker()
    who.set("who opens it")
    async with coord.connect(server.connect_string, observer=seen) as zk:
        path = await zk.create("/a", ephemeral=True)
        zk.janitor.delete(path)
        await zk.janitor.idle()
    assert seen.askers["/a"] == "nobody"


class Broken(coord.Observer):
    def __init__(self, error: type[BaseException]) -> None:
        self._error = error

    def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
        raise self._error


@pytest.mark.parametrize("error", [ValueError, SystemExit])
async def test_an_observer_that_fails_is_not_called_again(
    server: LiveServer, caplog: pytest.LogCaptureFixture, error: type[BaseException]
) -> None:
    async with coord.connect(server.connect_string, observer=Broken(error)) as zk:
        await zk.create("/a")
        await zk.get("/a")
    failures = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert len(failures) == 1
    assert "will not be called again" in failures[0].getMessage()


def test_an_observer_must_be_derived_from_the_class() -> None:
    with pytest.raises(TypeError, match=r"an instance of coord\.Observer"):
        coord.connect("127.0.0.1", observer=print)  # type: ignore[arg-type]  # that is the mistake


def test_ctrl_c_ends_the_program_as_usual_while_the_client_works() -> None:
    """An error in a group would not be caught by ``except KeyboardInterrupt``."""

    class Interrupted(coord.Observer):
        def connected(self, server: str) -> None:  # called by the client's own task
            signal.raise_signal(signal.SIGINT)

    async def program(hosts: str) -> None:
        async with coord.connect(hosts, observer=Interrupted()):
            await trio.sleep_forever()

    with server_in_thread() as server, pytest.raises(KeyboardInterrupt):
        trio.run(program, server.connect_string)
