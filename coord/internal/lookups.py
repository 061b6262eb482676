"""Runs the name lookups of clients and members in the background, and remembers their results.

Each name has at most one background lookup in flight. A lookup occupies a thread until the system's resolver
returns, so a name service that hangs would otherwise use up all threads. A lookup continues after its caller
has stopped waiting, so that a late result serves the next attempt.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import Generic, TypeVar

import trio

NameT = TypeVar("NameT")
AddressT = TypeVar("AddressT")


@dataclass
class Lookup(Generic[AddressT]):
    slow_at: float
    """From this time on, a caller that has an alternative no longer waits."""
    done: trio.Event = field(default_factory=trio.Event)
    addresses: list[AddressT] = field(default_factory=list)
    error: Exception | None = None


class Lookups(Generic[NameT, AddressT]):
    """`query` asks the name service, with a thread limiter of its choice, and fails with one of `errors`.
    `on_done` is called when a background lookup has ended."""

    def __init__(
        self,
        query: Callable[[NameT], Awaitable[list[AddressT]]],
        errors: tuple[type[Exception], ...],
        on_done: Callable[[NameT, Lookup[AddressT]], None] | None = None,
    ) -> None:
        self.latest: dict[NameT, Lookup[AddressT]] = {}
        """The latest background lookup of each name, whether or not it has ended."""
        self._results: dict[NameT, list[AddressT]] = {}
        self._query = query
        self._errors = errors
        self._on_done = on_done

    def last_result(self, name: NameT) -> list[AddressT]:
        """Return the addresses from the latest successful lookup, or an empty list."""
        return self._results.get(name, [])

    async def resolve(self, name: NameT) -> list[AddressT]:
        """Look up the name in the caller's task, and remember the result. Raises one of the `errors`."""
        addresses = await self._query(name)
        self._results[name] = addresses.copy()
        return addresses

    def start(
        self, name: NameT, slow_seconds: float, nursery: trio.Nursery | None = None
    ) -> Lookup[AddressT]:
        """Return the name's lookup in flight, or else start one, in `nursery` or as a system task."""
        lookup = self.latest.get(name)
        if lookup is not None and not lookup.done.is_set():
            return lookup
        lookup = Lookup(trio.current_time() + slow_seconds)
        self.latest[name] = lookup
        if nursery is None:
            trio.lowlevel.spawn_system_task(self._run, name, lookup, context=copy_context())
        else:
            nursery.start_soon(self._run, name, lookup)
        return lookup

    def retain(self, names: Container[NameT]) -> None:
        """Forget the lookups and the results of all other names."""
        self.latest = {name: lookup for name, lookup in self.latest.items() if name in names}
        self._results = {name: result for name, result in self._results.items() if name in names}

    async def _run(self, name: NameT, lookup: Lookup[AddressT]) -> None:
        try:
            lookup.addresses = await self.resolve(name)
        except self._errors as error:
            lookup.error = error
        finally:
            lookup.done.set()
        if self._on_done is not None:
            self._on_done(name, lookup)
