"""The calls of one client that wait at one rate limiter, and their tickets.

A *ticket* is a znode in the limiter's wait queue that stands for consecutive calls. Its time at the front is
the client's *turn*, which lasts until these calls have left. During a turn, this module decides when a batch
is worth trying. The batch also serves any later calls for which permits are free.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, Generic, NamedTuple, Protocol, Self, TypeVar

import trio

from coord import Client, NoNode, Watch
from coord.client.conflict_backoff import count_conflict
from coord.client.observer import expecting
from coord.client.retry import Retry
from coord.internal.tasks import move_on_when
from coord.recipes.base.contender_names import KAZOO
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.release import release_znode
from coord.recipes.rates.permit_log import Settings
from coord.recipes.rates.worker import Worker

TICKETS_MAX: Final = 4
"""The number of tickets of one process. Further calls join the last one, so a backlog makes turns longer."""


class Waiter(Protocol):
    """The part of a `Call` that its queues use."""

    gives_way_at: float

    @property
    def is_due(self) -> bool: ...

    def make_due(self) -> None: ...

    def waits_in(self, queue: object) -> bool: ...

    def wants_the_same_as(self, other: Self) -> bool: ...

    def give_way(self) -> None: ...

    def finish(self, outcome: BaseException) -> None: ...


W = TypeVar("W", bound=Waiter)


class _Place(NamedTuple):
    number: int
    permits: int


@dataclass(eq=False, slots=True)
class Ticket:
    last: int
    """The number of the last place that it stands for."""
    announced: int
    """The number of permits in its znode's data, which attempts leave free."""
    is_at_front: bool = False
    znode: OwnZnode | None = None
    """Its znode, from when it reaches the front until it is known to be deleted."""
    is_used_up: bool = False
    """Whether its turn has ended."""


@dataclass(frozen=True, slots=True)
class Shortage(Generic[W]):
    """Too few permits are free for `call`, until the time `next_expiry` or until the log leaves `version`."""

    call: W
    next_expiry: float
    version: int


class TicketQueue(Generic[W]):
    """Calls in the order in which they have queued. The removal of the last one closes the queue for good."""

    def __init__(self, zk: Client, settings: Settings, observe_log: Callable[[], Awaitable[None]]) -> None:
        self._zk = zk
        self._settings = settings
        self._observe_log = observe_log
        self._places = OrderedDict[W, _Place]()
        self._newest = 0  # the number of the last place
        self._covered = 0  # the number of the last place that has a ticket
        self._tickets: list[Ticket] = []
        self._awaits_batch = False
        self._shortage: Shortage[W] | None = None
        self.permits = 0
        """The number of permits that the calls want."""
        self.spare = settings.limit
        """The number of permits that the last batch has left free."""
        self.worker = Worker(self._take_tickets, self.fail)

    # -- the calls ------------------------------------------------------------------------------------

    def __bool__(self) -> bool:
        return bool(self._places)

    def __iter__(self) -> Iterator[W]:
        return iter(self._places)

    @property
    def first(self) -> W:
        return next(iter(self._places))

    def add(self, call: W, permits: int) -> None:
        self._newest += 1
        self._places[call] = _Place(self._newest, permits)
        self.permits += permits
        self.worker.notify()

    def remove(self, call: W) -> None:
        self.permits -= self._places.pop(call).permits
        if self._places:
            self.worker.notify()
        else:
            self.worker.stop()

    def fail(self, error: BaseException) -> None:
        for call in list(self._places):
            call.finish(error)

    # -- batches --------------------------------------------------------------------------------------

    @property
    def turn(self) -> Ticket | None:
        """The ticket that is at the front, if there is one."""
        return next((each for each in self._tickets if each.is_at_front and not each.is_used_up), None)

    def stands_for(self, ticket: Ticket, call: W) -> bool:
        return self._places[call].number <= ticket.last

    def note_batch(self, spare: int, shortage: Shortage[W] | None) -> None:
        """Record that a batch has served the queue as far as it could."""
        self.spare = spare
        self._shortage = shortage
        self._awaits_batch = False
        self.worker.notify()

    # -- tickets --------------------------------------------------------------------------------------

    async def _take_tickets(self) -> None:
        """Give each new call a ticket."""
        tickets = self._tickets
        async with trio.open_nursery() as nursery:
            while True:
                await self.worker.wait_until(lambda: self._newest > self._covered)
                if self._settings.monotonic_only and tickets:
                    await self._observe_log()
                if len(tickets) >= TICKETS_MAX and not tickets[-1].is_at_front:
                    tickets[-1].last = self._newest
                elif permits := self._count_permits(after=self._covered):
                    tickets.append(Ticket(self._newest, permits))
                    nursery.start_soon(self._use_ticket, tickets[-1])
                self._covered = self._newest

    def _count_permits(self, *, after: int) -> int:
        """Return how many permits the places with a number above `after` want, up to the limit."""
        total = 0
        for place in reversed(self._places.values()):
            if place.number <= after or total >= self._settings.limit:
                break
            total += max(1, place.permits)  # other clients assume that each ticket wants a permit
        return min(total, self._settings.limit)

    async def _use_ticket(self, ticket: Ticket) -> None:
        wait_queue = WaitQueue(self._zk, self._settings.waiters_path, KAZOO)
        ticket.znode = await wait_queue.reach_front(b"%d" % ticket.announced)
        ticket.is_at_front = True
        try:
            with self._zk.watch() as watch:
                await self._take_turn(ticket, watch)
        finally:
            self._tickets.remove(ticket)
            if ticket.znode is not None:
                await release_znode(self._zk, ticket.znode)

    async def _take_turn(self, ticket: Ticket, watch: Watch) -> None:
        """Have the calls of `ticket` served. If they have all left, later ones still get one try: under
        overload, timeouts would otherwise end every turn before its write."""
        await self._wait_for_batch()
        while self._has_calls(ticket):
            with Retry():
                await self._announce_first_call(ticket)
                await self._wait_for_chance(ticket, watch)
            if self._has_calls(ticket):
                await self._wait_for_batch()

    def _has_calls(self, ticket: Ticket) -> bool:
        return bool(self) and not ticket.is_used_up and self.stands_for(ticket, self.first)

    async def _wait_for_batch(self) -> None:
        """Keep the first call due until a batch has served the queue, unless that call waits elsewhere."""
        self._awaits_batch = True
        while self._awaits_batch and self and self.first.waits_in(self):
            self.first.make_due()
            await self.worker.wait_until(partial(self._needs_new_request, self.first))

    def _needs_new_request(self, call: W) -> bool:
        return not self._awaits_batch or not self._is_first(call) or not call.is_due

    def _is_first(self, call: W) -> bool:
        return bool(self) and self.first is call

    async def _announce_first_call(self, ticket: Ticket) -> None:
        """Prevent that attempts starve a call that wants more permits than the ticket's data says."""
        wanted = self._places[self.first].permits
        if wanted > ticket.announced and ticket.znode is not None:
            with suppress(NoNode), expecting(self._zk, NoNode):  # the next batch notices a lost znode
                await self._zk.set(ticket.znode.path, b"%d" % wanted)
            ticket.announced = wanted

    async def _wait_for_chance(self, ticket: Ticket, watch: Watch) -> None:
        """Wait until another batch may serve the first call, or the turn ends."""
        if not self._has_calls(ticket):
            return
        if not self.first.waits_in(self):
            await self._keep_place(ticket, self.first)
        elif self._shortage is not None:
            await self._wait_for_permits(ticket, self._shortage, watch)

    async def _keep_place(self, ticket: Ticket, call: W) -> None:
        """Wait while `call` waits at a later limiter. If that takes too long, end the turn, because the next
        call would block other clients in the same way."""
        with trio.move_on_at(call.gives_way_at):
            await self.worker.wait_until(lambda: not self._is_first(call) or call.waits_in(self))
            return
        if trio.current_time() >= call.gives_way_at:
            ticket.is_used_up = True
            self._covered = max(0 if other.is_used_up else other.last for other in self._tickets)
            self.worker.notify()
            call.give_way()

    async def _wait_for_permits(self, ticket: Ticket, shortage: Shortage[W], watch: Watch) -> None:
        def has_demand_changed() -> bool:
            return not self._has_calls(ticket) or not self.first.wants_the_same_as(shortage.call)

        if has_demand_changed():
            return
        watch.clear()
        stat = await self._zk.exists(self._settings.state_path, watch=watch)
        if stat is None:
            count_conflict(self._settings.state_path)
        elif stat.version == shortage.version:
            with trio.move_on_at(shortage.next_expiry):
                async with move_on_when(watch.wait):  # a refund may free permits
                    await self.worker.wait_until(has_demand_changed)
