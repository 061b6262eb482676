"""Keeps the order of sequential znodes across an export and an import.

A server numbers a sequential znode with its parent's sequence counter: the number of children ever created
there. In a copy, that counter is too low if children of the original were deleted, so new names would collide
with the imported ones or sort before them.

The protocol cannot set a counter. The import therefore advances it by creating and deleting a temporary child
once for each missing number. Both happen in one transaction, so no client can read that child. This works on
Apache ZooKeeper, too.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import repeat
from typing import Final

from coord import OPEN_ACL, BadArguments, Client, CoordError, Stat
from coord.tools.command_io import Output
from coord.tools.results import Note
from coord.tools.subtrees.export_format import Znode
from coord.tools.subtrees.walk import batches, for_each
from coord.wire.paths import parent_of

GAP_MAX: Final = 1_000_000
"""The maximum amount by which an import advances a counter. Each step commits a create and a delete."""
STEP_OVERHEAD_BYTES: Final = 64

_NUMBER: Final = re.compile(r"[0-9]{10}\Z")


def number_in(path: str) -> int | None:
    """Return the ten digits at the end of the path as a number, or None if there are none."""
    match = _NUMBER.search(path[-10:])
    return int(match[0]) if match else None


def counter_of(stat: Stat) -> int:
    """Return the number of the znode's next sequential child. `cversion` counts both creates and deletes, and
    wraps at 32 bits."""
    return (stat.cversion % 2**32 + stat.num_children) // 2


async def mark_sequential(zk: Client, znodes: Sequence[Znode], root: str) -> list[Znode]:
    """Set `sequential` on the znodes below `root` whose names end in ten digits. A number that the parent's
    counter has not reached is something else, such as a timestamp."""
    paths = [znode.path for znode in znodes if znode.path != root]
    numbers = {path: n for path in paths if (n := number_in(path)) is not None}
    stats = await _stats(zk, list({parent_of(path) for path in numbers}))
    flags = {path: n < counter_of(stat) for path, n in numbers.items() if (stat := stats[parent_of(path)])}
    return [replace(node, sequential=flags[node.path]) if node.path in flags else node for node in znodes]


@dataclass
class CounterRequirement:
    """The value that an export requires of one parent's sequence counter.

    `children` counts the children, and `needed` is one more than their highest sequence number. `is_certain`
    is false if the export does not say whether the numbers are sequence numbers.
    """

    needed: int = 0
    children: int = 0
    is_certain: bool = False

    def add(self, child: Znode) -> None:
        self.children += 1
        number = number_in(child.path)
        if number is not None and child.sequential is not False:
            self.needed = max(self.needed, number + 1)
            self.is_certain |= bool(child.sequential)

    @property
    def gap(self) -> int:
        """How far the counter of a new parent is behind once its children are imported."""
        return self.needed - self.children


async def plan_counters(
    zk: Client, out: Output, counters: Mapping[str, CounterRequirement]
) -> dict[str, int]:
    """Return the value that each parent's counter must reach. Writes nothing.

    Raises `BadArguments` if a counter is too far behind. If the numbers may not be sequence numbers, that
    counter is left out with a warning instead.
    """
    stats = await _stats(zk, [path for path, counter in counters.items() if counter.gap > GAP_MAX])
    needed = {path: counter.needed for path, counter in counters.items()}
    for path, stat in stats.items():
        gap = counters[path].gap - (counter_of(stat) if stat else 0)
        if gap <= GAP_MAX:
            continue
        if counters[path].is_certain:
            raise BadArguments(
                f"the sequence counter of {path} would have to advance by {gap:,} to keep new sequential "
                f"znodes in order, but the limit is {GAP_MAX:,}; nothing was imported. Drain the queue "
                "first, or use `coord import --reset-counters` if the order does not matter",
                path=path,
                operation="import",
            )
        del needed[path]
        out(
            Note(
                f"the sequence counter of {path} was not advanced because the numbers in its children's "
                "names are too large; new sequential znodes there will sort before the imported ones"
            )
        )
    return needed


async def advance_counters(zk: Client, out: Output, needed: Mapping[str, int]) -> None:
    """Advance each parent's counter to the `needed` value, unless it is already there."""
    stats = await _stats(zk, list(needed))
    gaps = {path: max(0, needed[path] - counter_of(stat)) for path, stat in stats.items() if stat}
    if total := sum(gaps.values()):
        with out.progress("advancing sequence counters", total) as progress:
            for path, gap in gaps.items():
                await _advance(zk, path, gap, progress)


async def _advance(zk: Client, parent: str, gap: int, progress: Callable[[int], object]) -> None:
    child = f"{parent.rstrip('/')}/coord-import-{secrets.token_hex(4)}"
    size = 2 * len(child.encode()) + STEP_OVERHEAD_BYTES
    for steps in batches(repeat(child, gap), size=lambda _: size):
        transaction = zk.transaction()
        for path in steps:
            transaction.create(path, acl=OPEN_ACL)  # no client ever sees it
            transaction.delete(path)
        await transaction.commit()
        progress(len(steps))


async def _stats(zk: Client, paths: Sequence[str]) -> dict[str, Stat | None]:
    stats: dict[str, Stat | None] = {}
    for batch in batches(paths, size=len):
        for path, stat in zip(batch, await for_each(batch, zk.exists), strict=True):
            if isinstance(stat, CoordError):
                raise stat
            stats[path] = stat
    return stats
