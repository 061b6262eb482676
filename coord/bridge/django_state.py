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


class RedisClients:
    """Holds the clients of Django's `RedisCache` between two calls, each of which has backends of its own.

    Only the garbage collector would close their connections. Such a client can be passed on, because its pool
    reconnects, notices a fork, and lends each connection to one thread. Those of memcached do none of this.
    """

    def __init__(self) -> None:
        self._by_alias: dict[str, tuple[object, object]] = {}  # the settings and the client

    def move_to_context(self) -> None:
        with suppress(Exception):  # with an unknown version of Django, each call creates its own clients
            while self._by_alias:
                alias, (settings, client) = self._by_alias.popitem()
                backend = _configured_handler("django.core.cache", "caches")[alias]
                if _redis_settings(backend) == settings:
                    backend._cache = client

    def take_from_context(self) -> None:
        with suppress(Exception):
            caches = _configured_handler("django.core.cache", "caches")
            for alias in caches or ():
                backend: Any = getattr(caches._connections, alias, None)
                if (settings := _redis_settings(backend)) is not None and "_cache" in vars(backend):
                    self._by_alias[alias] = settings, backend._cache


def _redis_settings(backend: Any) -> object:
    """Return the settings of the backend's client, or None unless the backend is Django's own for Redis."""
    if type(backend).__module__ != "django.core.cache.backends.redis":
        return None
    return backend._servers, backend._options
