"""Runs trio tasks for common purposes, and unwraps the exception groups that their nurseries raise."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, Final, TypeVar

import trio

T = TypeVar("T")
R = TypeVar("R")

UNWIND_SECONDS: Final = 0.1
"""After a client has ended, a wait without a request or a one-shot watch raises this much later. An
enclosing block that fails can then cancel it first, so that no nursery turns that error into a group."""

_failure_listeners: Final[dict[trio.lowlevel.Task, Callable[[Exception], None]]] = {}
"""The listeners of `on_background_failure`, by the task that has entered it."""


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


@asynccontextmanager
async def background_task(work: Callable[[], Awaitable[object]]) -> AsyncIterator[None]:
    """Run a task during the block, without wrapping exceptions in a nursery's group.

    If the task fails, the block is cancelled and the task's error is raised. When the block ends, the task is
    cancelled. Exceptions from the block propagate unchanged.
    """
    parent = trio.lowlevel.current_task()

    async def run() -> None:
        try:
            await work()
        except Exception as failure:
            if (listener := _failure_listeners.get(parent)) is not None:
                listener(failure)
            raise

    error: BaseException | None = None
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run, name=work)
            try:
                yield
            except BaseException as failure:
                # A cancellation must pass through the scope that it belongs to, which may be the nursery's.
                if _has_cancelled(failure):
                    raise
                error = failure
            nursery.cancel_scope.cancel(reason="the block of the background task has ended")
    except BaseExceptionGroup as group:
        # An exception raised by the block itself takes precedence.
        error = unwrap_group(group) if error is None else error
    if error is not None:
        raise error  # outside the `except` clause, to preserve its exception chain


@asynccontextmanager
async def move_on_when(wait: Callable[[], Awaitable[object]]) -> AsyncIterator[None]:
    """Cancel the block when ``await wait()`` returns. As in `background_task`, errors get no group."""
    with trio.CancelScope() as scope:
        async with background_task(partial(cancel_when, wait, scope)):
            yield


async def cancel_when(wait: Callable[[], Awaitable[object]], scope: trio.CancelScope) -> None:
    """Cancel `scope` when ``await wait()`` returns. Code without its own nursery uses `move_on_when`."""
    await wait()
    scope.cancel()


@contextmanager
def on_background_failure(listener: Callable[[Exception], None]) -> Iterator[None]:
    """During the block, call `listener` as soon as a `background_task` of the current task fails, including
    one that started before the block. The error is still raised. These blocks cannot be nested in a task."""
    task = trio.lowlevel.current_task()
    _failure_listeners[task] = listener
    try:
        yield
    finally:
        del _failure_listeners[task]


def unwrap_group(group: BaseExceptionGroup) -> BaseException:
    """Return the only exception in a nursery's group, or the group itself if it has several. Cancellations do
    not count, because they are only a consequence of the failure."""
    errors = [error for error in group.exceptions if not isinstance(error, trio.Cancelled)]
    return errors[0] if len(errors) == 1 else group


def _has_cancelled(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return error.split(trio.Cancelled)[0] is not None
    return isinstance(error, trio.Cancelled)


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
