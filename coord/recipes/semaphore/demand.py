"""Detects a nested request for permits that waits behind a waiter that needs the caller's own permits.

The semaphore is fair, so the caller cannot pass that waiter, and neither is ever served. To make this
visible, each waiter publishes its *demand* in the GUID of its znode in the queue. The name keeps its format,
so kazoo and Curator are not affected. Their waiters count as wanting one permit.

- Only a caller that holds permits, and is not the head of the queue, examines the queue.
- It does so after joining the queue, so of two callers that block each other, the later one notices.
- Waiters ahead can only leave, so it examines the queue again only if the limit changes.
"""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

from coord import ACL, Client, Watch
from coord.internal.retry import Retry
from coord.internal.tasks import background_task
from coord.recipes.base.contender_names import Layout, ahead_of, named
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.reentrancy import LockRequest
from coord.recipes.base.timeouts import LongWait

_COUNT_MAX: Final = 0xFFFFFF
_PUBLISHED: Final = re.compile(
    r"(?P<wanted>[0-9a-f]{6})(?P<held>[0-9a-f]{6})8(?P<is_unbounded>[01])[0-9a-f]{18}(?:__lock__|lock)[0-9]+"
)
"""Matches a name without its dashes and Curator's prefix. A random GUID has a 4 in place of the 8."""

_ADVICE: Final = ", and an earlier waiter needs those permits: acquire all permits in one call"


class Demand(NamedTuple):
    """What one waiter needs."""

    wanted: int = 1
    held: int = 0
    """The permits that it cannot release while it waits."""
    is_unbounded: bool = False
    """Whether it holds permits, and is known to wait without a limit."""

    def in_guid(self, guid: UUID) -> UUID:
        """Return a UUID of version 8 (custom) that has this demand, and the last random bits of `guid`."""
        wanted = min(self.wanted, _COUNT_MAX)
        held = min(self.held, _COUNT_MAX)
        return UUID(f"{wanted:06x}{held:06x}8{self.is_unbounded:x}{guid.hex[14:]}")

    @classmethod
    def of_name(cls, name: str) -> Demand:
        match = _PUBLISHED.fullmatch(name.removeprefix("_c_").replace("-", ""))
        if match is None:
            return cls()
        return cls(int(match["wanted"], 16), int(match["held"], 16), match["is_unbounded"] == "1")


def spare_permits(waiters: Iterable[Demand], limit: int) -> float:
    """Return how many permits a caller can hold without blocking one of the ordered `waiters` ahead."""
    spare = math.inf
    for waiter in waiters:
        if waiter.is_unbounded:
            if waiter.held > spare:
                continue  # it is about to raise the error itself
            spare -= waiter.held  # it keeps them until those ahead of it are served
        needed = waiter.wanted + waiter.held
        if needed <= limit:  # otherwise the caller's permits would not help it
            spare = min(spare, limit - needed)
    return spare


class DemandQueue(WaitQueue):
    """A semaphore's queue, for one call that wants several permits or is nested in the block of another."""

    def __init__(
        self,
        zk: Client,
        path: str,
        layout: Layout,
        request: LockRequest,
        read_limit: Callable[[Watch], Awaitable[int]],
        *,
        is_bounded: bool,
        strict: bool,
        acl: Sequence[ACL] | None,
        enclosing_recipe: str,
    ) -> None:
        """Create it in the task that will wait. `is_bounded` says whether the call has its own limit."""
        super().__init__(zk, path, layout, strict=strict, acl=acl, enclosing_recipe=enclosing_recipe)
        self._request = request
        self._read_limit = read_limit
        self._is_unbounded = bool(request.enclosing) and request.is_known_to_wait_forever(is_bounded)
        self._demand = Demand(request.permits)

    async def _enqueue(
        self, guid: UUID, data: bytes, *, is_first_try: bool
    ) -> tuple[OwnZnode | None, list[str] | None]:
        held = _count_permits(self._bound_requests())  # for each try, because they are lost with the session
        self._demand = Demand(self._request.permits, held, self._is_unbounded and held > 0)
        return await super()._enqueue(self._demand.in_guid(guid), data, is_first_try=is_first_try)

    def _withdraw(self, guid: UUID, own_znode: OwnZnode | None) -> None:
        super()._withdraw(self._demand.in_guid(guid), own_znode)

    async def _wait_for_front(
        self, own_znode: OwnZnode, names: list[str] | None, wait: bool, long_wait: LongWait | None
    ) -> OwnZnode | None:
        if names == [own_znode.name] or not self._request.valid_enclosing:
            return await super()._wait_for_front(own_znode, names, wait, long_wait)
        async with background_task(partial(self._report_deadlock, own_znode.name)):
            return await super()._wait_for_front(own_znode, names, wait, long_wait)

    async def _report_deadlock(self, name: str) -> None:
        """Wait until our permits block a waiter ahead of `name`. Then raise RuntimeError or log a warning."""
        while True:
            with Retry(), self._client.watch() as watch:
                limit = await self._read_limit(watch)
                spare = spare_permits(await self._demands_ahead_of(name), limit)
                for blocking in (self._bound_requests(), self._request.valid_enclosing):
                    if _count_permits(blocking) > spare:
                        self._request.report_deadlock(blocking, self._is_unbounded, _ADVICE)
                        return
                await watch.wait()

    async def _demands_ahead_of(self, name: str) -> list[Demand]:
        queue = await self._list_queue()
        mine = named(name, queue)
        ahead = [] if mine is None else ahead_of(mine, queue)
        return [Demand.of_name(waiter.name) for waiter in reversed(ahead)]

    def _bound_requests(self) -> list[LockRequest]:
        """Return the caller's requests whose permits no other thread can release."""
        return [held for held in self._request.valid_enclosing if not held.is_unbound]


def _count_permits(requests: Iterable[LockRequest]) -> int:
    return sum(request.permits for request in requests)
