"""A server in a separate thread that a test can stop, restart and query.

Synopsis::

    with ThreadedServer(tmp_path) as server:
        server.address
        server.do(lambda zk: zk.set("/a", b"new"))
        server.stop()  # or kill(), or partition(): it is silent, and nothing is closed
        server.start()  # on the same port, with its data and sessions
"""

from __future__ import annotations

import queue
import re
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

import trio

import coord
from coord.bridge.portal import SteadyClock
from coord.testing import EmbeddedServer, embedded_server
from tests.support.waiting import WAIT_SECONDS, time_limit

T = TypeVar("T")


class ThreadedServer:
    """`settings` are those of `embedded_server`. The server's thread runs on `clock`, if one is given."""

    def __init__(
        self, data_dir: Path | None = None, *, clock: trio.abc.Clock | None = None, **settings: Any
    ) -> None:
        self._settings = {"data_dir": data_dir, **settings}
        self._clock = clock or SteadyClock()  # the server may outlive another test's use of freezegun
        self._started: queue.Queue[EmbeddedServer] = queue.Queue()

    def __enter__(self) -> Self:
        self._thread = threading.Thread(target=partial(trio.run, self._run, clock=self._clock))
        self._thread.start()
        self._server = self._started.get(timeout=WAIT_SECONDS)
        self.address = self._server.connect_string
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._token.run_sync_soon(self._end.set)
        self._thread.join(WAIT_SECONDS)
        assert not self._thread.is_alive(), "the server did not stop"

    async def _run(self) -> None:
        async with embedded_server(**self._settings) as server:
            self._token, self._end = trio.lowlevel.current_trio_token(), trio.Event()
            self._started.put(server)
            await self._end.wait()

    def stop(self) -> None:
        trio.from_thread.run(self._server.stop, trio_token=self._token)

    def kill(self) -> None:
        trio.from_thread.run(self._server.kill, trio_token=self._token)

    def start(self) -> None:
        trio.from_thread.run(self._server.start, trio_token=self._token)

    def put_clock_forward(self, seconds: float) -> None:
        """Restart the server with its wall clock shifted by `seconds`."""
        self.stop()
        self._server.put_clock_forward(seconds)
        self.start()

    def partition(self) -> None:
        trio.from_thread.run_sync(self._server.partition, trio_token=self._token)

    def expire(self, session_id: int) -> None:
        """Expire a session."""
        trio.from_thread.run(self._server.expire_session, session_id, trio_token=self._token)

    def until_event(self, pattern: str) -> None:
        """Wait until the server has made a change, such as ``CREATED /a/b``."""

        async def wait_for_event(zk: coord.Client) -> None:
            with time_limit(f"an event that matches {pattern}"):
                async with zk.add_watch("/") as events:
                    async for event in events:
                        if isinstance(event, coord.WatchEvent) and re.search(
                            pattern, f"{event.type.name} {event.path}"
                        ):
                            return

        self.do(wait_for_event)

    def do(self, command: Callable[[coord.Client], Awaitable[T]]) -> T:
        """Run `command` with a client of its own."""

        async def work() -> T:
            async with coord.connect(self.address) as zk:
                return await command(zk)

        return trio.from_thread.run(work, trio_token=self._token)
