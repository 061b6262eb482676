"""The rule of the test: between two censuses, no count may grow unless a reason is recorded for it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

RATE_MIN: Final = 0.45
"""A count grows if it gains this much per cycle. Bounded caches and pending timers fluctuate by less."""


@dataclass(frozen=True)
class KnownGrowth:
    """An exception to the rule: each count in `names` may gain up to `per_cycle`."""

    reason: str
    names: Collection[str]
    per_cycle: float


ALWAYS_KNOWN: Final = (
    KnownGrowth(
        "A test server without a data directory keeps its whole log, so that it can be restarted.",
        names=("MemoryLog._records", "MemoryLog._rolled"),
        per_cycle=inf,
    ),
    KnownGrowth(
        "The records of that log are tuples, and Python stops tracking a tuple at an unpredictable time.",
        names=("objects of tuple",),
        per_cycle=inf,
    ),
    KnownGrowth(
        "A histogram of durations has a limited number of buckets, but real time decides when each appears.",
        names=("Distribution.counts",),
        per_cycle=inf,
    ),
)

_ZNODE_COUNTS: Final = (
    *("Tree.nodes", "Paginator._nodes", "ChildIndexes._nodes"),  # three references to one dictionary
    *("Node.children", "objects of Node", "objects of dict", "objects of set"),
)


def remaining_znodes(reason: str, per_cycle: int) -> KnownGrowth:
    """Return the exception for a scenario whose cycle leaves up to `per_cycle` znodes."""
    return KnownGrowth(reason, _ZNODE_COUNTS, per_cycle)


def growth_rates(before: Counter[str], after: Counter[str], cycles: int) -> dict[str, float]:
    """Return the gain per cycle of each count that grows."""
    rates = {name: (after[name] - before[name]) / cycles for name in after}
    return {name: rate for name, rate in rates.items() if rate >= RATE_MIN}


def violations(rates: dict[str, float], known: Sequence[KnownGrowth]) -> list[str]:
    """Describe each count that grows without a reason, and each exception in `known` that is obsolete."""
    found = []
    for name, rate in sorted(rates.items()):
        allowed = sum(growth.per_cycle for growth in (*ALWAYS_KNOWN, *known) if name in growth.names)
        if rate >= allowed + RATE_MIN:
            found.append(f"{name}: expected a growth of at most {allowed:g} per cycle, got {rate:.1f}")
    obsolete = [growth for growth in known if rates.keys().isdisjoint(growth.names)]
    return found + [f"nothing grows for this reason, so remove it: {growth.reason}" for growth in obsolete]
