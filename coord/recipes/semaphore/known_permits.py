"""Remembers for each client which children of a semaphore are ephemeral, and therefore permits.

`with_semaphore` creates an object for each call, so the record in that object saves it no request.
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


async def find_permits(zk: Client, parent: str, names: list[str], known: frozenset[str]) -> frozenset[str]:
    """Return the `names` below `parent` that are not persistent. A name is not checked if the caller has
    `known` it to be a permit, or if the client has."""
    by_parent = _known_permits.setdefault(zk, {})
    known |= by_parent.get(parent, frozenset())
    new = [name for name in names if name not in known]
    permits = frozenset(names) - await filter_persistent(zk, parent, new)
    by_parent.pop(parent, None)
    # Only a permit's name is never reused. Another name may return as that of a persistent znode.
    by_parent[parent] = frozenset(filter(is_named_like_permit, permits))
    if len(by_parent) > PATHS_MAX:
        del by_parent[next(iter(by_parent))]
    return permits
