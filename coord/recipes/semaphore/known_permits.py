"""Remembers for each client which children of a semaphore are ephemeral, and therefore permits.

`with_semaphore` creates an object for each call, so a record in that object would not save any request.
"""

from __future__ import annotations

from typing import Final
from weakref import WeakKeyDictionary

from coord import Client
from coord.client.compound_operations import filter_persistent
from coord.recipes.semaphore.layout import is_named_like_permit

PATHS_MAX: Final = 100
"""For how many semaphores a client remembers the permits. It forgets the least recently used one first."""

_known_permits: Final = WeakKeyDictionary[Client, dict[str, frozenset[str]]]()


async def count_permits(zk: Client, parent: str, names: list[str]) -> int:
    """Return how many of the `names` below `parent` are not persistent. Only new names are checked."""
    by_parent = _known_permits.setdefault(zk, {})
    known = by_parent.get(parent, frozenset())
    new = [name for name in names if name not in known]
    persistent = await filter_persistent(zk, parent, new)
    # Only a permit's name is never reused. Another name may return as that of a persistent znode.
    found = [name for name in new if name not in persistent and is_named_like_permit(name)]
    by_parent.pop(parent, None)
    by_parent[parent] = known.intersection(names).union(found)
    if len(by_parent) > PATHS_MAX:
        del by_parent[next(iter(by_parent))]
    return len(names) - len(persistent)
