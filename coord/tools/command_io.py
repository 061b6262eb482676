"""The input and output of a command, independent of whether the command line or the web console runs it.

A command reports its results and its progress to an `Output`. It gets znode data as a `Content`, which is
either an argument or the name of a file. Parsing a command line never reads that file. The caller may read it
before connecting; otherwise the command reads it when it needs the data.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Final, Protocol

import trio

from coord import Watch
from coord.internal.system import files
from coord.internal.user_files.whole_files import FileTooLarge, read_to_end
from coord.tools.results import Result
from coord.wire.records import QuickDataclass

STANDARD_INPUT: Final = "-"
CONTENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The size limit for input. No server accepts more, however it is configured."""

Advance = Callable[[int], object]
"""Adds a number of completed steps to a progress count."""


class Output(Protocol):
    """Receives a command's results and progress."""

    def __call__(self, result: Result) -> object:
        """Print a result, as lines of text or as one line of JSON."""

    def progress(self, label: str, total: int | None = None) -> AbstractContextManager[Advance]:
        """Report the progress of `total` steps (None if unknown), which a terminal shows as a bar.

        Use ``with out.progress("deleting", 7) as advance``, and call ``advance(n)`` after each n steps. If
        the command ends early, its error message includes the count.
        """

    async def drain(self) -> None:
        """Wait while too much output is buffered. A command with many results awaits this regularly, so that
        a slow reader causes backpressure instead of filling the memory."""

    async def report_watch(self, watch: Watch, path: str, *, children: bool = False) -> None:
        """Print the event of a one-shot watch that a read has set on `path` (on its children, if `children`
        is true).

        Outside the shell, this waits for the event. The shell returns immediately and prints the event later.
        """


class InputUnreadable(ValueError):
    """An input file cannot be read. The message gives the reason."""


class Content(QuickDataclass):
    """Input for a command: either `data`, or the content of `file` (``-`` is standard input)."""

    data: bytes | None = None
    file: str | None = None

    async def read(self) -> bytes | None:
        """Return the data, and read the file on the first call. Raises `InputUnreadable`."""
        if self.file is not None and self.data is None:
            self.data = await trio.to_thread.run_sync(read_file, self.file, abandon_on_cancel=True)
        return self.data


def open_file(name: str) -> int:
    """Open the file, or duplicate standard input for ``-``. Return a descriptor or raise
    `InputUnreadable`."""
    try:
        return os.dup(0) if name == STANDARD_INPUT else files.open_file(name, os.O_RDONLY)
    except OSError as error:
        raise InputUnreadable(f"{name}: {error.strerror}") from None


def read_file(name: str) -> bytes:
    """Return the file's content. Raises `InputUnreadable`.

    This bypasses Python's buffer for standard input. After Ctrl-C, the abandoned thread would otherwise still
    hold the buffer's lock when the interpreter exits.
    """
    descriptor = open_file(name)
    try:
        return read_to_end(descriptor, CONTENT_BYTES_MAX)
    except FileTooLarge:
        raise InputUnreadable(
            f"{name}: the data is larger than any server accepts ({CONTENT_BYTES_MAX} bytes)"
        ) from None
    except OSError as error:
        raise InputUnreadable(f"{name}: {error.strerror}") from None
    finally:
        os.close(descriptor)
