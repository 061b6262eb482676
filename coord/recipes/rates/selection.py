"""Decides which calls get permits from a batch, and where the others wait. It changes no state."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping

from coord.recipes.rates.calls import Call, Limiter, Purpose
from coord.recipes.rates.tickets import TicketQueue


class Selection:
    """Considers the queues whose turn it is, then the new waiting calls among `due`, and then the attempts.

    `free` has the free permits of each limiter, and `reserved` those that other clients' waiters want. The
    limiters in `busy` have waiters, and it is not our turn. Only calls for which `is_eligible` is true count.
    """

    def __init__(
        self,
        due: Iterable[Call],
        is_eligible: Callable[[Call], bool],
        free: Mapping[Limiter, int],
        reserved: Mapping[Limiter, int],
        busy: Collection[Limiter],
    ) -> None:
        self._is_eligible = is_eligible
        self._reserved = reserved
        self._busy = busy
        self._queued = {limiter: limiter.queue.permits if limiter.queue else 0 for limiter in free}
        self.free = dict(free)
        """The permits that stay free."""
        self.taken = Counter[Limiter]()
        self.granted: dict[Call, None] = {}
        self.blocked: dict[Call, Limiter] = {}
        """The waiting calls that get no permits, each with the first limiter that blocks it."""
        self.refused: dict[Call, dict[Limiter, int]] = {}
        """The attempts that get no permits, each with the permits that would have to be free."""
        self.short: set[Limiter] = set()
        """The limiters at which more free permits would have served a call."""
        self.next_calls: dict[Limiter, Call | None] = {}
        """For each limiter whose turn it is, the first call that stays in its queue."""

        for limiter in reversed(list(free)):  # a call that keeps several places waits at the last one
            if limiter.queue and limiter.turn:
                self.next_calls[limiter] = self._serve_queue(limiter, limiter.queue)
        new_calls = [call for call in due if is_eligible(call) and not call.queues]
        for call in new_calls:
            if call.purpose is Purpose.WAIT:
                self._grant_or_block(call)
        for call in new_calls:
            if call.purpose is Purpose.ATTEMPT:
                self._grant_or_refuse(call)

    def _serve_queue(self, limiter: Limiter, queue: TicketQueue[Call]) -> Call | None:
        """Decide about the calls in order, and return the first one that stays."""
        for call in queue:
            if not self._is_eligible(call):
                return call
            if call.purpose is Purpose.WAIT:  # the batch stores the others in any case
                if call.waits_in(queue):
                    self._grant_or_block(call)
                if self._stays(call, limiter):
                    return call
        return None

    def _stays(self, call: Call, limiter: Limiter) -> bool:
        return call not in self.granted and not call.lists_before(self.blocked.get(call, limiter), limiter)

    def _grant_or_block(self, call: Call) -> None:
        for limiter, permits in call.permits.items():
            has_given_way = limiter in call.given_way
            if limiter in self._busy and not has_given_way:
                self._block(call, limiter)
                return
            ahead = 0 if has_given_way or limiter in call.queues else self._queued[limiter]
            if ahead + permits > self.free[limiter]:
                self.short.add(limiter)
                self._block(call, limiter)
                return
        self._grant(call)

    def _block(self, call: Call, blocker: Limiter) -> None:
        self.blocked[call] = blocker
        if blocker not in call.queues:
            self._queued[blocker] += call.permits[blocker]
        for limiter in call.queues:
            if not self._stays(call, limiter):
                self._queued[limiter] -= call.permits[limiter]

    def _grant_or_refuse(self, call: Call) -> None:
        lacking = {}
        for limiter, permits in call.permits.items():
            ahead = self._queued[limiter] + self._reserved.get(limiter, 0)
            if ahead + permits > self.free[limiter]:
                lacking[limiter] = ahead + permits
                if ahead < limiter.settings.limit:
                    self.short.add(limiter)
        if lacking:
            self.refused[call] = lacking
        else:
            self._grant(call)

    def _grant(self, call: Call) -> None:
        self.granted[call] = None
        for limiter, permits in call.permits.items():
            self.free[limiter] -= permits
            self.taken[limiter] += permits
            if limiter in call.queues:
                self._queued[limiter] -= permits
