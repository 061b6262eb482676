"""How an attempt (``wait=False`` or a timeout of 0) waits in a semaphore's queue.

Every client joins the queue to take a permit, so a queue that is not empty does not mean that the
permits are exhausted. An attempt that has seen enough free permits therefore joins the queue like any other
contender. If it cannot pass those ahead of it, it waits, and gives up in three cases:

- The clients ahead of it have taken the free permits.
- The head of the queue has not changed for `CONTENTION_SECONDS`. It waits for more permits, or it hangs.
- Half the session timeout has passed. The other half is left for the requests.

The attempt polls for these conditions, because a watch on the permits would wake all attempts at every grant.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import trio

from coord import Client
from coord.recipes.base.attempts import CONTENTION_SECONDS
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.base.timeouts import LongWait

T = TypeVar("T")

FIRST_CHECK_SECONDS: Final = 0.05
"""When the first check is due. The interval then doubles, up to half of `CONTENTION_SECONDS`."""


class QueueWait(LongWait):
    """The `LongWait` of one attempt. `check_permits` raises `trio.WouldBlock` if too few permits are free."""

    def __init__(
        self, zk: Client, path: str, queue: WaitQueue, check_permits: Callable[[], Awaitable[None]]
    ) -> None:
        super().__init__(path, FIRST_CHECK_SECONDS)
        self._path = path
        self._queue = queue
        self._check_permits = check_permits
        self._interval = FIRST_CHECK_SECONDS
        self._deadline = trio.current_time() + zk.session.timeout / 2
        self._head: list[str] = []
        self._head_deadline = self._deadline

    async def wait(self, until: Callable[[], Awaitable[T]]) -> T:
        """Return ``await until()``, or raise `trio.WouldBlock`. That call may be cancelled and repeated."""
        while True:
            with trio.move_on_at(min(self._due, self._head_deadline)):
                return await until()
            await self._check_permits()
            await self._check_progress()
            self._interval = min(2 * self._interval, CONTENTION_SECONDS / 2)
            self._due = trio.current_time() + self._interval

    async def _check_progress(self) -> None:
        now = trio.current_time()
        head = [holder.path for holder in await self._queue.holders()]
        if head != self._head:
            self._head = head
            self._head_deadline = min(trio.current_time() + CONTENTION_SECONDS, self._deadline)
        if now >= self._head_deadline:
            raise trio.WouldBlock(f"{self._path} has free permits, but other clients are waiting for them")
