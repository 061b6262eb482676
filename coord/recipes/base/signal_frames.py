"""Recognizes an exception that a signal handler has raised.

Python does not mark such an exception, so this module inspects the frames of its traceback and the bytecode
of the handlers. tests/integration/bridge/internals.md lists what it assumes about the interpreter.
"""

from __future__ import annotations

import dis
import inspect
import signal
from collections.abc import Iterable, Iterator
from functools import partial
from types import CodeType
from typing import Final

_STOP_SIGNALS: Final = [number for number in signal.Signals if number.name in ("SIGHUP", "SIGINT", "SIGTERM")]

_handlers: Final[set[CodeType]] = set()
"""The code of the signal handlers that have been seen."""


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


def is_from_signal_handler(error: BaseException) -> bool:
    """Whether the traceback has a signal handler, the only function that receives its caller's frame.

    A handler that changes its parameters may have dropped that frame, so it is recognized by its code. Other
    handlers are not, because a job that has finished may call one of them as an ordinary function.
    """
    remember_handlers(signal.valid_signals())
    trace = error.__traceback__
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
