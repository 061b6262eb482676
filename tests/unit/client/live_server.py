"""One interface to coord's embedded server and Apache ZooKeeper, and their known differences."""

from __future__ import annotations

from typing import Final
from uuid import uuid4

import trio

from coord.testing import EmbeddedServer
from tests.support.servers import Implementation, ServerProcess

DIFFERENCES: Final = {
    "event-zxid": "before 3.9 an event does not carry the zxid of its change (ZOOKEEPER-4655)",
    "watch-modes": "before 3.9 a one-shot watch on a path replaces a persistent one (ZOOKEEPER-4466)",
}
"""Known differences of Apache ZooKeeper 3.8, by name. A test names those that it allows for."""


class LiveServer:
    """A server that can be stopped and restarted with its data, on the same port."""

    def __init__(self, running: EmbeddedServer | ServerProcess) -> None:
        self._running = running
        self.implementation = (
            Implementation.COORD if isinstance(running, EmbeddedServer) else Implementation.ZOOKEEPER
        )
        self.chroot = f"/test-{uuid4().hex}"

    @property
    def hosts(self) -> str:
        running = self._running
        return running.connect_string if isinstance(running, EmbeddedServer) else running.hosts

    @property
    def connect_string(self) -> str:
        """A connection string with a chroot of its own for each test."""
        return self.hosts + self.chroot

    def differs(self, name: str) -> bool:
        """Whether the server has the difference that `DIFFERENCES` lists under `name`."""
        assert name in DIFFERENCES
        return self.implementation is Implementation.ZOOKEEPER

    async def stop(self) -> None:
        if isinstance(self._running, EmbeddedServer):
            await self._running.kill()
        else:
            await trio.to_thread.run_sync(self._running.kill)

    async def start(self) -> None:
        if isinstance(self._running, EmbeddedServer):
            await self._running.start()
        elif self._running.process is None:
            await trio.to_thread.run_sync(self._running.start)
