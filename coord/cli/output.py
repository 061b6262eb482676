"""Writes a command's results to standard output, and its progress to standard error.

- A slow reader, such as a pager, affects neither the session nor the time limit. In the shell, and for a
  command without a time limit, a thread streams the results. Otherwise they are written after the session
  ends.
- The progress bar appears only if standard error is a terminal. It disappears with the first result, because
  a pager behind a pipe may use the same terminal. It stays if the results go to a file.
- Writes bypass Python's buffer for standard output. After Ctrl-C, an abandoned thread would otherwise still
  hold the buffer's lock when the interpreter exits.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, TextIO

import click
import trio

from coord import Watch
from coord.__main__ import discard_stream
from coord.tools.command_io import Advance
from coord.tools.results import (
    EventResult,
    Note,
    Result,
    RichResult,
    TerminalResult,
    encode_result,
    escape_for_terminal,
)

UNWRITTEN_BYTES_MAX: Final = 256 * 1024
"""If more output than this is buffered, `Printer.drain` waits for the reader."""


class OutputFailed(Exception):
    """Standard output cannot be written to."""


class OutputClosed(Exception):
    """The reader has closed the pipe, as `head` does."""


class Printer:
    """The `Output` that prints results as text or as lines of JSON.

    A `Note` goes to standard error at once, and other results are buffered. With `streaming`, the caller runs
    `write_forever` as a task; otherwise it calls `flush` at the end.
    """

    def __init__(self, *, as_json: bool = False, streaming: bool = False) -> None:
        self.as_json = as_json
        self._streaming = streaming
        self._to_file = _is_file(sys.stdout)
        self._to_terminal = sys.stdout.isatty()
        self._unwritten = bytearray()
        self._has_output = trio.Event()
        self._all_written = trio.Event()
        self._all_written.set()
        self._progress: Progress | None = None

    def __call__(self, result: Result) -> None:
        if self._progress is not None and not self._to_file:
            self._progress.hide()
        if isinstance(result, Note):
            _print_remark(escape_for_terminal(encode_result(result, as_json=self.as_json)))
            return
        is_styled = self._to_terminal and not self.as_json
        if is_styled and isinstance(result, TerminalResult):
            result = result.for_terminal()
        renderable = result.renderable() if is_styled and isinstance(result, RichResult) else None
        if renderable is not None:
            self._unwritten += _render(renderable)
        else:
            data = encode_result(result, as_json=self.as_json)
            self._unwritten += escape_for_terminal(data) if self._to_terminal else data
        if self._all_written.is_set():
            self._all_written = trio.Event()
        self._has_output.set()

    async def report_watch(self, watch: Watch, path: str, *, children: bool = False) -> None:
        with watch:
            self(EventResult(await watch.wait()))

    async def drain(self) -> None:
        if self._streaming and len(self._unwritten) > UNWRITTEN_BYTES_MAX:
            await self._all_written.wait()
        else:
            await trio.lowlevel.checkpoint()

    async def write_forever(self, on_closed: Callable[[], None]) -> None:
        """Write results as they arrive, until cancelled. If the reader closes the pipe, call `on_closed`, and
        discard the further results. Raises `OutputFailed`."""
        while True:
            await self._has_output.wait()
            self._has_output = trio.Event()
            if self._unwritten:
                data, self._unwritten = bytes(self._unwritten), bytearray()
                try:
                    await trio.to_thread.run_sync(write_bytes, data, abandon_on_cancel=True)
                except OutputClosed:
                    on_closed()
            if not self._unwritten:
                self._all_written.set()

    async def wait_written(self) -> None:
        """Wait until `write_forever` has written everything."""
        await self._all_written.wait()

    def flush(self, *, after_failure: bool = False) -> None:
        """Write the buffered output, or discard it if the pipe is closed. Raises `OutputFailed`, unless
        `after_failure` says that there is an earlier error to report."""
        data, self._unwritten = bytes(self._unwritten), bytearray()
        try:
            with suppress(OutputClosed):
                write_bytes(data)
        except OutputFailed:
            if not after_failure:
                raise

    def discard(self) -> None:
        self._unwritten.clear()

    @contextmanager
    def progress(self, label: str, total: int | None = None) -> Iterator[Advance]:
        with Progress(label, total, self._is_idle) as self._progress:
            yield self._progress.advance
        self._progress = None

    def _is_idle(self) -> bool:
        """Whether no output is being written that a progress bar would garble."""
        return not self._streaming or self._all_written.is_set()

    @property
    def is_reporting_progress(self) -> bool:
        return self._progress is not None

    @property
    def progress_summary(self) -> str:
        """How far an interrupted command got, such as ``deleting: 7 of 100``, or ""."""
        return "" if self._progress is None else self._progress.summary()


class Progress:
    """Counts completed steps, and shows a bar from the first step at which `may_show` returns true."""

    def __init__(self, label: str, total: int | None, may_show: Callable[[], bool] = lambda: True) -> None:
        self._may_show = may_show
        self._label = label
        self._total = total
        self._done = 0
        self._is_enabled = sys.stderr.isatty()
        self._bar: Any = None

    def summary(self) -> str:
        """Return the label and the count, or "" if no step or every step was completed."""
        if self._done == (self._total or 0):
            return ""
        of = "" if self._total is None else f" of {self._total}"
        return f"{self._label}: {self._done}{of}"

    def advance(self, number: int) -> None:
        self._done += number
        if self._bar is not None:
            self._bar.advance(0, number)
        elif self._is_enabled and number and self._may_show():
            self._bar = _start_bar(self._label, self._total, self._done)

    def hide(self) -> None:
        """Remove the bar and do not show it again."""
        self._is_enabled = False
        if self._bar is not None:
            self._bar.stop()
            self._bar = None

    def __enter__(self) -> Progress:
        return self

    def __exit__(self, *_: object) -> None:
        self.hide()


def _start_bar(label: str, total: int | None, done: int) -> Any:
    from rich import progress
    from rich.console import Console

    columns = [
        progress.TextColumn("{task.description}"),
        progress.BarColumn(),
        progress.MofNCompleteColumn(),
        *([progress.TimeRemainingColumn()] if total else [progress.TimeElapsedColumn()]),
    ]
    bar = progress.Progress(*columns, console=Console(stderr=True), transient=True)
    bar.add_task(label, total=total, completed=done)
    bar.start()
    return bar


def _is_file(stream: TextIO) -> bool:
    try:
        return stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
    except OSError:
        return False


def _render(renderable: Any) -> bytes:
    from rich.console import Console

    console = Console()
    with console.capture() as captured:
        console.print(renderable)
    return captured.get().encode()


def write_bytes(data: bytes) -> None:
    """Write all bytes to standard output. Raises `OutputFailed`, `OutputClosed`."""
    if not data:
        return
    try:
        sys.stdout.flush()
        stream = sys.stdout.buffer
        write: Callable[[memoryview], int | None] = getattr(stream, "raw", stream).write
        rest = memoryview(data)
        while rest:
            rest = rest[write(rest) or 0 :]
    except BrokenPipeError:
        discard_stream(sys.stdout)
        raise OutputClosed from None
    except OSError as error:
        discard_stream(sys.stdout)
        raise OutputFailed(f"cannot write the output: {error.strerror}") from None


def print_warning(text: str) -> None:
    print_error(f"warning: {text}")


def print_error(line: str) -> None:
    """Print one of coord's own messages. A failure to print it changes neither what a command does nor its
    exit status."""
    _print_remark(f"coord: {line}\n")


def _print_remark(text: str | bytes) -> None:
    """Print on standard error. The command continues even if that fails."""
    try:
        click.echo(text, nl=False, err=True)
    except OSError:
        discard_stream(sys.stderr)
