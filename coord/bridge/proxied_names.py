"""Names the trio classes that get a proxy class in `coord.blocking` and `coord.aio`.

Instances of these classes live in the background trio thread, and programs use them through proxies. Other
objects are passed between the threads unchanged, unless they are trio context managers or async iterators.

The recipes are listed by name and module, so that the bridge can recognize them without importing them.
"""

from __future__ import annotations

from typing import Final

from coord import Client, Events, Guard, Janitor, LazyClient, LiveSession, States, Transaction, Watch
from coord.internal.guest.async_values import AsyncBool, AsyncValue
from coord.recipes import lazy_names

# fmt: off
_RECIPE_NAMES: Final = (
    "Lock", "MultiLock", "ReadWriteLock", "Semaphore", "Election", "Once", "Timetable",
    "Barrier", "DoubleBarrier", "Queue", "Counter", "Party", "Discovery", "ServiceProvider", "Cache",
    "Partitioner", "Lease", "MultiLease", "RateLimiter", "BrokerRegistry", "Topics", "Controller",
    "EphemeralNode", "ContenderQueue", "CyclicBarrier", "MultiRateLimiter",
)
# fmt: on

RECIPE_MODULES: Final = {name: lazy_names.MODULES[name] for name in _RECIPE_NAMES}
"""The recipes, which users construct themselves."""

RECIPE_OBJECT_MODULES: Final = {
    "Grant": "coord.recipes.base.grant",
    "Reservation": "coord.recipes.rate_limiter",
    "BarrierMember": "coord.recipes.cyclic_barrier.member",
    "Term": "coord.recipes.kafka.controller_term",
    "PartitionGrant": "coord.recipes.kafka.partition_grant",
    "FollowerTracker": "coord.recipes.kafka.follower_tracker",
    "TopicRouter": "coord.recipes.kafka.router",
    "Item": "coord.recipes.queues.item",
    "Membership": "coord.recipes.party.party",
    "Registration": "coord.recipes.kafka.brokers",
    "CachedTree": "coord.recipes.caches.cache",
    "CacheEvents": "coord.recipes.caches.cache",
    "LiveConfig": "coord.recipes.config",
    "PartyChanges": "coord.recipes.party.party",
    "ServiceMember": "coord.recipes.party.discovery",
    "ServiceChanges": "coord.recipes.party.discovery",
    "ReadLock": "coord.recipes.read_write_lock",
    "WriteLock": "coord.recipes.read_write_lock",
    "CollectedWrites": "coord.recipes.base.fence",
    "FencedTransaction": "coord.recipes.base.fence",
    "Consumption": "coord.recipes.queues.item",
    "Run": "coord.recipes.timetables.run",
    "RunTransaction": "coord.recipes.timetables.run",
}
"""The stateful objects that recipes return."""

# fmt: off
CLIENT_CLASSES: Final[tuple[type, ...]] = (
    Client, LiveSession, Guard, Janitor, Watch, States, Events, Transaction,
    LazyClient, AsyncValue, AsyncBool,
)
# fmt: on

_MODULES: Final = (
    {cls.__name__: cls.__module__ for cls in CLIENT_CLASSES} | RECIPE_MODULES | RECIPE_OBJECT_MODULES
)


class _ProxiedClasses:
    def __contains__(self, cls: object) -> bool:
        return isinstance(cls, type) and _MODULES.get(cls.__name__) == cls.__module__


PROXIED: Final = _ProxiedClasses()
"""Contains all the classes above, but not their subclasses."""
