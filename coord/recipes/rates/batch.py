"""One read of several logs, and one transaction that stores their grants, settlements and pauses.

- Settlements and pauses are applied first, so that no grant accompanies a change that forbids it.
- The permits of a write go only to calls that began before it was sent, so each permit is granted during
  its call. If a caller leaves meanwhile, the next such call gets its permits.
- An error of one limiter fails the calls that use it, and the batch continues with the other limiters.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import takewhile
from typing import Final

import trio

from coord import BadVersion, Client, GetData, NoNode, RequestFailed, Transaction
from coord.client.compound_operations import node_or_none, read_many
from coord.client.conflict_backoff import ConflictBackoff, pause_before_error
from coord.client.retry import is_transient
from coord.recipes.base.contender_names import KAZOO
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.errors import RateLimited
from coord.recipes.rates.calls import (
    Call,
    Changes,
    EntryIds,
    Limiter,
    PendingCalls,
    Purpose,
    call_numbers,
    wake_in_order,
)
from coord.recipes.rates.permit_log import Snapshot
from coord.recipes.rates.selection import Selection
from coord.recipes.rates.tickets import Shortage, Ticket

CONFLICTS: Final = (BadVersion, NoNode)
"""The errors which show that another client was faster."""
CONFLICTS_WITHOUT_TICKET: Final = 5
"""After this many conflicts, a settlement or a pause also queues."""


class Batch:
    """Serves the due calls of `pending`, and any queued calls, that use no other limiters than `limiters`.

    `reserved` has the permits that the waiters of other clients want. The batch adds what it has to read.
    """

    def __init__(
        self, zk: Client, pending: PendingCalls, limiters: Iterable[Limiter], reserved: dict[Limiter, int]
    ) -> None:
        self._zk = zk
        self._pending = pending
        self._limiters = dict.fromkeys(limiters)
        self._reserved = reserved
        self._snapshots: dict[Limiter, Snapshot] = {}
        self._calls: list[Call] = []  # the calls that were due after the read
        self._changes: dict[Call, Changes] = {}  # the settlements and pauses among them
        self._last = 0  # only calls with a lower number may get permits
        self._busy: set[Limiter] = set()  # the limiters that have waiters, outside our turn
        self.has_granted = False

    async def run(self) -> None:
        """Raises only `CONFLICTS` and transient errors, after which the calls need another batch."""
        with ExitStack() as stack:
            for limiter in sorted(self._limiters, key=lambda limiter: limiter.settings):
                await limiter.mutex.acquire()
                stack.callback(limiter.mutex.release)
            while self._limiters:
                with self._failing(*self._limiters):
                    await self._read()
                    await self._apply_changes()
                    await self._write(await self._decide())
                    return

    def _due_calls(self) -> list[Call]:
        return list(takewhile(self._has_limiters_of, self._pending.due))

    def _has_limiters_of(self, call: Call) -> bool:
        return call.permits.keys() <= self._limiters.keys()

    def _limiters_of(self, purpose: Purpose) -> set[Limiter]:
        return {limiter for call in self._calls if call.purpose is purpose for limiter in call.permits}

    # -- errors ---------------------------------------------------------------------------------------

    @contextmanager
    def _failing(self, *suspects: Limiter) -> Iterator[None]:
        """Give a lasting error to the calls of the limiter that it names, or else of all `suspects`."""
        try:
            yield
        except Exception as error:
            if is_transient(error) or isinstance(error, CONFLICTS):
                raise
            for limiter in _named_by(error, suspects) or suspects:
                self._drop(limiter, error)

    def _drop(self, limiter: Limiter, error: Exception) -> None:
        calls = [call for call in self._due_calls() if limiter in call.permits]
        self._limiters.pop(limiter, None)
        self._snapshots.pop(limiter, None)
        for call in calls:
            call.finish(error)
        if limiter.queue and any(call.purpose is Purpose.WAIT for call in calls):
            limiter.queue.fail(error)

    async def _for_each(
        self, limiters: Iterable[Limiter], step: Callable[[Limiter], Awaitable[None]]
    ) -> None:
        """Run `step` for all `limiters` at once."""
        errors: list[Exception] = []

        async def run(limiter: Limiter) -> None:
            try:
                with self._failing(limiter):
                    await step(limiter)
            except Exception as error:
                errors.append(error)

        async with trio.open_nursery() as nursery:
            for limiter in limiters:
                nursery.start_soon(run, limiter)
        if errors:
            await pause_before_error()
            raise errors[0]

    # -- reading --------------------------------------------------------------------------------------

    async def _read(self) -> None:
        """Read the logs. If that needs a preparation, read them again, so that the write follows at once."""
        backoff = ConflictBackoff()
        while True:
            await self._read_logs()
            if self._limiters.keys() - self._snapshots.keys():  # Their znodes are missing.
                await backoff.after_conflict()
            self._calls = self._due_calls()
            attempted = self._limiters_of(Purpose.ATTEMPT)
            unprepared = [each for each in self._limiters if not self._is_prepared(each, each in attempted)]
            if not unprepared:
                return
            await self._for_each(unprepared, self._prepare)

    async def _read_logs(self) -> None:
        limiters = list(self._limiters)
        reads = [GetData(path) for limiter in limiters for path in limiter.settings.znode_paths]
        results = await read_many(self._zk, reads)
        self._snapshots.clear()
        for limiter, state, waiters in zip(limiters, results[::2], results[1::2], strict=True):
            with self._failing(limiter):
                if snapshot := await limiter.log.load([node_or_none(state), node_or_none(waiters)]):
                    self._snapshots[limiter] = snapshot

    def _is_prepared(self, limiter: Limiter, has_attempts: bool) -> bool:
        if limiter not in self._snapshots:
            return False
        return not has_attempts or not self._snapshots[limiter].waiters or limiter in self._reserved

    async def _prepare(self, limiter: Limiter) -> None:
        snapshot = self._snapshots.get(limiter)
        if snapshot is None:
            await limiter.log.create_znodes()
        elif snapshot.waiters >= limiter.settings.limit:
            self._reserved[limiter] = snapshot.waiters  # each wants at least one permit
        else:
            tickets = await WaitQueue(self._zk, limiter.settings.waiters_path, KAZOO).contenders()
            self._reserved[limiter] = sum(int(ticket.data) for ticket in tickets if not ticket.mine)

    async def _estimate_ages(self, limiters: Iterable[Limiter]) -> bool:
        """Estimate the ages that are unknown in these logs. Returns whether there were any."""
        limiters = [each for each in limiters if each.log.can_estimate_ages(self._snapshots[each])]
        if limiters:
            await self._for_each(limiters, lambda each: each.log.estimate_ages(self._snapshots[each]))
        return bool(limiters)

    # -- deciding -------------------------------------------------------------------------------------

    async def _apply_changes(self) -> None:
        paused = self._limiters_of(Purpose.PAUSE)
        await self._estimate_ages(limiter for limiter in paused if self._snapshots[limiter].has_many_pauses)
        self._changes = {call: call.changes for call in self._calls if call.changes and call.is_pending}
        for changes in self._changes.values():
            for limiter, (entry_id, permits) in changes.refunds.items():
                limiter.log.refund(self._snapshots[limiter], entry_id, permits)
            for limiter, permits in changes.excesses.items():
                limiter.log.add(self._snapshots[limiter], permits)
            for limiter, seconds in changes.pauses.items():
                limiter.log.pause(self._snapshots[limiter], seconds)

    async def _decide(self) -> Selection:
        """Select the calls to serve. This may cost a write for each limiter that seems to block a call."""
        while True:
            snapshots = self._snapshots.items()
            self._last = next(call_numbers)
            self._busy = {
                each for each, snapshot in snapshots if (snapshot.waiters or each.queue) and not each.turn
            }
            selection = self._select({limiter: limiter.log.count_free(each) for limiter, each in snapshots})
            if not await self._estimate_ages(selection.short):
                return selection

    def _select(self, free: Mapping[Limiter, int]) -> Selection:
        return Selection(self._calls, self._is_eligible, free, self._reserved, self._busy)

    def _is_eligible(self, call: Call) -> bool:
        if call.changes:
            return call in self._changes
        return call.is_pending and call.number < self._last and self._has_limiters_of(call)

    # -- writing --------------------------------------------------------------------------------------

    async def _write(self, selection: Selection) -> None:
        snapshots = self._snapshots
        taken = selection.taken.items()
        entry_ids = {each: each.log.add_unclaimed(snapshots[each], permits) for each, permits in taken}
        written = self._logs_to_write(selection)
        ended = [ticket for limiter in written if (ticket := _ticket_to_delete(limiter, selection))]
        transaction = self._transaction(written, ended)
        try:
            if transaction:
                await transaction.commit()
        except BaseException as error:
            self._note_failure(error, selection, entry_ids, ended)
            raise
        for limiter in written:
            limiter.log.note_stored(snapshots[limiter])
        self._hand_out(selection, entry_ids)
        for ticket in ended:
            ticket.znode = None
            ticket.is_used_up = True
        self._answer_the_others(selection)

    def _logs_to_write(self, selection: Selection) -> list[Limiter]:
        """Short-lived processes depend on each other's corrections of a log that blocks them. Beside other
        clients' waiters, such a write would only disturb the first one."""
        wanted = {limiter for call in self._changes for limiter in call.permits}
        wanted |= selection.taken.keys()
        wanted |= selection.short - self._busy
        changed = {limiter: snapshot for limiter, snapshot in self._snapshots.items() if snapshot.is_changed}
        return [limiter for limiter in changed if limiter in wanted or changed[limiter].has_unclaimed]

    def _transaction(self, limiters: Iterable[Limiter], tickets: Iterable[Ticket]) -> Transaction:
        transaction = self._zk.transaction()
        for limiter in limiters:
            limiter.log.add_write(transaction, self._snapshots[limiter])
        for ticket in tickets:
            if ticket.znode is not None:
                transaction.delete(ticket.znode.path)
        return transaction

    # -- after a successful write ---------------------------------------------------------------------

    def _hand_out(self, selection: Selection, entry_ids: EntryIds) -> None:
        self.has_granted = bool(selection.granted)
        served = _give_permits(selection.granted, entry_ids)
        if len(served) < len(selection.granted):
            left = selection.taken - _sum_of_permits(served)
            substitutes = self._select({limiter: left[limiter] for limiter in self._limiters})
            served += _give_permits(substitutes.granted, entry_ids)
        wake_in_order(served)

    def _answer_the_others(self, selection: Selection) -> None:
        for call in filter(_is_pending, self._changes):
            call.finish({})
        for call in filter(_is_pending, selection.refused):
            call.finish(self._refusal(selection.refused[call]))
        for call in filter(_is_pending, selection.blocked):
            call.queue_at(selection.blocked[call])
        for call in self._calls:
            if call.queues:
                call.rest()
        for limiter, next_call in selection.next_calls.items():
            snapshot = self._snapshots[limiter]
            shortage = None
            if next_call is not None and selection.blocked.get(next_call) is limiter:
                shortage = Shortage(next_call, limiter.log.next_expiry(snapshot), snapshot.version)
            if limiter.queue:
                limiter.queue.note_batch(selection.free[limiter], shortage)

    def _refusal(self, needed: Mapping[Limiter, int]) -> RateLimited:
        waits = {each: each.log.seconds_until_free(self._snapshots[each], needed[each]) for each in needed}
        slowest = max(waits, key=waits.__getitem__)
        return RateLimited(f"{slowest.settings.path} has too few free permits", retry_after=waits[slowest])

    # -- after a failed write -------------------------------------------------------------------------

    def _note_failure(
        self, error: BaseException, selection: Selection, entry_ids: EntryIds, tickets: Iterable[Ticket]
    ) -> None:
        if not (isinstance(error, RequestFailed) and error.results):  # the write may have been applied
            for changes in self._changes.values():
                changes.refunds.clear()  # a repetition would free the permits of other calls
            return
        for limiter, entry_id in entry_ids.items():
            limiter.log.claim(entry_id, selection.taken[limiter])
        for ticket in tickets:
            if isinstance(error, NoNode) and ticket.znode is not None and ticket.znode.path == error.path:
                ticket.znode = None  # the ticket keeps trying beside its successor
        if isinstance(error, BadVersion):
            for limiter in _named_by(error, self._limiters):
                self._queue_after_conflict(selection, limiter)

    def _queue_after_conflict(self, selection: Selection, lost: Limiter) -> None:
        """Let the calls queue instead of racing again. The selected ones stay ahead of the blocked ones."""
        contended = {lost, *selection.blocked.values()}
        for call in filter(_is_pending, selection.granted):
            without_place = [each for each in call.permits if each in contended and each not in call.queues]
            if without_place and call.purpose is Purpose.WAIT:
                call.queue_at(without_place[0])
        for call in filter(_is_pending, selection.blocked):
            call.queue_at(selection.blocked[call])
        for call in self._changes:
            if lost in call.permits:
                call.conflicts += 1
                if call.conflicts >= CONFLICTS_WITHOUT_TICKET:
                    call.queue_at(lost)


def _is_pending(call: Call) -> bool:
    return call.is_pending


def _named_by(error: Exception, limiters: Collection[Limiter]) -> list[Limiter]:
    """Return the limiter whose log or ticket has the path of `error`, in a list that may be empty."""
    path = getattr(error, "path", "")
    parent = path.rpartition("/")[0]
    return [
        each for each in limiters if path == each.settings.state_path or parent == each.settings.waiters_path
    ]


def _ticket_to_delete(limiter: Limiter, selection: Selection) -> Ticket | None:
    """Return the ticket at the front if none of its calls stays in the queue."""
    ticket = limiter.turn
    if ticket is None or limiter.queue is None:
        return None
    next_call = selection.next_calls[limiter]
    return None if next_call is not None and limiter.queue.stands_for(ticket, next_call) else ticket


def _give_permits(calls: Iterable[Call], entry_ids: EntryIds) -> list[Call]:
    """Serve those of `calls` that are still pending, and return them."""
    served = list(filter(_is_pending, calls))
    for limiter, permits in _sum_of_permits(served).items():
        limiter.log.claim(entry_ids[limiter], permits)
    for call in served:
        call.remove(entry_ids)
    return served


def _sum_of_permits(calls: Iterable[Call]) -> Counter[Limiter]:
    total = Counter[Limiter]()
    for call in calls:
        total.update(call.permits)
    return total
