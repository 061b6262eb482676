"""Keeps a `TopicCache` current between a controller's terms, for `Controller.standby`.

The cache serves one consumer at a time: the standby's own task, or else a term. It is emptied if it cannot
resume in a new session, because that may be with another cluster that has used the same zxids.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NoReturn

import trio

from coord.recipes.kafka.topic_cache import Observer, TopicCache, ignore_event


class Standby:
    def __init__(self, cache: TopicCache) -> None:
        self._cache = cache
        cache.belongs_to_session = True
        self._consumer = trio.StrictFIFOLock()
        self._following = trio.CancelScope()

    async def follow(self) -> NoReturn:
        """Refresh the cache whenever no term has it or waits for it."""
        while True:
            async with self._consumer:
                with trio.CancelScope() as self._following:
                    while not self._consumer.statistics().tasks_waiting:
                        await self._cache.refresh()
                        await self._cache.wait()

    @asynccontextmanager
    async def lend(self, observe: Observer) -> AsyncIterator[TopicCache]:
        """Yield the cache, once it includes everything that was committed before this call."""
        self._following.cancel()
        async with self._consumer:
            await self._cache.refresh(sync=True)
            self._cache.observe = observe
            try:
                yield self._cache
            finally:
                self._cache.observe = ignore_event
