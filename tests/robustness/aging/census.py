"""Counts what this process holds, under names that lead to the cause of a leak.

- ``Class.attribute`` or ``module.variable`` is the number of items in that container, including those of
  nested containers, summed over all instances of the class.
- ``objects of Class`` is the number of instances that the garbage collector tracks.
- ``threads`` and ``descriptors`` are the numbers of running threads and open file descriptors.
"""

from __future__ import annotations

import gc
import os
import threading
from abc import ABCMeta
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, lru_cache
from types import MemberDescriptorType, ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet, WeakValueDictionary

from trio._core._run import Deadlines

INSPECTED_PACKAGES: Final = {"coord", "trio", "asyncio"}
"""The census reads the attributes of these packages' modules, classes and instances."""

_MAPPINGS: Final = {dict, WeakKeyDictionary, WeakValueDictionary}
_CONTAINERS: Final = {*_MAPPINGS, list, set, frozenset, deque, bytearray, WeakSet}
_NESTING_MAX: Final = 3
_CACHED_FUNCTION: Final = type(lru_cache(len))


class Census:
    """Creating a census freezes all existing objects, so that `take` need not visit all imported code."""

    def __init__(self) -> None:
        gc.collect()
        objects = gc.get_objects()
        self._frozen_owners = [each for each in objects if _package_of(each) in INSPECTED_PACKAGES]
        self._frozen_caches = [each for each in objects if _has_cache(each)]
        gc.freeze()

    def take(self, *, only_coord: bool = False) -> Counter[str]:
        """Return the counts. `only_coord` omits the containers and objects of Python and other packages."""
        gc.collect()
        self._clear_caches()
        counts = self._count_items({"coord"} if only_coord else INSPECTED_PACKAGES)
        # Reading an object's attributes can create its `__dict__`, so the objects are counted afterwards.
        gc.collect()
        kinds = Counter(map(type, gc.get_objects()))
        for kind, count in kinds.items():
            if not only_coord or _package_of_class(kind) == "coord":
                counts[f"objects of {kind.__qualname__}"] += count
        counts["threads"] = threading.active_count()
        counts["descriptors"] = len(os.listdir("/dev/fd"))
        return counts

    def _clear_caches(self) -> None:
        """Empty the bounded caches of Python and trio, because the test cannot lower their limits."""
        for each in [*self._frozen_caches, *filter(_has_cache, gc.get_objects())]:
            if type(each) is Deadlines:
                each._prune()  # trio keeps up to a thousand obsolete deadlines
            elif issubclass(type(each), ABCMeta):
                each._abc_caches_clear()  # the results of `isinstance`, by class
            elif each.cache_parameters()["maxsize"]:
                each.cache_clear()

    def _count_items(self, packages: set[str]) -> Counter[str]:
        counts: Counter[str] = Counter()
        owners = [each for each in self._frozen_owners + gc.get_objects() if _package_of(each) in packages]
        for owner in owners:
            for attribute, value in _attributes_of(owner):
                if _is_container(type(value)) and not attribute.startswith("__"):
                    counts[f"{_name_of(owner)}.{attribute}"] += _size_of(value, _NESTING_MAX)
        return counts


# These functions avoid `isinstance`, because it runs the code of proxies.


def _has_cache(value: Any) -> bool:
    return issubclass(type(value), (Deadlines, ABCMeta, _CACHED_FUNCTION))


def _package_of(owner: Any) -> str:
    if type(owner) is ModuleType:
        return owner.__name__.partition(".")[0]
    return _package_of_class(owner if issubclass(type(owner), type) else type(owner))


@cache
def _package_of_class(kind: type) -> str:
    return str(vars(kind).get("__module__")).partition(".")[0]


@cache
def _is_container(kind: type) -> bool:
    return not _CONTAINERS.isdisjoint(kind.__mro__)


def _name_of(owner: Any) -> str:
    has_own_name = issubclass(type(owner), ModuleType | type)
    return owner.__name__ if has_own_name else type(owner).__name__


def _attributes_of(owner: Any) -> Iterator[tuple[str, Any]]:
    yield from list(getattr(owner, "__dict__", {}).items())
    for name, slot in _slots_of(type(owner)):
        with suppress(AttributeError):  # the slot has no value
            yield name, slot.__get__(owner)


@cache
def _slots_of(kind: type) -> list[tuple[str, MemberDescriptorType]]:
    members = (member for base in kind.__mro__ for member in vars(base).items())
    return [(name, slot) for name, slot in members if type(slot) is MemberDescriptorType]


def _size_of(container: Any, depth: int) -> int:
    if depth == 0 or type(container) is bytearray:
        return len(container)
    is_mapping = not _MAPPINGS.isdisjoint(type(container).__mro__)
    items = list(container.values() if is_mapping else container)
    return len(items) + sum(_size_of(item, depth - 1) for item in items if _is_container(type(item)))
