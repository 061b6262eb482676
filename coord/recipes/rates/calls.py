"""The pending calls of a client, and its state for each rate limiter that they use.

A call is *due* if the next batch has to consider it. A new call is due. A call that has queued becomes due
again during its client's turn. Settlements and pauses stay due until they are stored.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, auto
from itertools import count, pairwise
from typing import Final

import trio

from coord import BadVersion, Client
from coord.client.retry import Retry, idempotent
from coord.recipes.base.run_dict import RunDict
from coord.recipes.rates.permit_log import BUCKETS, PermitLog, Settings
from coord.recipes.rates.tickets import Ticket, TicketQueue
from coord.recipes.rates.worker import Worker

PATIENCE_PERIODS: Final = 2
"""After this many of its shortest periods in one queue, a call first leaves the earlier queues."""

call_numbers: Final = count()
"""Numbers the calls in the order in which they begin."""

_in_use = RunDict[tuple[Client, Settings], "Limiter"]("rate limiters that have pending calls")


class Limiter:
    """The state of one client for one rate limiter, in one trio run."""

    def __init__(self, zk: Client, settings: Settings, wall_ms: Callable[[], int]) -> None:
        self.zk = zk
        self.settings = settings
        self.log = PermitLog(zk, settings, wall_ms)
        self.mutex = trio.Lock()
        """Guards the log."""
        self.queue: TicketQueue[Call] | None = None
        """The calls that have queued here, if there are any."""
        self._calls = 0
        self._observed_at = -math.inf

    def shared(self) -> Limiter:
        """Return the equivalent limiter that has pending calls, or this one if there is none."""
        return _in_use.current.get((self.zk, self.settings), self)

    def add_call(self) -> None:
        self._calls += 1
        _in_use.current[self.zk, self.settings] = self

    def remove_call(self) -> None:
        self._calls -= 1
        if not self._calls:
            del _in_use.current[self.zk, self.settings]

    @property
    def turn(self) -> Ticket | None:
        return None if self.queue is None else self.queue.turn

    def enqueue(self, call: Call) -> TicketQueue[Call]:
        if self.queue is None:
            self.queue = TicketQueue(self.zk, self.settings, self._observe_log)
        self.queue.add(call, call.permits[self])
        return self.queue

    def dequeue(self, call: Call) -> None:
        call.queues.pop(self).remove(call)
        self.queue = self.queue or None

    async def _observe_log(self) -> None:
        """Read the log now and then while we wait, because entries age only from when we first see them."""
        if trio.current_time() >= self._observed_at + self.settings.period / BUCKETS:
            with Retry():
                async with self.mutex:
                    await self.log.read()
            self._observed_at = trio.current_time()

    def defer_removal_of_unclaimed(self) -> None:
        if self.log.has_unclaimed:
            self.zk.janitor.defer(self.settings.state_path, self._remove_unclaimed)

    @idempotent(BadVersion, new_session=False)
    async def _remove_unclaimed(self) -> None:
        async with self.mutex:
            await self.log.remove_unclaimed()


class Purpose(IntEnum):
    """What a call is for, in order of increasing urgency."""

    SETTLEMENT = auto()
    ATTEMPT = auto()
    WAIT = auto()
    PAUSE = auto()


EntryIds = Mapping[Limiter, str]
"""For each limiter of a call, the id of the log entry that has its permits."""


@dataclass(slots=True)
class Changes:
    """What a settlement or a pause stores in the logs."""

    refunds: dict[Limiter, tuple[str, int]] = field(default_factory=dict)
    """The id of a reservation's entry, and the permits to subtract from it."""
    excesses: dict[Limiter, int] = field(default_factory=dict)
    pauses: dict[Limiter, float] = field(default_factory=dict)


class PendingCalls:
    """The calls of one dispatcher. `on_close` is called when the last one has its outcome."""

    def __init__(self, worker: Worker, on_close: Callable[[], None]) -> None:
        self.worker = worker
        self.on_close = on_close
        self.all: dict[Call, None] = {}
        self.due = OrderedDict[Call, None]()
        self.urgency = Purpose.SETTLEMENT
        """The greatest urgency of the calls that have become due since the dispatcher last set it."""


class Call:
    """A request for `permits`, or to store `changes`. The latter only announces its permits in tickets."""

    def __init__(
        self,
        pending: PendingCalls,
        purpose: Purpose,
        permits: dict[Limiter, int],
        changes: Changes | None = None,
    ) -> None:
        self.pending = pending
        self.purpose = purpose
        self.permits = permits
        """The limiters, in the caller's order."""
        self.changes = changes
        self.queues: dict[Limiter, TicketQueue[Call]] = {}
        """The queues in which it has a place, in the same order. It waits in the last one."""
        self.given_way: list[Limiter] = []
        """The earlier limiters whose queues it has left. It does not wait for their later callers."""
        self.gives_way_at = math.inf
        self._patience = PATIENCE_PERIODS * min(limiter.settings.period for limiter in permits)
        self.conflicts = 0
        self.outcome: EntryIds | BaseException | None = None
        self.done = trio.Event()
        self._successor: Call | None = None
        self._workers = [pending.worker]
        self.number = next(call_numbers)
        pending.all[self] = None
        for limiter in permits:
            limiter.add_call()
        self.make_due()

    @property
    def is_pending(self) -> bool:
        return self in self.pending.all

    def wants_the_same_as(self, other: Call) -> bool:
        return self.permits == other.permits

    def lists_before(self, first: Limiter, second: Limiter) -> bool:
        order = list(self.permits)
        return order.index(first) < order.index(second)

    # -- being due ------------------------------------------------------------------------------------

    @property
    def is_due(self) -> bool:
        return self in self.pending.due

    @property
    def urgency(self) -> Purpose:
        """During its turn, other clients wait for any call."""
        return Purpose.WAIT if any(queue.turn for queue in self.queues.values()) else self.purpose

    def make_due(self) -> None:
        self.pending.due[self] = None
        self.pending.urgency = max(self.pending.urgency, self.urgency)
        self.pending.worker.notify()

    def rest(self) -> None:
        """Leave it to the queues when a waiting call is due again."""
        if self.purpose is Purpose.WAIT:
            self.pending.due.pop(self, None)
        for queue in self.queues.values():
            queue.worker.notify()

    # -- queues ---------------------------------------------------------------------------------------

    def waits_in(self, queue: object) -> bool:
        return bool(self.queues) and next(reversed(self.queues.values())) is queue

    def queue_at(self, limiter: Limiter) -> None:
        """Wait at `limiter`. Keep the places at earlier limiters, and leave those at later ones."""
        later = [other for other in self.queues if self.lists_before(limiter, other)]
        if later or limiter not in self.queues:
            self.gives_way_at = trio.current_time() + self._patience
        self.given_way = [other for other in self.given_way if self.lists_before(other, limiter)]
        for other in later:
            other.dequeue(self)
        if limiter not in self.queues:
            self.queues[limiter] = limiter.enqueue(self)
        self.rest()

    def give_way(self) -> None:
        """Leave the queues of the earlier limiters, because other callers may list them in another order."""
        if len(self.queues) < 2:  # another of these queues was faster
            return
        for limiter in list(self.queues)[:-1]:
            limiter.dequeue(self)
            self.given_way.append(limiter)
        self._patience = 2 * max(self._patience, *(limiter.settings.period for limiter in self.permits))

    # -- the outcome ----------------------------------------------------------------------------------

    def finish(self, outcome: EntryIds | BaseException) -> None:
        self.remove(outcome)
        self.done.set()

    def remove(self, outcome: EntryIds | BaseException | None) -> None:
        """Give the call its outcome, but do not wake its caller."""
        self.outcome = outcome
        self._workers += [queue.worker for queue in self.queues.values()]
        for limiter in list(self.queues):
            limiter.dequeue(self)
        for limiter in self.permits:
            limiter.remove_call()
        self.pending.due.pop(self, None)
        del self.pending.all[self]
        if not self.pending.all:
            self.pending.on_close()

    def result(self) -> EntryIds:
        assert self.outcome is not None
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        return self.outcome

    def wake_successor(self) -> None:
        if self._successor is not None:
            self._successor.done.set()

    async def withdraw(self) -> None:
        """Clean up for a caller that is cancelled. Its next request follows the removal of the tickets."""
        self.wake_successor()
        if self.outcome is None:
            self.remove(None)
        elif not isinstance(self.outcome, BaseException):  # it has got the permits at the same moment
            for limiter, permits in self.permits.items():
                limiter.log.unclaim(self.outcome[limiter], permits)
                limiter.defer_removal_of_unclaimed()
        for worker in self._workers:
            await worker.finish_stopping()


def wake_in_order(calls: Sequence[Call]) -> None:
    """Let the callers wake each other, because trio resumes tasks in any order."""
    for call, successor in pairwise(calls):
        call._successor = successor
    if calls:
        calls[0].done.set()
