"""Names the trio classes that get a proxy class in `coord.blocking` and `coord.aio`.

Instances of these classes live in the background trio thread, and programs use them through proxies. Other
objects are passed between the threads unchanged, unless they are trio context managers or async iterators.

The recipes are listed by name and module, so that the bridge can recognize them without importing them.
"""

from __future__ import annotations

from typing import Final

from trio_util import AsyncBool, AsyncValue

from coord import Client, Events, Guard, Janitor, LazyClient, LiveSession, States, Transaction, Watch

RECIPE_MODULES: Final = {
    "Lock": "coord.recipes.lock",
    "MultiLock": "coord.recipes.lock",
    "ReadWriteLock": "coord.recipes.read_write_lock",
    "Semaphore": "coord.recipes.semaphore.semaphore",
    "Election": "coord.recipes.election",
    "Once": "coord.recipes.once.once",
    "Timetable": "coord.recipes.timetables.timetable",
    "Barrier": "coord.recipes.barrier",
    "DoubleBarrier": "coord.recipes.double_barrier",
    "Queue": "coord.recipes.queues.queue",
    "Counter": "coord.recipes.counter",
    "Party": "coord.recipes.party.party",
    "Discovery": "coord.recipes.party.discovery",
    "ServiceProvider": "coord.recipes.party.provider",
    "Cache": "coord.recipes.caches.cache",
    "Partitioner": "coord.recipes.partitioner",
    "Lease": "coord.recipes.lease",
    "MultiLease": "coord.recipes.lease",
    "RateLimiter": "coord.recipes.rate_limiter",
    "BrokerRegistry": "coord.recipes.kafka.brokers",
    "Topics": "coord.recipes.kafka.topics",
    "Controller": "coord.recipes.kafka.controller",
    "EphemeralNode": "coord.recipes.primitives",
    "ContenderQueue": "coord.recipes.primitives",
}
"""The recipes, which users construct themselves."""

RECIPE_OBJECT_MODULES: Final = {
    "Grant": "coord.recipes.base.grant",
    "Term": "coord.recipes.kafka.controller_term",
    "PartitionGrant": "coord.recipes.kafka.partition_grant",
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

CLIENT_CLASSES: Final[tuple[type, ...]] = (
    *(Client, LiveSession, Guard, Janitor, Watch, States, Events, Transaction),
    *(LazyClient, AsyncValue, AsyncBool),
)

_MODULES: Final = (
    {cls.__name__: cls.__module__ for cls in CLIENT_CLASSES} | RECIPE_MODULES | RECIPE_OBJECT_MODULES
)


class _ProxiedClasses:
    def __contains__(self, cls: object) -> bool:
        return isinstance(cls, type) and _MODULES.get(cls.__name__) == cls.__module__


PROXIED: Final = _ProxiedClasses()
"""Contains all the classes above, but not their subclasses."""


def is_instance(value: object, *names: str) -> bool:
    """Like `isinstance`, for the proxied classes with these names."""
    return any(cls.__name__ in names and cls in PROXIED for cls in type(value).__mro__)
