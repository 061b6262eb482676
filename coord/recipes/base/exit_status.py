"""Decides whether a job ran to completion, for the recipes that record its outcome.

Many programs end a successful run with `sys.exit()`: every click command does, and so do many `main()`
functions. But signal handlers often call `sys.exit(0)` as well, and in that case the job was interrupted.
"""

from __future__ import annotations

import dis
import inspect
import signal
import traceback
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextvars import ContextVar
from functools import partial
from types import CodeType, TracebackType
from typing import Final, Self, TypeGuard, TypeVar

A = TypeVar("A")
T = TypeVar("T")

RECORD_SECONDS: Final = 5.0
"""How long a cancellation is delayed to record a completed job. `docker stop` waits for 10 seconds."""

in_job: Final = ContextVar("in_job", default=False)
"""Whether the current code belongs to a job that `call_job` runs."""

_STOP_SIGNALS: Final = [number for number in signal.Signals if number.name in ("SIGHUP", "SIGINT", "SIGTERM")]

_handlers: Final[set[CodeType]] = set()
"""The code of the signal handlers that have been seen."""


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
    return not (_comes_from_signal(error.__traceback__) or _replaces_interruption(error))


def is_from_signal_handler(error: BaseException) -> bool:
    return _comes_from_signal(error.__traceback__)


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


def remember_handlers(signals: Iterable[int] = _STOP_SIGNALS) -> None:
    """Record the installed handlers. Call this before a job, because a handler may uninstall itself."""
    for number in signals:
        handler: object = signal.getsignal(number)
        while isinstance(handler, partial):
            handler = handler.func
        if callable(handler) and not inspect.isroutine(handler):
            handler = type(handler).__call__
        if isinstance(code := getattr(handler, "__code__", None), CodeType):
            _handlers.add(code)


def _comes_from_signal(trace: TracebackType | None) -> bool:
    """Whether the traceback has a signal handler, the only function that receives its caller's frame.

    A handler that changes its parameters may have dropped that frame, so it is recognized by its code. Other
    handlers are not, because a job that has finished may call one of them as an ordinary function.
    """
    remember_handlers(signal.valid_signals())
    interrupted = None
    while trace is not None:
        code = trace.tb_frame.f_code
        if code in _handlers and _may_change_parameters(code):
            return True
        # The first frame has caught the exit. Before Python 3.13, `f_locals` would keep the exit in a cycle.
        values: Iterable[object] = () if interrupted is None else trace.tb_frame.f_locals.values()
        for value in values:
            # the handler may be declared with `*args`
            arguments = value if isinstance(value, tuple) else (value,)
            if any(argument is interrupted for argument in arguments):
                return True
        interrupted, trace = trace.tb_frame, trace.tb_next
    return False


def _may_change_parameters(code: CodeType) -> bool:
    """Whether a function, or a function inside it, may assign or delete one of its parameters."""
    parameters = inspect.getargs(code)
    return not {*parameters.args, parameters.varargs}.isdisjoint(_changed_names(code))


def _changed_names(code: CodeType, kinds: tuple[str, ...] = ("FAST", "DEREF")) -> Iterator[str]:
    changes = tuple(f"{action}_{kind}" for action in ("STORE", "DELETE") for kind in kinds)
    for instruction in dis.get_instructions(code):
        if not instruction.opname.startswith(changes):
            continue
        if isinstance(instruction.argval, tuple):  # since Python 3.13, a store can include the next step
            yield from instruction.argval[: instruction.opname.count("STORE")]
        else:
            yield instruction.argval
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _changed_names(constant, ("DEREF",))
