"""Ends a demo without a traceback after Ctrl-C, or after the reader of its output has closed the pipe."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import wraps
from typing import Final, ParamSpec

INTERRUPTED: Final = 130
OUTPUT_FAILED: Final = 1

P = ParamSpec("P")


def ends_quietly(main: Callable[P, int]) -> Callable[P, int]:
    """Turn both causes into an exit status, also in a group. A group with any other error is raised whole."""

    @wraps(main)
    def run(*args: P.args, **kwargs: P.kwargs) -> int:
        try:
            return main(*args, **kwargs)
        except (KeyboardInterrupt, BrokenPipeError, BaseExceptionGroup) as error:
            interrupts, rest = BaseExceptionGroup("", [error]).split(KeyboardInterrupt)
            if rest is not None and rest.split(BrokenPipeError)[1] is not None:
                raise
        try:
            sys.stdout.flush()
        except BrokenPipeError:  # discard the output, or the interpreter would report the error at exit
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return OUTPUT_FAILED if interrupts is None else INTERRUPTED

    return run
