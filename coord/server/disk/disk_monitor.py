"""Detects and logs a *hung* disk: one on which an operation has made no progress for `HUNG_DISK_SECONDS`.

A failing disk raises an error, but a hung one only blocks. The checks run in their own thread, because a
standalone server blocks its event loop on the disk. They count checks instead of reading a clock, so a pause
of the whole process does not count against the disk.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from threading import Event
from typing import Final, TypeVar

import trio

from coord.internal.logs import fields
from coord.limits import HUNG_DISK_SECONDS

log = logging.getLogger("coord.storage")

T = TypeVar("T")

CHECK_SECONDS: Final = 1
REPEAT_SECONDS: Final = 60


class DiskActivity:
    """A sequence of disk operations that never overlap. Each operation runs in a ``with`` block."""

    def __init__(self) -> None:
        self._is_running = False
        self._steps = 0
        self._checked_steps = 0
        self._stalled_seconds = 0

    def __enter__(self) -> None:
        self._steps += 1
        self._is_running = True

    def __exit__(self, *exception: object) -> None:
        self._is_running = False

    def record_progress(self) -> None:
        self._steps += 1

    def with_progress(self, parts: Iterable[T]) -> Iterator[T]:
        """Yield the parts of a long operation, such as the chunks of a snapshot. Each counts as progress."""
        for part in parts:
            self.record_progress()
            yield part

    def check(self) -> int:
        """Return the seconds since the current operation made progress. Call this every `CHECK_SECONDS`."""
        steps = self._steps
        is_stalled = self._is_running and steps == self._checked_steps
        self._checked_steps = steps
        self._stalled_seconds = self._stalled_seconds + CHECK_SECONDS if is_stalled else 0
        return self._stalled_seconds


class DiskMonitor:
    def __init__(self) -> None:
        self.log_writes = DiskActivity()
        """The operations on the transaction log, and the writes that accompany them."""
        self.watermark_writes = DiskActivity()
        """A member's writes of its commit watermark, which continue while the log is idle."""
        self.hung_seconds = 0
        """How long the disk has not responded, or 0 if it does not hang."""

    @contextmanager
    def running(self) -> Iterator[None]:
        """Check the disk in a thread until the block ends."""
        ended = Event()
        with suppress(RuntimeError):  # a server that cannot start threads runs without these checks
            trio.lowlevel.start_thread_soon(partial(self._check_until, ended), lambda outcome: None)
        try:
            yield
        finally:
            ended.set()

    def _check_until(self, ended: Event) -> None:
        while not ended.wait(CHECK_SECONDS):
            self.check()

    def check(self) -> None:
        """Update `hung_seconds`, and log the beginning and the end of a hang."""
        seconds = max(self.log_writes.check(), self.watermark_writes.check())
        before = self.hung_seconds
        self.hung_seconds = seconds if seconds >= HUNG_DISK_SECONDS else 0
        if not self.hung_seconds:
            if before:
                log.info("the disk responds again", extra=fields(seconds=before))
        elif not before or seconds % REPEAT_SECONDS == 0:
            log.warning("the disk is not responding", extra=fields(seconds=seconds))
