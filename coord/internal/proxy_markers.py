"""Decorators that tell `coord.bridge` how to translate a class or a method for threads and asyncio.

Each decorator sets an attribute and returns the object that it was given, so it adds no cost to a call. The
markers are not in the bridge, because the client and the recipes must not import it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])


def returns_grant(method: F) -> F:
    """Mark a method whose context manager always yields a grant (such as a held lock), or a tuple of grants.

    In `coord.blocking`, the method acquires immediately, and its class gets a `release` method.
    """
    vars(method)["_returns_grant"] = True
    return method


def is_grant_method(method: object) -> bool:
    return hasattr(method, "_returns_grant")


def async_callbacks(*parameters: str) -> Callable[[F], F]:
    """Mark the parameters of a method that take a function that coord awaits.

    The bridge runs such a function in its own thread, or in the caller's event loop. It calls any other
    function in the trio thread.
    """

    def mark(method: F) -> F:
        vars(method)["_async_callbacks"] = frozenset(parameters)
        return method

    return mark


def async_callbacks_of(method: object) -> frozenset[str]:
    return getattr(method, "_async_callbacks", frozenset())


def internal_members(*names: str) -> Callable[[C], C]:
    """Mark the methods, properties and attributes of a class that are public only for other modules of coord.

    The proxies of the class and of its subclasses hide them.
    """

    def mark(cls: C) -> C:
        type.__setattr__(cls, "_internal_members", frozenset(names))
        return cls

    return mark


def internal_members_of(cls: type) -> frozenset[str]:
    """Return the names that are marked with `internal_members` on `cls` or on a base class."""
    return frozenset(name for base in cls.__mro__ for name in vars(base).get("_internal_members", ()))
