"""Runs a function in a fork of the test's process, as if it were a new program.

Synopsis::

    child = run(partial(main, ["inspect", directory]))
    assert child.status == 0, child.stderr

A fork saves the imports, and whatever it patches stays in it. Its syncs do nothing, because no process can
tell the difference unless the power fails.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
import sys
import threading
import traceback
import warnings
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from tempfile import TemporaryFile
from types import TracebackType
from typing import IO, NoReturn, Self

import pytest

from coord.__main__ import PROGRAMS
from coord.internal.system.posix.processes import close_descriptors_except
from tests.support.syncs import replace_syncs
from tests.support.waiting import wait_until

POLL_SECONDS = 0.002

Program = Callable[[], int]
"""A function that returns an exit status."""

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="forks without exec, and reads /proc")


class Child:
    """A context manager that starts the process, and kills it at the end of the block if it still runs."""

    def __init__(self, program: Program) -> None:
        self.status: int | None = None
        self.stdout = ""
        self.stderr = ""
        self._program = program

    def __enter__(self) -> Self:
        self._stdout_file = TemporaryFile()
        self._stderr_file = TemporaryFile()
        self._pid = os.fork()
        if self._pid == 0:
            _run_and_exit(self._program, self._stdout_file, self._stderr_file)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.send_signal(signal.SIGKILL)
        self.wait()
        self._stdout_file.close()
        self._stderr_file.close()

    def poll(self) -> bool:
        """Update `status`, `stdout` and `stderr`. Return whether the process has ended."""
        if self.status is None:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
            if pid:
                self.status = os.waitstatus_to_exitcode(status)
            self.stdout = _read(self._stdout_file)
            self.stderr = _read(self._stderr_file)
        return self.status is not None

    def wait(self) -> None:
        wait_until(self.poll, lambda: f"the process ends:\n{self.stderr}", interval=POLL_SECONDS)

    def send_signal(self, number: int) -> None:
        if self.status is None:
            os.kill(self._pid, number)


def run(program: Program) -> Child:
    """Run the program to its end."""
    with Child(program) as child:
        child.wait()
    return child


def import_command(name: str) -> None:
    """Import the modules of a command of `coord`, so that each of its forks need not do that."""
    import_module(f"coord.operating.commands.{name}" if name in PROGRAMS else "coord.cli.main")


def _read(output: IO[bytes]) -> str:
    fd = output.fileno()
    return os.pread(fd, os.fstat(fd).st_size, 0).decode(errors="replace")


def _run_and_exit(program: Program, stdout: IO[bytes], stderr: IO[bytes]) -> NoReturn:
    status = 1
    try:
        _detach(stdout.fileno(), stderr.fileno())
        status = program()
    except BaseException:
        traceback.print_exc()
    finally:
        with suppress(BaseException):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(status)


def _detach(stdout: int, stderr: int) -> None:
    """Give up the parent's descriptors, and undo pytest's capturing of output, logs and errors."""
    gc.freeze()  # The parent's garbage must not close descriptors whose numbers are in use again.
    signal.set_wakeup_fd(-1)
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)
    close_descriptors_except(0, 1, 2)
    sys.stdout = os.fdopen(1, "w", buffering=1, closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, closefd=False)
    sys.unraisablehook = sys.__unraisablehook__
    threading.excepthook = threading.__excepthook__
    logging.root.handlers.clear()
    warnings.simplefilter("ignore")
    replace_syncs(pytest.MonkeyPatch(), lambda fd: None)
