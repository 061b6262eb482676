"""Lists the znodes that a long write of the web console applies to, with the state of each."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from coord import Client, CoordError, NoAuth, NoNode, Stat
from coord.tools.subtrees.exporter import kind_of
from coord.tools.subtrees.walk import Walk, for_each

PATHS_SHOWN: Final = 8


class ZnodeState(NamedTuple):
    """The part of a Stat that shows whether a znode was recreated, or has new data or a new ACL."""

    czxid: int
    version: int
    aversion: int
    size: int
    is_ephemeral: bool


Listing = Mapping[str, ZnodeState]
"""The states of znodes by path, with parents before their children."""


def state_of(stat: Stat) -> ZnodeState:
    return ZnodeState(stat.czxid, stat.version, stat.aversion, stat.data_length, kind_of(stat).ephemeral)


async def newest_zxid(zk: Client) -> int:
    """Return a zxid that separates the existing znodes from those that are created later."""
    with suppress(NoAuth):
        await zk.exists("/")  # every reply has the server's newest zxid
    return zk.session.last_zxid


async def read_stats(zk: Client, paths: Sequence[str]) -> dict[str, Stat]:
    """Return the Stat of each of the znodes that exists."""
    stats: dict[str, Stat] = {}
    for path, stat in zip(paths, await for_each(paths, zk.exists), strict=True):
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
    limit: float = math.inf,
) -> Listing:
    """List those of the `roots` that exist, and their descendants. The listing ends early once it has more
    than `limit` znodes."""
    stats = await read_stats(zk, roots)
    listing = {path: state_of(stat) for path, stat in stats.items()}
    parents = [path for path, stat in stats.items() if stat.num_children]
    for parent in parents:
        walk = Walk(zk, parent, operation)
        with suppress(NoNode):  # another client has deleted the parent
            while len(listing) <= limit and (paths := await walk.next()):
                for path, stat in (await read_stats(zk, paths)).items():
                    listing[path] = state_of(stat)
                advance(len(paths))
    return listing


def ephemerals_in(listing: Listing) -> list[str]:
    return [path for path, state in listing.items() if state.is_ephemeral]


def created_after(listing: Listing, zxid: int) -> list[str]:
    return [path for path, state in listing.items() if state.czxid > zxid]


def paths_json(paths: Iterable[str]) -> dict[str, Any]:
    """Return the first paths and the number of all, for a dialog."""
    all_paths = list(paths)
    return {"paths": all_paths[:PATHS_SHOWN], "total": len(all_paths)}
