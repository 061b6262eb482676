"""Keeps the normal end of a block from recording an item or a turn that may be unfinished.

A function that coord calls with a grant has to return when that grant is `stopping`. If it learns that inside
the block of an item or a turn, it may leave the block early, so the block's work does not count as done.

- Only a report counts, not the request to stop itself. The grant makes it through `StopRequest.report`.
- The grant must be that of a function around the block, and the report must go to code inside the block.
  Context variables decide both, so the block includes the tasks that it starts, but not a pool's threads.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import Final

from coord.internal.guest.safe_logger import SafeLogger
from coord.recipes.base.grant import Grant, StopRequest
from coord.recipes.base.reentrancy import Caller, current_owner

logger = SafeLogger("recipes")


class OpenWork:
    """The block of one item or turn."""

    def __init__(self) -> None:
        self._owner = current_owner()
        self.has_seen_stop = False

    def note_report(self) -> None:
        """Record a report if the current code is inside the block. Any thread may call this."""
        if isinstance(self._owner, Caller):
            is_inside = self._owner.encloses_current_context
        else:
            is_inside = self in enclosing_work.get()
        if is_inside:
            self.has_seen_stop = True


enclosing_work: Final = ContextVar[frozenset[StopRequest | OpenWork]]("enclosing_work", default=frozenset())
"""The stop requests of the functions around the current code, and the blocks that trio code has entered."""


@contextmanager
def _enclosed_by(part: StopRequest | OpenWork) -> Iterator[None]:
    enclosing_work.set(enclosing_work.get() | {part})
    try:
        yield
    finally:
        # `reset` would fail if another task finalizes a generator.
        enclosing_work.set(enclosing_work.get() - {part})


def function_with(grant: Grant) -> AbstractContextManager[None]:
    """Mark the call of a function that receives `grant`, or the item or run that it backs."""
    return _enclosed_by(grant.stop_request)


@contextmanager
def open_work() -> Iterator[OpenWork]:
    """Mark the block of an item or a turn."""
    work = OpenWork()
    requests = [part for part in enclosing_work.get() if isinstance(part, StopRequest)]
    for request in requests:
        request.listeners.add(work.note_report)
    try:
        with _enclosed_by(work):
            yield work
    finally:
        for request in requests:
            request.listeners.remove(work.note_report)


def warn_of_unrecorded_work(what: str, remedy: str = "") -> None:
    logger.urgent(
        "%s does not count as done, because its block has seen that the enclosing function has to stop: if "
        "the block always finishes its work, test `stopping` outside it%s",
        what,
        remedy,
    )
