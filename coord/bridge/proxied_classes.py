"""Lists the trio classes that get a proxy class in `coord.blocking` and `coord.aio`.

Instances of these classes live in the background trio thread, and programs use them through proxies. Other
objects are passed between the threads unchanged, unless they are trio context managers or async iterators.
"""

from __future__ import annotations

from typing import Any, Final, Self

import trio
from trio_util import AsyncBool, AsyncValue

import coord
from coord import Client, Events, Guard, Janitor, LiveSession, States, Transaction, Watch, recipes
from coord.bridge.calls import TooSlowError
from coord.bridge.portal import default_portal
from coord.bridge.proxy import Proxy, ProxyFactory
from coord.errors import ForkedClient
from coord.recipes.base.fence import CollectedWrites, FencedTransaction
from coord.recipes.party.party import Membership
from coord.recipes.queues.item import Consumption
from coord.recipes.read_write_lock import ReadLock, WriteLock
from coord.recipes.timetables.run import RunTransaction

RECIPES: Final[tuple[type, ...]] = (
    *(recipes.Lock, recipes.MultiLock, recipes.ReadWriteLock, recipes.Semaphore, recipes.Election),
    *(recipes.Once, recipes.Timetable),
    *(recipes.Barrier, recipes.DoubleBarrier, recipes.Queue, recipes.Counter),
    *(recipes.Party, recipes.Discovery, recipes.ServiceProvider, recipes.Cache, recipes.Partitioner),
    *(recipes.Lease, recipes.MultiLease, recipes.RateLimiter),
    *(recipes.BrokerRegistry, recipes.Topics, recipes.Controller),
    *(recipes.EphemeralNode, recipes.ContenderQueue),
)
"""The recipes, which users construct themselves."""

RECIPE_OBJECTS: Final[tuple[type, ...]] = (
    *(recipes.Grant, recipes.Term, recipes.PartitionGrant, recipes.Item, Membership, recipes.Registration),
    *(recipes.CachedTree, recipes.CacheEvents, recipes.LiveConfig, recipes.PartyChanges),
    *(recipes.ServiceMember, recipes.ServiceChanges),
    *(ReadLock, WriteLock, CollectedWrites, FencedTransaction, Consumption, recipes.Run, RunTransaction),
)
"""The stateful objects that recipes return."""

CLIENT_CLASSES: Final[tuple[type, ...]] = (
    *(Client, LiveSession, Guard, Janitor, Watch, States, Events, Transaction),
    *(coord.LazyClient, AsyncValue, AsyncBool),
)

PROXIED_CLASSES: Final = (*CLIENT_CLASSES, *RECIPES, *RECIPE_OBJECTS)

PUBLIC_NAMES: Final = {
    **{name: getattr(coord, name) for name in coord.__all__},
    **{name: getattr(recipes, name) for name in recipes.__all__},
}


def public_names(factory: ProxyFactory) -> dict[str, Any]:
    """Return the contents of `coord.blocking` or `coord.aio`: the public names of `coord` and `recipes`, with
    proxies in place of the proxied classes, and the trio errors that they can raise."""
    names: dict[str, Any] = {
        name: factory[value] if value in PROXIED_CLASSES else value for name, value in PUBLIC_NAMES.items()
    }
    errors = (trio.ClosedResourceError, trio.EndOfChannel, TooSlowError, trio.WouldBlock)
    names |= {error.__name__: error for error in errors}
    for function in (coord.connect, recipes.watch_config):
        names[function.__name__] = factory.wrap_function(function, default_portal)
    return names | {"wrap_recipe": factory.wrap_recipe}


class WatchMixin(Proxy):
    """Lets a one-shot watch be entered and exited without waiting for the trio thread.

    Programs create a watch for each change that they wait for, so this must be cheap. Unlike a lock, a watch
    holds nothing that could be lost, so its block needs no trio task.
    """

    __slots__ = ()

    def __enter__(self) -> Self:
        if self._portal.is_forked:
            raise ForkedClient
        return self

    def __exit__(self, *_: object) -> None:
        if not self._portal.is_forked:  # in a forked child, the watch belongs to the parent
            self.close()

    def close(self) -> None:
        """Stop watching."""
        self._real._close_from_thread(self._portal.post)
