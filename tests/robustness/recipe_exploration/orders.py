"""Goes through the orders in which things can happen, by playing them again and again from the start.

Whoever plays asks `Way.choose` at each step which of the events comes next. Usually it is the first one.
Anything else is a *change* (somebody else comes first) or a *trouble*, and `orders` tries all ways with
up to so many of each, those with the fewest first.

Synopsis::

    for way in orders(changes=2, troubles=1):
        play(way)  # asks ``way.choose(["a writes", "b reads"], [["reply lost"], []])``, and gets ``(1, "")``
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple


class Choice(NamedTuple):
    """What is unusual about a step."""

    waits: int = 0
    """so many of those whose turn it is have to wait"""
    trouble: str = ""


USUAL = Choice()


class Way:
    """One order of events: what is usual, but for the given steps."""

    def __init__(self, given: Mapping[int, Choice] | None = None) -> None:
        self.given = dict(given or {})
        self.others: list[list[Choice]] = []
        """for each step, what else could have come"""
        self.told: list[str] = []

    def choose(self, events: Sequence[str], troubles: Sequence[Sequence[str]]) -> tuple[int, str]:
        """Which of the events comes next, and with which of the troubles that each can have."""
        here = [Choice(waits, one) for waits, some in enumerate(troubles) for one in ("", *some)]
        step = len(self.others)
        chosen = self.given.get(step, USUAL)
        assert chosen in here, f"the same way led somewhere else after {self.told}"
        self.others.append(here[1:])
        if chosen != USUAL:
            self.told.append(f"step {step}: {events[chosen.waits]}{chosen.trouble and f', {chosen.trouble}'}")
        return chosen


def orders(changes: int, troubles: int) -> Iterator[Way]:
    """All ways with up to so many changes and troubles. Each must have been played before the next one."""
    ways = deque([Way()])
    while ways:
        way = ways.popleft()
        yield way
        changes_left = changes - sum(one.waits for one in way.given.values())
        troubles_left = troubles - sum(one.trouble != "" for one in way.given.values())
        for step in range(max(way.given, default=-1) + 1, len(way.others)):
            for other in way.others[step]:
                if other.waits <= changes_left and (other.trouble != "") <= troubles_left:
                    ways.append(Way({**way.given, step: other}))
