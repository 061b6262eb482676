"""Reads the iterables that a program passes to a proxy, before the call leaves the caller's thread.

A lazy iterable runs the program's code. In the trio thread, a slow one would delay the heartbeats of all
clients, and a database query would run on another connection, outside the caller's transaction.
"""

from __future__ import annotations

import inspect
import itertools
import os
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence, Sized
from types import GeneratorType
from typing import Any, Final

NESTED_PARAMETERS: Final = frozenset(("assignment", "targets"))
"""The parameters of coord's own functions that take a mapping whose values are iterables."""

ITERABLE_PARAMETERS: Final = NESTED_PARAMETERS | {
    *("acl", "add", "at", "auth", "broker_epochs", "caught_up", "hosts", "items", "leaving", "live"),
    *("partitions", "proofs", "reads", "remove", "sasl"),
}
"""The parameters of coord's own functions that take an iterable. Other arguments, such as a `default`, may be
iterable too, but must keep their type."""

_SINGLE_VALUE_TYPES: Final = (str, bytes, bytearray, memoryview, os.PathLike, type)
_COLLECTION_TYPES: Final = frozenset((list, tuple, set, frozenset, dict, range))
_GENERATOR_TYPES: Final = (GeneratorType, map, filter)
_ENDLESS_TYPES: Final = (itertools.count, itertools.cycle, itertools.repeat)


def read_iterables(
    fn: Callable[..., Any], args: Sequence[Any], kwargs: dict[str, Any], *, except_for: type
) -> tuple[Sequence[Any], dict[str, Any]]:
    """Return the arguments for `fn`, with their iterables read. Instances of `except_for` are not read."""

    def needs_reading(value: object) -> bool:
        return not isinstance(value, except_for) and _may_be_lazy(value)

    if not (any(map(needs_reading, args)) or any(map(needs_reading, kwargs.values()))):
        return args, kwargs
    is_own_function = (getattr(fn, "__module__", None) or "").startswith("coord.")

    def read(name: str, value: Any) -> Any:
        if not needs_reading(value):
            return value
        if isinstance(value, _GENERATOR_TYPES):
            return list(value)
        if not is_own_function:
            return _read_for_users_recipe(value)
        if name in NESTED_PARAMETERS and isinstance(value, Mapping):
            return {key: _copy(part) for key, part in value.items()}
        return _copy(value) if name in ITERABLE_PARAMETERS else value

    return (
        [read(name, value) for name, value in zip(positional_names(fn), args, strict=False)],
        {name: read(name, value) for name, value in kwargs.items()},
    )


def positional_names(fn: Callable[..., Any]) -> Iterator[str]:
    """Yield the names of the parameters of `fn` except for `self`, and then empty names without end."""
    yield from (name for name in inspect.signature(fn).parameters if name != "self")
    yield from itertools.repeat("")


def _may_be_lazy(value: object) -> bool:
    kind = type(value)
    if kind in _COLLECTION_TYPES:
        return kind is dict  # its values may be lazy
    if isinstance(value, _SINGLE_VALUE_TYPES):
        return False
    return isinstance(value, Iterable) or hasattr(kind, "__getitem__")


def _copy(value: Any) -> Any:
    if not _may_be_lazy(value):
        return value
    return dict(value) if isinstance(value, Mapping) else list(value)


def _read_for_users_recipe(value: Any) -> Any:
    """A wrapped recipe may need more from an argument than its items, as it does from a file or a model.
    Only an object that has no other use is therefore replaced."""
    if not isinstance(value, Iterable) or isinstance(value, (Container, *_ENDLESS_TYPES)) or callable(value):
        return value
    if isinstance(value, itertools.chain) or all(name.startswith("_") for name in dir(value)):
        items = list(value)
        return iter(items) if isinstance(value, Iterator) else items
    if isinstance(value, Sized):
        len(value)  # a lazy result, such as Django's `QuerySet`, fetches its rows and keeps them
    return value
