"""A portal and a server in virtual time, markers for the direct read, and a `join` with a time limit."""

from __future__ import annotations

import threading
from collections.abc import Callable

import pytest
from trio.testing import MockClock, wait_all_tasks_blocked

import coord
from coord import aio, blocking
from coord.bridge import fast_path
from coord.bridge.portal import Portal
from coord.testing import EmbeddedServer
from tests.support.waiting import WAIT_SECONDS, until

needs_direct_read = pytest.mark.skipif(
    not fast_path.DIRECT_READ, reason="the direct read needs Linux and a tested CPython with the GIL"
)
with_and_without_direct_read = pytest.mark.usefixtures("direct_read")


class World:
    """A portal and a server in virtual time. Time moves only when a test moves it, so sessions never expire
    by accident."""

    def __init__(self, portal: Portal, clock: MockClock, server: EmbeddedServer) -> None:
        self.portal = portal
        self.server = server
        self._clock = clock

    @property
    def hosts(self) -> str:
        return self.server.connect_string

    def pass_time(self, seconds: float) -> None:
        self.portal.call_sync(self._clock.jump, seconds)

    def lose_server(self) -> None:
        """Kill the server, and advance the time until no session is guaranteed to be alive."""
        self.portal.call(self.server.kill)
        self.pass_time(60)

    def expire(self, zk: blocking.Client | aio.Client) -> None:
        """Expire the client's session, and wait for its next one. Do not call this in an event loop's
        thread."""

        async def expire() -> None:
            session = zk._real.session
            generation = session.generation
            await self.server.expire_session(session.id)
            await self._pass_time_until(
                lambda: (
                    session.generation != generation and session.state.value is coord.SessionState.CONNECTED
                )
            )

        self.portal.call(expire)

    def pass_time_until(self, condition: Callable[[], bool]) -> None:
        """Advance the time in small steps until `condition` is true, for example until a client
        reconnects."""
        self.portal.call(self._pass_time_until, condition)

    async def _pass_time_until(self, condition: Callable[[], bool]) -> None:
        async def step() -> bool:
            if condition():
                return True
            await wait_all_tasks_blocked(0.001)
            self._clock.jump(0.05)
            return False

        await until(step, f"{condition.__qualname__} in virtual time", interval=0)


def join(thread: threading.Thread) -> None:
    thread.join(WAIT_SECONDS)
    assert not thread.is_alive(), f"timed out waiting for the end of {thread.name}"
