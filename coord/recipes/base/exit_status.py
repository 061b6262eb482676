"""Decides whether a job ran to completion, for the recipes that record its outcome.

Many programs end a successful run with `sys.exit()`: every click command does, and so do many `main()`
functions. But signal handlers often call `sys.exit(0)` as well, and in that case the job was interrupted.
"""

from __future__ import annotations

import traceback
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Final, Self, TypeGuard, TypeVar

from coord.recipes.base.signal_frames import is_from_signal_handler, remember_handlers

A = TypeVar("A")
T = TypeVar("T")

RECORD_SECONDS: Final = 5.0
"""How long a cancellation is delayed to record a completed job. `docker stop` waits for 10 seconds."""

in_job: Final = ContextVar("in_job", default=False)
"""Whether the current code belongs to a job that `call_job` runs."""


async def call_job(job: Callable[[A], Awaitable[T]], argument: A) -> T:
    """Await ``job(argument)`` with `in_job` set. If the job runs in a thread and completes despite a
    cancellation, that flag makes `coord.bridge` return its result, so that the caller can record it."""
    remember_handlers()
    token = in_job.set(True)
    try:
        return await job(argument)
    finally:
        in_job.reset(token)


def is_successful_exit(error: BaseException | None) -> bool:
    """Whether `error` is a `SystemExit` with status 0 that does not come from a signal handler."""
    if not is_deliberate_exit(error):
        return False
    return error.code is None or (isinstance(error.code, int) and error.code == 0)


def is_deliberate_exit(error: BaseException | None) -> TypeGuard[SystemExit]:
    """Whether `error` is a `SystemExit`, with any status, that does not come from a signal handler."""
    if not isinstance(error, SystemExit) or isinstance(error, _Interruption):
        return False
    return not (is_from_signal_handler(error) or _replaces_interruption(error))


def _replaces_interruption(error: SystemExit) -> bool:
    """Whether the job has caught the exit of a signal handler, and has then exited again."""
    caught = error.__context__
    if not isinstance(caught, SystemExit) or caught.__traceback__ is None or is_deliberate_exit(caught):
        return False
    return any(frame is caught.__traceback__.tb_frame for frame, _ in traceback.walk_tb(error.__traceback__))


class _Interruption:
    """Marks an exit that a signal handler has raised in another thread."""


def as_interruption(kind: type[BaseException]) -> type[BaseException]:
    """Return the class with which to repeat a signal handler's exception in another thread."""
    if not issubclass(kind, SystemExit) or issubclass(kind, _Interruption):
        return kind
    return type(kind.__name__, (kind, _Interruption), {})


class DelayedExit:
    """Suppresses a successful `SystemExit`, so that the caller can record the job and then call `reraise`."""

    _exit: BaseException | None = None

    def __enter__(self) -> Self:
        remember_handlers()
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        if not is_successful_exit(error):
            return False
        self._exit = error
        return True

    def reraise(self) -> None:
        if self._exit is not None:
            raise self._exit
