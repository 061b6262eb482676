"""Lists the znodes that a long write of the web console applies to, with the state of each."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from coord import Client, CoordError, GetChildren, NoAuth, Stat
from coord.client.compound_operations import (
    LISTS_PER_REQUEST,
    NAMES_PER_REQUEST,
    READS_IN_FLIGHT,
    read_many,
    stat_many,
)
from coord.client.protocol.requests import check_listed_paths
from coord.tools.subtrees.exporter import kind_of
from coord.tools.subtrees.walk import batches, for_each, without_missing
from coord.wire.paths import join

PATHS_SHOWN: Final = 8
STATS_PER_STEP: Final = 4000


class ZnodeState(NamedTuple):
    """The part of a Stat that shows whether a znode was recreated, or has new data or a new ACL."""

    czxid: int
    version: int
    aversion: int
    session: int
    """The owner of an ephemeral znode, and otherwise 0."""
    has_data: bool


Listing = Mapping[str, ZnodeState]
"""The states of znodes by path, with parents before their children."""


def state_of(stat: Stat) -> ZnodeState:
    session = stat.ephemeral_owner if kind_of(stat).ephemeral else 0
    return ZnodeState(stat.czxid, stat.version, stat.aversion, session, stat.data_length > 0)


async def newest_zxid(zk: Client) -> int:
    """Return a zxid that separates the existing znodes from those that are created later."""
    with suppress(NoAuth):
        await zk.exists("/")  # every reply has the server's newest zxid
    return zk.session.last_zxid


async def read_stats(zk: Client, paths: Sequence[str]) -> dict[str, Stat]:
    """Return the Stat of each of the znodes that exists."""
    stats: dict[str, Stat] = {}
    groups = list(batches(paths, size=len, count=READS_IN_FLIGHT))  # `stat_many` sends this many at once
    for group, results in zip(groups, await for_each(groups, partial(stat_many, zk)), strict=True):
        if isinstance(results, CoordError):
            raise results
        for path, stat in zip(group, results, strict=True):
            if isinstance(stat, CoordError):
                raise stat
            if stat is not None:
                stats[path] = stat
    return stats


async def list_subtrees(
    zk: Client,
    roots: Sequence[str],
    operation: str,
    advance: Callable[[int], object] = lambda count: None,
    *,
    limit: int = sys.maxsize,
) -> Listing:
    """List those of the `roots` that exist, and their descendants. The listing ends early once it has
    `limit` znodes."""
    listing: dict[str, ZnodeState] = {}
    pending = deque(roots)
    while pending:
        paths = [pending.popleft() for _ in range(min(len(pending), STATS_PER_STEP, limit))]
        stats = await read_stats(zk, paths)
        listing.update((path, state_of(stat)) for path, stat in stats.items())
        advance(len(stats))
        if len(listing) >= limit:
            break
        pending.extend(await _list_children(zk, stats, operation))
    return listing


async def _list_children(zk: Client, stats: Mapping[str, Stat], operation: str) -> list[str]:
    """Return the paths of the children of these znodes."""
    counts = {path: stat.num_children for path, stat in stats.items() if stat.num_children}
    children: list[str] = []
    for parents in batches(
        counts, size=counts.__getitem__, count=STATS_PER_STEP, max_bytes=NAMES_PER_REQUEST
    ):
        results = await read_many(zk, [GetChildren(path) for path in parents], batch=LISTS_PER_REQUEST)
        for parent, names in without_missing(parents, results, operation).items():
            assert isinstance(names, list)
            children += (join(parent, name) for name in sorted(names))
    check_listed_paths(zk.chroot, children, operation)
    return children


def ephemerals_in(listing: Listing) -> list[str]:
    return [path for path, state in listing.items() if state.session]


def created_after(listing: Listing, zxid: int) -> list[str]:
    return [path for path, state in listing.items() if state.czxid > zxid]


def paths_json(paths: Iterable[str]) -> dict[str, Any]:
    """Return the first paths and the number of all, for a dialog."""
    all_paths = list(paths)
    return {"paths": all_paths[:PATHS_SHOWN], "total": len(all_paths)}
