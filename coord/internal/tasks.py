"""Runs trio tasks for common purposes, and unwraps the exception groups that their nurseries raise."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import Any, TypeVar

import trio

T = TypeVar("T")
R = TypeVar("R")


async def gather(function: Callable[[T], Awaitable[R]], items: Collection[T]) -> list[R]:
    """Call `function` for all items concurrently, and return the results in the order of the items. As in any
    nursery, a failure cancels the other calls and is raised in an exception group."""
    results: list[Any] = [None] * len(items)

    async def run(index: int, item: T) -> None:
        results[index] = await function(item)

    async with trio.open_nursery() as nursery:
        for index, item in enumerate(items):
            nursery.start_soon(run, index, item)
    return results


def leaf_exceptions(error: BaseException) -> list[BaseException]:
    """Return all exceptions in a group and its nested groups, or the exception itself if it is no group."""
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    return [leaf for nested in error.exceptions for leaf in leaf_exceptions(nested)]


def sole_exception(error: BaseException) -> BaseException:
    """Unwrap all groups that nurseries have put around a single exception. A cancellation counts, too."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error
