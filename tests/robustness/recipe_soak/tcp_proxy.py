"""A TCP proxy that can hold back data without notifying either end, to simulate a partition.

Synopsis::

    tcp_proxy = TcpProxy(port_of_the_server)
    await nursery.start(tcp_proxy.run)
    connect_to(tcp_proxy.port)
    tcp_proxy.cut()
    tcp_proxy.heal()  # data that were sent in the meantime arrive now
    tcp_proxy.heal(forget=True)  # … but not on connections from before, which stay silent forever
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from tests.support.forwarding import HOST, Direction, forward, listen

TIMEOUT_SECONDS = 1.0
"""How long the proxy waits for a server that is about to listen. A ZooKeeper follower retries a refused
connection, but gives up on its new leader if an accepted connection is closed.
"""


class _GatedDirection(Direction):
    def __init__(self, source: trio.SocketStream, passes: Callable[[], Awaitable[None]]) -> None:
        super().__init__(source)
        self._passes = passes

    async def until_open(self) -> None:
        await self._passes()


class TcpProxy:
    def __init__(self, target: int) -> None:
        self.port = 0
        self.target = target
        self._passing = trio.Event()
        self._passing.set()
        self._connections = 0
        self._forgotten = 0

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            self.port = await listen(nursery, self._carry)
            task_status.started()

    def cut(self) -> None:
        self._passing = trio.Event()

    def heal(self, *, forget: bool = False) -> None:
        if forget:
            self._forgotten = self._connections
        self._passing.set()

    async def _carry(self, near: trio.SocketStream) -> None:
        self._connections += 1
        passes = partial(self._passes, self._connections)
        await passes()
        far = await self._reach()
        await forward(_GatedDirection(near, passes), _GatedDirection(far, passes))

    async def _reach(self) -> trio.SocketStream:
        gives_up = trio.current_time() + TIMEOUT_SECONDS
        while True:
            try:
                return await trio.open_tcp_stream(HOST, self.target)
            except OSError:
                if trio.current_time() > gives_up:
                    raise
                await trio.sleep(0.02)

    async def _passes(self, number: int) -> None:
        await self._passing.wait()
        if number <= self._forgotten:
            await trio.sleep_forever()
