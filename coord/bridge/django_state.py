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


def close_redis_connections() -> None:
    """Close the idle connections of each `RedisCache` of the current context. Its own `close` does nothing,
    and only the garbage collector frees them. Other backends are freed with the context."""
    with suppress(Exception):  # an unknown version of Django or redis-py leaves them to the collector
        caches = _configured_handler("django.core.cache", "caches")
        for alias in caches or ():
            backend: Any = getattr(caches._connections, alias, None)
            if type(backend).__module__ == "django.core.cache.backends.redis" and "_cache" in vars(backend):
                for pool in backend._cache._pools.values():
                    pool.disconnect(inuse_connections=False)
