"""Finds the chroots of Kafka clusters for the web console.

Each request checks the root and its children. The search of the second level costs more, so its result is
cached. The cache's key is the client, which belongs to one set of credentials.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar
from weakref import WeakKeyDictionary

import trio

from coord import Client, CoordError, NoAuth, NoNode
from coord.console.arguments import get_str
from coord.recipes.kafka.records import BROKERS
from coord.tools.hidden_paths import paths_json
from coord.tools.subtrees.walk import for_each

CHROOTS_MAX: Final = 1000
"""How many znodes of each level are checked."""
DEEP_CLUSTERS_MAX: Final = 10
"""How many clusters of the second level are returned, because the page reads each one at every poll."""
CACHE_SECONDS: Final = 60.0

T = TypeVar("T")


@dataclass
class _Level:
    """The search of one level of the tree."""

    clusters: list[str] = field(default_factory=list)
    hidden: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    """The znodes that were not searched completely because of `CHROOTS_MAX`."""

    async def read(self, paths: Sequence[str], request: Callable[[str], Awaitable[T | None]]) -> dict[str, T]:
        """Return the replies for the readable znodes, and record the unreadable ones."""
        replies: dict[str, T] = {}
        for path, reply in zip(paths, await for_each(paths, request), strict=True):
            if reply is None or isinstance(reply, NoNode):
                continue
            if isinstance(reply, NoAuth):
                self.hidden.append(path)
            elif isinstance(reply, CoordError):
                raise reply
            else:
                replies[path] = reply
        return replies

    async def check(self, zk: Client, chroots: Sequence[str]) -> None:
        found = await self.read([chroot + BROKERS for chroot in chroots], zk.exists)
        self.clusters += [path.removesuffix(BROKERS) for path in found]


class ClusterSearch:
    """The handler that finds clusters, with its cache."""

    def __init__(self) -> None:
        self._cache = WeakKeyDictionary[Client, tuple[float, _Level]]()

    async def find(self, zk: Client, query: Mapping[str, Any]) -> dict[str, Any]:
        """Return the chroots with brokers (the root as ""), and any `hidden` and `skipped` paths. If `fresh`
        is "1", the cache is not used."""
        first = _Level()
        listed = await first.read(["/"], zk.children)
        names = sorted(listed.get("/", ()))
        if len(names) > CHROOTS_MAX:
            first.skipped.append("/")
        top_level = [f"/{name}" for name in names[:CHROOTS_MAX]]
        await first.check(zk, ["", *top_level])

        now = trio.current_time()
        expires_at, second = self._cache.get(zk, (now, _Level()))
        if now >= expires_at or get_str(query, "fresh", "") == "1":
            second = await _search_children(zk, top_level)
            self._cache[zk] = now + CACHE_SECONDS, second
        deep = sorted(second.clusters)
        return {
            "clusters": first.clusters + deep[:DEEP_CLUSTERS_MAX],
            **paths_json("hidden", first.hidden + second.hidden),
            **paths_json("skipped", first.skipped + second.skipped + deep[DEEP_CLUSTERS_MAX:]),
        }


async def _search_children(zk: Client, parents: Sequence[str]) -> _Level:
    """Search the parents with the fewest children first, so that a long queue cannot use up the limit."""
    level = _Level()
    stats = await level.read(parents, zk.exists)
    chosen = []
    total = 0
    for count, path in sorted((stat.num_children, path) for path, stat in stats.items()):
        total += count
        if total > CHROOTS_MAX:
            level.skipped.append(path)
        elif count:
            chosen.append(path)
    listed = await level.read(chosen, zk.children)
    await level.check(zk, [f"{path}/{name}" for path, names in listed.items() for name in names])
    return level
