"""Copies a `contextvars` context for a user's function that runs in a thread of its own.

Some libraries keep a mutable object for each thread in a context variable, and rely on a new thread having an
empty context. A plain copy would make threads share that object, so two cases are treated specially:

- The thread gets a copy of the `decimal` context.
- The storage of `asgiref.Local` is left out. Django keeps its cache connections there.
"""

from __future__ import annotations

import decimal
from collections.abc import Callable
from contextvars import Context, copy_context
from functools import wraps
from typing import Final, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

_ASGIREF_VARIABLE: Final = "asgiref.local"
"""The name of the variable of each `asgiref.Local`."""


def copy_for_thread(context: Context) -> Context:
    copy = Context()
    copy.run(_adopt, context)
    return copy


def _adopt(context: Context) -> None:
    for variable, value in context.items():
        if variable.name != _ASGIREF_VARIABLE:
            variable.set(value)
    if any(isinstance(value, decimal.Context) for value in context.values()):
        decimal.setcontext(decimal.getcontext().copy())


def with_thread_context(fn: Callable[P, T]) -> Callable[P, T]:
    """Wrap a function for another thread, so that each call runs in a copy of the current context."""
    context = copy_context()

    @wraps(fn, updated=())
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        return copy_for_thread(context).run(fn, *args, **kwargs)

    return call
