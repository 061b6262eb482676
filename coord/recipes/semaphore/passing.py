"""A semaphore's queue, in which a contender may take permits early if enough remain for all ahead of it.

Of any set of holders, take the one that joined the queue last. It listed the queue and then the permits, and
every other holder was in one of these lists, so the limit holds. That needs the demand of each contender
ahead. A random GUID can stand for any demand, because an attempt of 0.15.0 for several permits has one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final, NamedTuple, TypeVar
from uuid import UUID
from weakref import WeakSet

from coord import ACL, Client, NoNode, Perms, Stat, Watch
from coord.client.compound_operations import select_children
from coord.client.observer import expecting
from coord.client.retry import Retry
from coord.client.watching import wake_watch
from coord.internal.tasks import background_task
from coord.limits import SEQUENCE_MAX
from coord.recipes.base.contender_names import ContenderName, Layout, ahead_of, named, serial_distance
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.reentrancy import LockRequest
from coord.recipes.base.timeouts import LongWait, WaitLimit
from coord.recipes.semaphore.demand import Demand, report_if_blocking, spare_permits
from coord.recipes.semaphore.permit_counter import Limit, PermitCounter
from coord.recipes.semaphore.waking import FRONT_MAX, start_waking_among
from coord.wire.records import ChildSelector

T = TypeVar("T")

_WHOLE_QUEUE_MAX: Final = 2 * FRONT_MAX
_clients_without_selector: Final = WeakSet[Client]()  # their server has sent a longer queue whole


class Turn(NamedTuple):
    """The result of a wait in the queue: the contender with this `znode` may try to take its permits."""

    znode: OwnZnode
    limit: Limit | None
    """The limit under which it may pass. It is None if the wait has ended at the head of the queue."""


class PassingQueue(WaitQueue):
    """A semaphore's queue, for one call. Its wait also ends if the call may pass the contenders ahead."""

    def __init__(
        self,
        zk: Client,
        path: str,
        layout: Layout,
        request: LockRequest,
        counter: PermitCounter,
        wait_limit: WaitLimit,
        *,
        strict: bool,
        acl: Sequence[ACL] | None,
        enclosing_recipe: str,
    ) -> None:
        """Create it in the task that will wait."""
        super().__init__(
            zk,
            path,
            layout,
            strict=strict,
            acl=acl,
            enclosing_recipe=enclosing_recipe,
            transient=counter.is_transient,
        )
        self._request = request
        self._counter = counter
        self._is_attempt = not wait_limit.wait
        self._has_timeout = wait_limit.wait and wait_limit.is_bounded
        self._is_unbounded = bool(request.enclosing) and request.is_known_to_wait_forever(
            wait_limit.is_bounded
        )
        self._demand = Demand(request.permits)
        self._predecessor: ContenderName | None = None
        self._seen_zxid = 0
        """How far the client had seen the servers' history when the call last tried to pass."""
        self._passing_limit: Limit | None = None

    async def serve_in_turn(
        self, data: bytes, serve: Callable[[Turn], Awaitable[T | None]], long_wait: LongWait
    ) -> T:
        """Like `serve_at_front`, but `serve` also learns whether it may pass, and under which limit."""

        async def serve_znode(own_znode: OwnZnode) -> T | None:
            return await serve(Turn(own_znode, self._passing_limit))

        return await self.serve_at_front(data, serve_znode, True, long_wait)

    async def wait_again(self, own_znode: OwnZnode, long_wait: LongWait) -> Turn | None:
        """Keep our place after a transaction that has failed. Returns None if our znode was lost."""
        znode = await self._wait_for_front(own_znode, None, True, long_wait)
        return None if znode is None else Turn(znode, self._passing_limit)

    async def _enqueue(
        self, guid: UUID, data: bytes, *, is_first_try: bool
    ) -> tuple[OwnZnode | None, list[str] | None]:
        # Each try computes the demand again, because held permits are lost with the session.
        self._demand = Demand.of_request(
            self._request, is_attempt=self._is_attempt, is_unbounded=self._is_unbounded
        )
        return await super()._enqueue(self._demand.in_guid(guid), data, is_first_try=is_first_try)

    def _withdraw(self, guid: UUID, own_znode: OwnZnode | None) -> None:
        super()._withdraw(self._demand.in_guid(guid), own_znode)

    async def _wait_for_front(
        self, own_znode: OwnZnode, names: list[str] | None, wait: bool, long_wait: LongWait | None
    ) -> OwnZnode | None:
        self._passing_limit = None
        if names == [own_znode.name] or self._is_attempt or not self._request.valid_enclosing:
            return await super()._wait_for_front(own_znode, names, wait, long_wait)
        async with background_task(partial(self._report_deadlock, own_znode.name)):
            return await super()._wait_for_front(own_znode, names, wait, long_wait)

    # -- passing ---------------------------------------------------------------------------------------

    async def _watch_predecessor(
        self, own_znode: OwnZnode, mine: ContenderName, queue: list[ContenderName], stack: ExitStack
    ) -> Watch | None:
        """The contenders ahead do not block one that may pass them."""
        if not (ahead := ahead_of(mine, queue)):
            return None
        is_new = self._predecessor is None
        is_woken = ahead[0] == self._predecessor  # our watch has fired, although that znode still exists
        self._predecessor = ahead[0]
        self._seen_zxid = self._client.session.last_zxid
        self._passing_limit = await self._limit_for_passing(mine, ahead[-1], is_new=is_new, is_woken=is_woken)
        if self._passing_limit is not None:
            return None
        return await super()._watch_predecessor(own_znode, mine, queue, stack)

    async def _watch_contender(self, other: ContenderName, watch: Watch) -> Stat:
        stat = await super()._watch_contender(other, watch)
        if stat.version and stat.mzxid > self._seen_zxid:  # the head has woken us before the watch was set
            wake_watch(watch)
        return stat

    async def _limit_for_passing(
        self, mine: ContenderName, head: ContenderName, *, is_new: bool, is_woken: bool
    ) -> Limit | None:
        """Return the limit if it leaves room for our permits and those of everyone ahead."""
        counter = self._counter
        if mine.sequence == SEQUENCE_MAX:  # Apache ZooKeeper repeats this number, so the order is unknown
            return None
        if not is_woken:
            free = await counter.estimate_free(self._request.permits)
            if free > self._request.permits and await self._may_be_far_behind(mine, head):
                return None
            # In a backlog of calls with timeouts, each head may leave before it has counted the permits.
            return await self._count(mine, head, free, should_wake=is_new and self._has_timeout)
        # The head has just seen room for us, so an estimate would only cost time.
        remembered = counter.limit or 0
        if (limit := await self._count(mine, head, remembered)) is not None:
            return limit
        current = (await counter.read_limit()).value
        return await self._count(mine, head, current) if current > remembered else None

    async def _may_be_far_behind(self, mine: ContenderName, head: ContenderName) -> bool:
        """The numbers alone do not show our position, because contenders between them may have left."""
        is_number_far = serial_distance(head.sequence, mine.sequence) >= FRONT_MAX
        return is_number_far and await self._is_longer_than(FRONT_MAX)

    async def _count(
        self, mine: ContenderName, head: ContenderName, free: int, *, should_wake: bool = False
    ) -> Limit | None:
        """Like `_limit_for_passing`, but give up early if `free` permits would not be enough. With
        `should_wake`, it then wakes the waiters for which they are."""
        permits = self._request.permits
        if free <= permits:
            return None
        last_position = serial_distance(head.sequence, mine.sequence)
        count = min(free, last_position + 1, FRONT_MAX)
        front = await self.front(count)
        wanted = wanted_ahead(mine, front, count)
        if wanted is None or wanted + permits > free:
            if should_wake:
                start_waking_among(self._client, self, front, spare=free)
            return None
        names, limit = await self._counter.permits_and_limit()  # after the queue, and never before it
        return limit if len(names) + wanted + permits <= limit.value else None

    # -- the check for a deadlock ----------------------------------------------------------------------

    async def _report_deadlock(self, name: str) -> None:
        """Wait until our permits block a waiter ahead of `name`. Then raise RuntimeError or log a warning."""
        while True:
            with Retry(), self._client.watch() as watch:
                limit = await self._counter.read_limit(watch)
                spare = spare_permits(await self._demands_ahead_of(name), limit.value)
                if report_if_blocking(self._request, spare, is_unbounded=self._is_unbounded):
                    return
                await watch.wait()

    async def _demands_ahead_of(self, name: str) -> list[Demand]:
        queue = await self._list_queue()
        mine = named(name, queue)
        ahead = [] if mine is None else ahead_of(mine, queue)
        return [Demand.of_name(waiter.name) for waiter in reversed(ahead)]

    # -- reading the queue -----------------------------------------------------------------------------

    @property
    def may_be_read_only(self) -> bool:
        """Whether our ACL admits a client that may not write to the znodes of the waiters."""
        acl = self._acl or self._client.default_acl or ()
        return any(not entry.perms & Perms.WRITE for entry in acl)

    async def front(self, count: int) -> list[ContenderName]:
        """Return at least the first `count` waiters, in any order. Return none if the queue is long, and the
        server would send all of it for each permit. Raises `NoNode` if there is no queue."""
        zk = self._client
        if zk in _clients_without_selector and await self._is_longer_than(_WHOLE_QUEUE_MAX):
            return []
        with expecting(zk, NoNode):
            names, stat = await select_children(zk, self._parent, selector=ChildSelector.FRONT, count=count)
        if len(names) > _WHOLE_QUEUE_MAX:
            _clients_without_selector.add(zk)
            return []
        if len(names) < stat.num_children:
            _clients_without_selector.discard(zk)
        return await self._contenders_among(names)

    async def _is_longer_than(self, waiters: int) -> bool:
        stat = await self._client.exists(self._parent)
        return stat is not None and stat.num_children > waiters


def wanted_ahead(mine: ContenderName, front: list[ContenderName], count: int) -> int | None:
    """Return how many permits the contenders ahead of `mine` want, or None if `front` does not show that.
    The server may have cut off each series of `front` after `count` names."""
    ahead = ahead_of(mine, front)
    if named(mine.name, front) is None or len(ahead) >= count:
        return None
    wanted = 0
    for other in ahead:
        if (demand := Demand.published_in(other.name)) is None:
            return None
        wanted += demand.wanted
    return wanted
