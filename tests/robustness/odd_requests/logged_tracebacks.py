"""Turns an exception that a member has caught and logged into a failure."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager


class _Collector(logging.Handler):
    """Keeps the exceptions for later, because the member could catch one that `emit` raises."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: list[BaseException] = []

    def emit(self, record: logging.LogRecord) -> None:
        message = record.getMessage()  # this also checks that every message can be formatted
        if record.exc_info and (error := record.exc_info[1]):
            error.add_note(f"A member caught this exception, and logged: {message}")
            self.errors.append(error)


@contextmanager
def raise_logged_exceptions() -> Iterator[None]:
    """Discard coord's log during the block, and then raise the first exception that was logged."""
    logger = logging.getLogger("coord")
    level = logger.level
    propagate = logger.propagate
    collector = _Collector()
    logger.addHandler(collector)
    logger.setLevel(logging.INFO)
    logger.propagate = False
    try:
        yield
    finally:
        logger.propagate = propagate
        logger.setLevel(level)
        logger.removeHandler(collector)
        collector.close()
    if collector.errors:
        raise collector.errors[0]
