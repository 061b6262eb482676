"""Decides among which members a `Partitioner` divides its items while members come and go. Sans-I/O.

A member *counts* these members:

- Once the list of members has been stable for `settle` seconds, it counts the current ones.
- If it starts in a group that is at work, it counts the current members at once, and those that join before
  the list is stable. In a new session, it also counts those that it counted before.
- It stops counting a member that has been absent for `settle` seconds, even if the list is not stable.
- If the list has been changing for `CHURN_SETTLES` periods, it counts the members that stayed throughout, and
  the counted ones that left at most once.

Without `sticky`, the exceptions to the first rule apply only to members that have a name, or whose session
has expired. docs/design/recipes.md ("Restarts of members") gives the reasons. Times are in seconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from math import inf
from typing import Final

CHURN_SETTLES: Final = 3
"""After this many `settle` periods, a member stops waiting for the list of members to become stable."""


class MemberTracker:
    """One member's view of its group. Members are identified by their znode names.

    `can_return` says whether a member may get its position back after a restart. Call `begin_session` with
    the first list of members in each session, `observe` with each later one, and `advance` at the `deadline`.
    """

    def __init__(self, settle: float, can_return: Callable[[str], bool]) -> None:
        self.counted: frozenset[str] = frozenset()
        """The members among which the items are divided. It is empty until the first decision."""
        self.excludes_unstable = False
        """Whether members have been excluded because the list keeps changing. A stable list resets it."""
        self._settle = settle
        self._can_return = can_return
        self._present: frozenset[str] = frozenset()
        self._stable_at = inf  # infinite while the list is stable
        self._absent_since: dict[str, float] = {}
        self._counts_newcomers = False
        self._begin_period(0.0)

    @property
    def deadline(self) -> float:
        """When `counted` may change although the list of members does not."""
        return min([self._stable_at, *(since + self._settle for since in self._absent_since.values())])

    def begin_session(self, members: Iterable[str], now: float) -> None:
        """Record the first list of a session. The members that were counted before get time to return."""
        self._present = frozenset(members)
        self._stable_at = now + self._settle
        self._absent_since = dict.fromkeys(self.counted - self._present, now)
        self._begin_period(now)
        if self.counted:
            self.resume()

    def resume(self) -> None:
        """Count the current members without waiting for a stable list."""
        self.counted |= self._present
        self._counts_newcomers = True

    def observe(self, members: Iterable[str], now: float) -> None:
        """Record a new list of members."""
        present = frozenset(members)
        left = self._present - present
        self._present = present
        if self._stable_at == inf:
            self._begin_period(now)
        self._stable_at = now + self._settle
        self._steady &= present
        self._departures.update(left)
        self._absent_since |= dict.fromkeys(filter(self._can_return, left), now)
        self._absent_since = {name: at for name, at in self._absent_since.items() if name not in present}
        if self._counts_newcomers:
            self.counted |= frozenset(filter(self._can_return, present))
        if now - self._period_began >= CHURN_SETTLES * self._settle:
            self._exclude_unstable()
            self._begin_period(now)

    def advance(self, now: float) -> None:
        """Make the decisions that are due."""
        overdue = {name for name, since in self._absent_since.items() if since + self._settle <= now}
        for name in overdue:
            del self._absent_since[name]
        self.counted -= overdue
        if self._stable_at <= now:
            self.counted = self._present
            self.excludes_unstable = False
            self._counts_newcomers = False
            self._stable_at = inf

    def _begin_period(self, now: float) -> None:
        """Begin a period of changes, which lasts until the list is stable or for `CHURN_SETTLES`."""
        self._period_began = now
        self._steady = self._present
        self._departures = Counter[str]()

    def _exclude_unstable(self) -> None:
        """Count the members that have stayed, and those that have restarted only once."""
        restarted = {name for name in self.counted if self._can_return(name) and self._departures[name] <= 1}
        self.counted = self._steady | restarted
        self._counts_newcomers = False
        if not self.counted.issuperset([*self._present, *self._departures]):
            self.excludes_unstable = True
