"""Lets `copy.deepcopy` return an object itself, while `pickle` describes how to construct another one.

A `__deepcopy__` method would do that too, but it has side effects. A mock with the class as its spec gets a
mocked one, a wrapper that forwards attributes is replaced by the object, and a subclass's `__reduce__` is
ignored. Both modules call `__reduce__` instead, and then process the parts of its result.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")

Construction = tuple[Callable[..., object], tuple[Any, ...]]
"""A function and its arguments."""


def reduce_or_share(value: object, construction: Callable[[], Construction]) -> tuple[Any, ...]:
    """Implement `__reduce__`. Only `pickle` calls `construction` and `__getstate__`, so both may refuse."""
    if hasattr(type(value), "__setstate__"):  # a program's subclass decides how it is copied
        return *construction(), value.__getstate__()
    state = _Part(None, lambda: (unchanged, (value.__getstate__(),)))
    return unchanged, (_Part(value, construction),), state


def unchanged(value: T) -> T:
    return value


class _Part:
    """A part of the result of `__reduce__`, which is `deep_copy` in a deep copy."""

    def __init__(self, deep_copy: object, construction: Callable[[], Construction]) -> None:
        self._deep_copy = deep_copy
        self._construction = construction

    def __deepcopy__(self, _memo: object) -> object:
        return self._deep_copy

    def __reduce__(self) -> Construction:
        return self._construction()
