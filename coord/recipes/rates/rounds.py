"""One read of several logs, and one transaction that stores their grants, settlements and pauses.

- Settlements and pauses are applied first, so that no grant accompanies a change that forbids it.
- The permits of a write go only to calls that began before it was sent, so each permit is granted during
  its call. If a caller leaves meanwhile, the next such call gets its permits.
- An error of one limiter fails the calls that use it, and the next round continues with the other limiters.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import accumulate, pairwise

import trio

from coord import Client, NoNode, RequestFailed, Unimplemented
from coord.client.compound_operations import read_many
from coord.client.conflict_backoff import ConflictBackoff, pause_before_error
from coord.client.retry import is_transient
from coord.recipes.errors import RateLimited
from coord.recipes.rates.calls import (
    STAGGER_SECONDS,
    Chance,
    Changes,
    EntryIds,
    Limiter,
    PendingCall,
    PendingCalls,
    call_numbers,
)
from coord.recipes.rates.permit_log import CONFLICTS, LogView
from coord.recipes.rates.selection import Selection
from coord.recipes.rates.tickets import OwnTicket, Ticket, read_tickets, under_limit


class Round:
    """Serves the calls of `pending` that use no other limiters than `limiters`. `turns` are our own."""

    def __init__(
        self,
        zk: Client,
        pending: PendingCalls,
        limiters: Iterable[Limiter],
        turns: Mapping[Limiter, OwnTicket],
    ) -> None:
        self._zk = zk
        self._pending = pending
        self._limiters = dict.fromkeys(limiters)
        self._turns = turns
        self._views: dict[Limiter, LogView] = {}
        self._listed: dict[Limiter, list[Ticket]] = {}
        self._tickets: dict[Limiter, list[Ticket]] = {}  # the listed ones, under the limit that applies
        self._changes: dict[PendingCall, Changes] = {}
        self._last = 0  # only calls with a lower number may get permits
        self.has_granted = False

    async def run(self) -> None:
        """Raises only `CONFLICTS` and transient errors, after which the calls need another round."""
        with ExitStack() as stack:
            for limiter in sorted(self._limiters, key=lambda limiter: limiter.settings):
                await limiter.mutex.acquire()
                stack.callback(limiter.mutex.release)
            with self._failing(*self._limiters):
                await self._read()
                await self._apply_changes()
                await self._write(await self._decide())

    def _is_served(self, call: PendingCall) -> bool:
        return call in self._pending.all and call.permits.keys() <= self._limiters.keys()

    # -- errors ---------------------------------------------------------------------------------------

    @contextmanager
    def _failing(self, *suspects: Limiter) -> Iterator[None]:
        """Give a lasting error to the calls of the limiter that it names, or else of all `suspects`."""
        try:
            yield
        except Exception as error:
            if is_transient(error) or isinstance(error, CONFLICTS):
                raise
            for limiter in named_by(error, suspects) or suspects:
                for call in dict.fromkeys(self._pending.due_calls()):
                    if limiter in call.permits and self._is_served(call):
                        self._pending.finish(call, error)
                self._limiters.pop(limiter, None)
                self._views.pop(limiter, None)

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
        backoff = ConflictBackoff()
        while True:
            limiters = list(self._limiters)
            reads = [read for limiter in limiters for read in limiter.log.znodes.reads]
            began = trio.current_time()
            results = iter(await read_many(self._zk, reads))
            self._pending.round_trip = min(self._pending.round_trip, trio.current_time() - began)
            self._views.clear()
            for limiter in limiters:
                own_results = [next(results) for _ in limiter.log.znodes.reads]
                with self._failing(limiter):
                    if view := limiter.log.load(own_results):
                        self._views[limiter] = view
                        await self._load_tickets(limiter, view)
            if not (missing := self._limiters.keys() - self._views.keys()):
                return
            await backoff.after_conflict()
            await self._for_each(missing, lambda limiter: limiter.log.znodes.create())

    async def _load_tickets(self, limiter: Limiter, view: LogView) -> None:
        self._listed[limiter] = []
        for ticket in await read_tickets(self._zk, limiter.settings, view.waiters):
            if trio.current_time() >= limiter.deadlines.get(ticket.path, math.inf):
                self._zk.janitor.send_delete(ticket.path)
            elif not (limiter in self._turns and self._turns[limiter].owns(ticket)):
                self._listed[limiter].append(ticket)

    async def _estimate_ages(self, limiters: Iterable[Limiter]) -> bool:
        """Estimate the ages that are unknown in these logs. Returns whether there were any."""
        limiters = [each for each in limiters if each.log.can_estimate_ages(self._views[each])]
        if limiters:
            await self._for_each(limiters, lambda each: each.log.estimate_ages(self._views[each]))
        return bool(limiters)

    # -- deciding -------------------------------------------------------------------------------------

    async def _apply_changes(self) -> None:
        await self._estimate_ages(each for each, log in self._views.items() if log.has_many_pauses)
        calls = filter(self._is_served, self._pending.due_calls())
        self._changes = {call: call.changes for call in calls if call.changes}
        for changes in self._changes.values():
            for limiter, (entry_id, permits) in changes.refunds.items():
                limiter.log.refund(self._views[limiter], entry_id, permits)
            for limiter, permits in changes.excesses.items():
                limiter.log.add(self._views[limiter], permits)
            for limiter, seconds in changes.pauses.items():
                limiter.log.pause(self._views[limiter], seconds)

    async def _decide(self) -> Selection:
        """Select the calls to serve. This may cost a write for each limiter that seems to block a call."""
        while True:
            self._last = next(call_numbers)
            free = {limiter: limiter.log.count_free(each) for limiter, each in self._views.items()}
            for limiter, view in self._views.items():
                limit = limiter.settings.binding_limit(entry.limit for entry in view.entries)
                self._tickets[limiter] = list(under_limit(self._listed[limiter], limiter.settings, limit))
            selection = self._select(free, self._tickets)
            if not await self._estimate_ages(selection.short):
                return selection

    def _select(self, free: Mapping[Limiter, int], tickets: Mapping[Limiter, list[Ticket]]) -> Selection:
        firsts = [line.calls[0] for limiter in free for line in self._pending.lines_at(limiter)]
        return Selection([*self._pending.due_calls(), *firsts], self._is_eligible, free, tickets)

    def _is_eligible(self, call: PendingCall) -> bool:
        return not call.changes and call.number < self._last and self._is_served(call)

    # -- writing --------------------------------------------------------------------------------------

    async def _write(self, selection: Selection) -> None:
        views = self._views
        taken = selection.taken.items()
        entry_ids = {each: each.log.add_unclaimed(views[each], permits) for each, permits in taken}
        written = self._logs_to_write(selection)
        transaction = self._zk.transaction()
        for limiter in written:
            limiter.log.znodes.add_write(transaction, views[limiter].entries, views[limiter].version)
        try:
            if transaction:
                await transaction.commit()
        except BaseException as error:
            if isinstance(error, RequestFailed) and (error.results or isinstance(error, Unimplemented)):
                for limiter, entry_id in entry_ids.items():
                    limiter.log.claim(entry_id, selection.taken[limiter])
            else:  # the write may have been applied, and a repeated refund would free other calls' permits
                for changes in self._changes.values():
                    changes.refunds.clear()
            if isinstance(error, Unimplemented) and sum(each.log.znodes.forgo_ttls() for each in written):
                raise NoNode(path=error.path) from error  # the next round creates a persistent keeper
            raise
        for limiter in written:
            limiter.log.note_stored(views[limiter])
        self._hand_out(selection, entry_ids)
        self._answer_the_others(selection)

    def _logs_to_write(self, selection: Selection) -> list[Limiter]:
        """Short-lived processes depend on each other's corrections of a log that blocks them. Beside other
        clients' waiters, such a write would only disturb the first one."""
        wanted = {limiter for call in self._changes for limiter in call.permits}
        wanted |= selection.taken.keys()
        wanted |= {limiter for limiter in selection.short if len(self._listed[limiter]) <= len(limiter.lines)}
        return [
            limiter
            for limiter, each in self._views.items()
            if each.is_changed and (limiter in wanted or each.has_unclaimed)
        ]

    def _hand_out(self, selection: Selection, entry_ids: EntryIds) -> None:
        self.has_granted = bool(selection.granted)
        left = Counter(selection.taken)
        served = self._give_permits(selection.granted, entry_ids, left)
        if +left:
            substitutes = self._select({limiter: left[limiter] for limiter in self._limiters}, {})
            served += self._give_permits(substitutes.granted, entry_ids, left)
        for call, successor in pairwise(served):
            call.successor = successor
        if served:
            served[0].done.set()

    def _give_permits(
        self, calls: list[PendingCall], entry_ids: EntryIds, left: Counter[Limiter]
    ) -> list[PendingCall]:
        """Serve those of `calls` that are still pending, and return them."""
        served = list(filter(self._is_served, calls))
        for call in served:
            left.subtract(call.permits)
            for limiter, permits in call.permits.items():
                limiter.log.claim(entry_ids[limiter], permits)
            self._pending.finish(call, entry_ids, wake=False)
        return served

    def _answer_the_others(self, selection: Selection) -> None:
        pending = self._pending
        for call in filter(self._is_served, self._changes):
            pending.finish(call, {})
        for call in filter(self._is_served, selection.refused):
            reserved = selection.refused[call]
            call.remaining = max(0, min(selection.free[each] - reserved[each] for each in reserved))
            pending.finish(call, self._refusal(call, reserved))
        for call in filter(self._is_served, selection.blocked):
            pending.queue_at(call, selection.blocked[call])
        for limiter in self._limiters:
            self._note_usable_tickets(limiter, selection.free[limiter])
            for line in pending.lines_at(limiter):
                line.spare = selection.free[limiter]
                first = line.calls[0]
                needs_ticket = not any(map(line.ticket.owns, self._listed[limiter]))
                if selection.first_blocked.get(first.route_from(limiter)) is first:
                    line.rest(self._chance(limiter, first, selection), needs_ticket=needs_ticket)
                elif not first.waits_in(line):
                    line.rest(None, needs_ticket=needs_ticket)

    def _note_usable_tickets(self, limiter: Limiter, free: int) -> None:
        earlier = limiter.deadlines
        limiter.deadlines = {}
        for position, ticket in enumerate(self._tickets[limiter]):
            free -= ticket.permits
            if free >= 0 or ticket.is_turn:
                delay = ticket.patience + (0 if ticket.is_turn else position * STAGGER_SECONDS)
                deadline = trio.current_time() + delay
                limiter.deadlines[ticket.path] = min(deadline, earlier.get(ticket.path, deadline))

    def _chance(self, limiter: Limiter, call: PendingCall, selection: Selection) -> Chance:
        """Wake up when one more ticket is usable, or when a usable one can be deleted."""
        view = self._views[limiter]
        ahead = selection.ahead_of(call, limiter)
        totals = accumulate([*(ticket.permits for ticket in ahead), call.permits[limiter]])
        needed = next((total for total in totals if total > selection.free[limiter]), None)
        expiry = trio.current_time() + limiter.log.seconds_until_free(view, needed) if needed else math.inf
        deadline = min((limiter.deadlines.get(ticket.path, math.inf) for ticket in ahead), default=math.inf)
        return Chance(expiry, view.version, [ticket.path for ticket in ahead], deadline)

    def _refusal(self, call: PendingCall, reserved: Mapping[Limiter, int]) -> RateLimited:
        waits = {
            limiter: limiter.log.seconds_until_free(self._views[limiter], permits + call.permits[limiter])
            for limiter, permits in reserved.items()
        }
        slowest = max(waits, key=waits.__getitem__)
        path = slowest.settings.path
        is_paused = self._views[slowest].is_paused
        why = "is paused" if is_paused else "has too few free permits"
        return RateLimited(f"{path} {why}", retry_after=waits[slowest], path=path, is_paused=is_paused)


def named_by(error: Exception, limiters: Iterable[Limiter]) -> list[Limiter]:
    """Return the limiter that has a znode with the path of `error`, in a list that may be empty."""
    path = getattr(error, "path", "")
    paths = {path, path.rpartition("/")[0]}
    return [each for each in limiters if paths & {each.settings.state_path, each.settings.waiters_path}]
