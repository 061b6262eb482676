"""Reports each completed sync of a file or a directory to a callback that the current thread has set."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar

sync_callback: ContextVar[Callable[[], None] | None] = ContextVar("sync_callback", default=None)


class SyncObserver:
    """A context manager that calls `on_sync` after each sync by this thread. An operation may need many
    syncs, so only their progress distinguishes a slow disk from a hung one."""

    def __init__(self, on_sync: Callable[[], None]) -> None:
        self._on_sync = on_sync

    def __enter__(self) -> None:
        self._token = sync_callback.set(self._on_sync)

    def __exit__(self, *exception: object) -> None:
        sync_callback.reset(self._token)
