"""Lets a contender take permits before it is the head, if enough remain for every contender ahead of it.

Of any set of holders, take the one that joined the queue last. It listed the queue and then the permits, and
every other holder was in one of these lists, so the limit holds. That needs the demand of each contender
ahead. A random GUID can stand for any demand, because an attempt of 0.15.0 for several permits has one.
"""

from __future__ import annotations

from contextlib import ExitStack

from coord import Stat, Watch
from coord.client.watching import wake_watch
from coord.limits import SEQUENCE_MAX
from coord.recipes.base.contender_names import ContenderName, ahead_of, named, serial_distance
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.timeouts import LongWait
from coord.recipes.semaphore.demand import FRONT_MAX, Demand, DemandQueue
from coord.recipes.semaphore.permit_counter import Limit
from coord.recipes.semaphore.waking import start_waking_among


class PassingQueue(DemandQueue):
    """A semaphore's queue in which the wait of one call also ends if it may pass the contenders ahead."""

    passing_limit: Limit | None = None
    """The limit under which the call may pass. It is None if the wait has ended at the head of the queue."""
    _predecessor: ContenderName | None = None
    _seen_zxid = 0
    """How far the client had seen the servers' history when the call last tried to pass."""

    async def wait_again(self, own_znode: OwnZnode, long_wait: LongWait) -> OwnZnode | None:
        """Keep our place after a transaction that has failed. Returns None if our znode was lost."""
        return await self._wait_for_front(own_znode, None, True, long_wait)

    async def _wait_for_front(
        self, own_znode: OwnZnode, names: list[str] | None, wait: bool, long_wait: LongWait | None
    ) -> OwnZnode | None:
        self.passing_limit = None
        return await super()._wait_for_front(own_znode, names, wait, long_wait)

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
        self.passing_limit = await self._limit_for_passing(mine, ahead[-1], is_new=is_new, is_woken=is_woken)
        if self.passing_limit is not None:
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
