"""Finds and closes the connections that Django keeps for the current thread.

Django closes them only at the end of a request, and a thread that runs jobs has no requests. This module
never imports Django, and does nothing unless the program has imported and configured it.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any


def _configured_handler(module: str, name: str) -> Any:
    handler = getattr(sys.modules.get(module), name, None)
    if handler is None or not sys.modules["django.conf"].settings.configured:
        return None
    return handler


def open_database_connections() -> list[Any]:
    handler = _configured_handler("django.db", "connections")
    if handler is None:
        return []
    initialized = handler.all(initialized_only=True)
    return [connection for connection in initialized if connection.connection is not None]


def close_database_connections() -> None:
    """Close the current thread's connections, except those that the program shares with other threads."""
    for connection in open_database_connections():
        if not connection.allow_thread_sharing:
            with suppress(Exception):  # a broken connection must not keep the others open
                connection.close()


class CacheBackends:
    """Holds Django's cache backends between two calls, each of which has a context of its own.

    A backend is either here or in the context of one call, so two calls never use it at the same time.
    """

    def __init__(self) -> None:
        # The storage is kept, too, because Django replaces it when a test overrides the setting `CACHES`.
        self._entries: list[tuple[Any, str, Any]] = []

    def move_to_context(self) -> None:
        while self._entries:
            storage, alias, backend = self._entries.pop()
            setattr(storage, alias, backend)

    def take_from_context(self) -> None:
        with suppress(Exception):  # with an unknown version of Django, each call creates its own backends
            caches = _configured_handler("django.core.cache", "caches")
            for alias in caches or ():
                storage = caches._connections
                if (backend := getattr(storage, alias, None)) is not None:
                    delattr(storage, alias)
                    self._entries.append((storage, alias, backend))

    def close(self) -> None:
        while self._entries:
            _, _, backend = self._entries.pop()
            with suppress(Exception):
                backend.close()
