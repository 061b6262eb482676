"""Decides when a call of a thread's function is cancelled, because the function has to stop. Sans-I/O.

A thread cannot be cancelled, so a user callback of `coord.blocking` is notified once: either it sees that it
has to stop, or one of its calls to coord is cancelled. That happens at the latest of these times:

- While its grant is still held, it may finish its piece of work. A call that was pending at the request has a
  period of its own, and all later calls share one period. A loss or a second Ctrl-C ends both.
- If only another thread has seen the request, that thread may or may not have told the function. Its calls
  therefore get `CLEANUP_SECONDS`.
- A scheduled job should finish during a shutdown. Unless its run is lost, each call gets `JOB_CALL_SECONDS`.

docs/design/stop_requests.md gives the reasons for the rules.
"""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import Final, NamedTuple

GRACE_SECONDS: Final = 3.0
"""The default length of a grace period in a thread."""

SIGNAL_SECONDS: Final = 0.5
"""How long a call outside an item's block may continue if it was pending at a signal."""

JOB_CALL_SECONDS: Final = 3.0
"""How long a scheduled job's call may block during a shutdown. This is long enough for a leader election."""

CLEANUP_SECONDS: Final = 10.0
"""How long a function may continue to make calls after only another thread has seen the request to stop."""


class Seen(Enum):
    """How a thread has learned that the function has to stop."""

    LOST = auto()
    """The function may return early, or take further items."""
    STOPPING = auto()
    """The function may return early, and gets no further items."""
    EVEN_IF_ENDING = auto()
    """The function finishes its work."""


class CutWork(NamedTuple):
    """A period whose end has cancelled a call, although the function still held its grant."""

    seconds: float
    after_signal: bool
    """Whether a signal has shortened the period."""


class GracePeriod:
    """The state of one call of a function.

    The `note_` methods are its inputs. Any thread may call `note_seen` and `note_cancellation`, which only
    set flags. The methods from `cancel_time` on decide about the pending call, and the public attributes
    describe the function as a whole.
    """

    def __init__(self, seconds: float | None, *, has_grace: bool = True, is_job: bool = False) -> None:
        self.seconds = GRACE_SECONDS if seconds is None else seconds
        """The length of the period."""
        self.has_grace = has_grace
        """Whether the period applies. It never does after a loss."""
        self.is_notified = False
        """Whether the function has seen the request in its own thread."""
        self.may_be_incomplete = False
        """Whether the function may have returned early because of the request."""
        self.may_take = False
        """Whether the function has seen that `lost` is true, and so takes further items on purpose."""
        self._call_seconds = self.seconds  # the length of the period that applies to the current call
        self._has_cut_work = False  # whether the end of the period has cancelled a call
        self._is_live_job = is_job
        self._is_requested = False
        self._is_shared = False
        self._is_seen_by_another_thread = False
        self._period_end = inf
        self._cleanup_end = inf

    def note_request(self, now: float) -> None:
        """Record that the function has to stop. A repeated request changes nothing."""
        self._is_requested = True
        self._period_end = min(self._period_end, now + self.seconds)

    def note_signal(self, now: float, *, in_item: bool) -> None:
        """Record that the function's caller was interrupted. This can precede the request that it causes.
        `in_item` says whether the function works on a queue item, in which case no call is an idle wait."""
        if not (in_item or self._is_shared) and now + SIGNAL_SECONDS < self._period_end:
            self._call_seconds = min(self.seconds, SIGNAL_SECONDS)
            self._period_end = now + self._call_seconds

    def note_call(self, now: float) -> None:
        """Record that the function has begun a call."""
        if self._is_requested and not self._is_shared:
            self._is_shared = True
            self._call_seconds = self.seconds
            self._period_end = now + self.seconds

    def note_limit(self, now: float, seconds: float) -> None:
        """Record that a function with a period of `seconds`, which waits for this one, has to stop."""
        self.seconds = min(self.seconds, seconds)
        self._call_seconds = min(self._call_seconds, seconds)
        self._period_end = min(self._period_end, now + seconds)

    def note_end_of_grace(self) -> None:
        """Record a second signal, or the loss of a grant whose function has called this one."""
        self.has_grace = False

    def note_loss(self) -> None:
        """Record the loss of the function's own grant or run."""
        self.has_grace = False
        self._is_live_job = False

    def note_seen(self, seen: Seen, *, in_own_thread: bool) -> None:
        if in_own_thread:
            self.is_notified = True
        else:
            self._is_seen_by_another_thread = True
        if in_own_thread and seen is Seen.LOST:
            self.may_take = True
        if seen is not Seen.EVEN_IF_ENDING:
            self.may_be_incomplete = True

    def note_attempt_to_cancel(self) -> None:
        """Record that the pending call is being cancelled. It may still complete."""
        self._has_cut_work = self.has_grace

    def note_cancellation(self) -> None:
        """Record that a cancelled call has notified the function. The calls of its cleanup then succeed."""
        self.is_notified = True
        self.may_be_incomplete = True

    def cancel_time(self, now: float) -> float:
        """Return when to cancel the pending call, or `inf`. Ask after each input while a call is pending."""
        if self.is_notified or not self._is_requested:
            return inf
        times = [now]
        if self.has_grace:
            times.append(self._period_end)
        if self._is_seen_by_another_thread:
            self._cleanup_end = min(self._cleanup_end, now + CLEANUP_SECONDS)  # it starts with a call
            times.append(self._cleanup_end)
        if self._is_live_job:
            times.append(now + JOB_CALL_SECONDS)
        return max(times)

    def is_over(self, now: float) -> bool:
        """Whether the time for the function's calls has run out."""
        return self.cancel_time(now) <= now

    def must_cancel_at_once(self, now: float) -> bool:
        """Whether to cancel the pending call before it can take another step. At the end of a period, the
        call first gets that step, in which it may turn out to end by itself."""
        return self.is_over(now) and not self.has_grace

    def must_cancel(self, *, ends_by_itself: bool) -> bool:
        """Whether to cancel the pending call once its time has come."""
        return not (self.has_grace and ends_by_itself)

    def cut_work(self) -> CutWork | None:
        """Return what to warn of after a cancelled call, if anything."""
        if not self._has_cut_work:
            return None
        return CutWork(self._call_seconds, after_signal=self._call_seconds < self.seconds)
