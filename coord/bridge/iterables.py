"""Reads the iterables that a program passes to a proxy, before the call leaves the caller's thread.

A lazy iterable runs the program's code. In the trio thread, a slow one would delay the heartbeats of all
clients, and a database query would run on another connection, outside the caller's transaction.
"""

from __future__ import annotations

import itertools
import operator
import os
import sys
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import contextmanager
from functools import lru_cache
from types import GeneratorType
from typing import Any, Final

from coord.bridge.django_state import open_database_connections
from coord.internal.api.callbacks import signature_of

NESTED_PARAMETERS: Final = frozenset(("assignment", "targets"))
"""The parameters of coord's own functions that take a mapping whose values are iterables."""

# fmt: off
ITERABLE_PARAMETERS: Final = NESTED_PARAMETERS | {
    "acl", "add", "at", "auth", "broker_epochs", "caught_up", "hosts", "items", "leaving", "live",
    "default_acl", "drain", "fill", "moves", "partitions", "proofs", "reads", "remove", "sasl", "topics",
    "brokers", "inventories", "known", "lost", "prefer",
}
"""The parameters of coord's own functions that take an iterable. Other arguments, such as a `default`, may be
iterable too, but must keep their type."""
# fmt: on

_BUFFERS_PARAMETER: Final = ("put_all", "items")
"""The items of other parameters must keep their type, although some are buffers, such as NumPy's integers."""
_SINGLE_VALUE_TYPES: Final = (str, bytes, bytearray, memoryview, os.PathLike, type)
_COLLECTION_TYPES: Final = frozenset((list, tuple, set, frozenset, dict, range))
_GENERATOR_TYPES: Final = (GeneratorType, map, filter)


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
        has_buffers = is_own_function and (fn.__name__, name) == _BUFFERS_PARAMETER
        if isinstance(value, _GENERATOR_TYPES):
            return _copy_buffers(value) if has_buffers else list(value)
        with _event_loop_hidden():
            if has_buffers:
                return _copy_buffers(value)
            if not is_own_function:
                _fill_cache(value)
                return value
            if name in NESTED_PARAMETERS and isinstance(value, Mapping):
                return {key: _copy(part) for key, part in value.items()}
            return _copy(value) if name in ITERABLE_PARAMETERS else value

    return (
        [read(name, value) for name, value in zip(positional_names(fn), args, strict=False)],
        {name: read(name, value) for name, value in kwargs.items()},
    )


async def fetch_query_sets(args: Sequence[Any], kwargs: dict[str, Any]) -> None:
    """Let each Django `QuerySet` fetch and keep its rows, on the task's database connection and without
    blocking the event loop. Any other async iterable could be endless, or lose the items that are read."""
    query_set = getattr(sys.modules.get("django.db.models.query"), "QuerySet", None)
    if query_set is None or not hasattr(query_set, "__aiter__"):
        return
    for value in (*args, *kwargs.values()):
        if isinstance(value, query_set):
            async for _ in value:
                pass


def positional_names(fn: Callable[..., Any]) -> Iterator[str]:
    """Yield the names of the parameters of `fn` except for `self`, and then empty names without end."""
    return itertools.chain(_parameter_names(fn), itertools.repeat(""))


@lru_cache(maxsize=1024)
def _parameter_names(fn: Callable[..., Any]) -> tuple[str, ...]:
    """Inspecting a signature takes a third of the time that a call spends in the caller's thread."""
    return tuple(name for name in signature_of(fn).parameters if name != "self")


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


def _copy_buffers(items: Iterable[Any]) -> list[Any]:
    """Copy each buffer at once, because the iterable may reuse it for the next item."""
    return [item if isinstance(item, bytes | str) else _content_of(item) for item in items]


def _content_of(item: Any) -> Any:
    try:
        return memoryview(item).tobytes()
    except TypeError:
        return item  # The queue checks it.


def _fill_cache(value: Any) -> None:
    """Make a lazy result, such as a Django `QuerySet`, fetch and keep its items. A wrapped recipe gets the
    object itself, because it may use other attributes, read it later, or take only some of endless items."""
    if isinstance(value, Iterable) and isinstance(value, Sized) and not isinstance(value, Container):
        operator.length_hint(value)  # unlike `len`, it accepts an object that does not know its length


@contextmanager
def _event_loop_hidden() -> Iterator[None]:
    """Django refuses to run a query in a running event loop, because other tasks could then share its
    connection. No task runs during this block, and a synchronous call has no way to await the rows."""
    events = sys.modules.get("asyncio.events")
    if events is None or (loop := events._get_running_loop()) is None:
        yield
        return
    try:
        events._set_running_loop(None)
        with _closing_database_connections():
            yield
    finally:
        events._set_running_loop(loop)


@contextmanager
def _closing_database_connections() -> Iterator[None]:
    """While the loop is hidden, Django uses the thread's connections, which no task can check or close. Close
    those that the block opens. One that was open before the loop started may have a transaction or other
    state of the program, so it is checked only after a database error."""
    earlier = open_database_connections()
    try:
        yield
    except Exception:
        for connection in earlier:
            if connection.errors_occurred and not connection.in_atomic_block:
                connection.close_if_unusable_or_obsolete()
        raise
    finally:
        for connection in open_database_connections():
            if connection not in earlier:
                connection.close()
