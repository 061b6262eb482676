"""Tunes Python's garbage collector to avoid long pauses, if the process runs nothing but the server.

A full collection scans all objects for reference cycles. With a million znodes it takes 0.2 s, during which
every client waits. But coord's state, requests and connections form no cycles (a test checks this). Each
object is therefore scanned by one full collection, and then *frozen* (`gc.freeze`) so that others skip it.

- Nothing is collected while the state is loaded, and the loaded objects are frozen at once.
- A full collection scans only about 33,000 new objects, however large the state is.
- Reference counting still frees frozen objects. Memory leaks only if a frozen cycle becomes unreachable. A
  whole server is such a cycle, so call `collect_everything` before starting another one in the same process.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

_THRESHOLDS: Final = (1000, 10, 2)
"""With these thresholds, a net 1000 * 11 * 3 objects are allocated between two full collections."""


@contextmanager
def tuned_collector() -> Iterator[Callable[[], None]]:
    """Disable the collector, and yield a function to call once the state is loaded. That function enables the
    tuned collector. The previous settings are restored after the block."""
    before = gc.get_threshold()
    was_enabled = gc.isenabled()
    gc.disable()

    def loaded() -> None:
        gc.freeze()
        # There is nothing to collect. But CPython delays the next full collection until the new objects
        # amount to a quarter of those that the last one saw, so this one must see none.
        gc.collect()
        gc.set_threshold(*_THRESHOLDS)
        gc.callbacks.append(_freeze)
        gc.enable()

    try:
        yield loaded
    finally:
        if _freeze in gc.callbacks:
            gc.callbacks.remove(_freeze)
        gc.set_threshold(*before)
        (gc.enable if was_enabled else gc.disable)()


def collect_everything() -> None:
    """Collect frozen objects, too. This is slow, so call it only while no clients are served."""
    gc.unfreeze()
    gc.collect()


def _freeze(phase: str, info: dict[str, int]) -> None:
    """Freeze the objects that have survived a full collection."""
    if phase == "stop" and info["generation"] == 2:
        gc.freeze()
