"""The controller's deletion of the topics that have a marker in `/admin/delete_topics`, one batch at a time.

- Every transaction checks the marker, so removing the marker stops the deletion.
- If a topic needs several transactions, the first removes all partitions from its record. Otherwise, after an
  interruption, a partition without a state would count as new, and its leader epochs would repeat.
- The topic's root, its config znode and the marker are deleted last and together, so the next controller
  finishes an interrupted deletion.
- That last transaction increments the version of `/brokers/topics`. The znodes of a recreated topic repeat
  their versions, so a leader's fenced write checks this version, too.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final

from coord import CoordError, GetChildren, NoAuth, NoNode
from coord.client.compound_operations import read_many, read_or_watch
from coord.recipes.base.fence import FencedTransaction
from coord.recipes.kafka import batches
from coord.recipes.kafka.controller_term import Term
from coord.recipes.kafka.records import (
    TOPIC_CONFIGS,
    TOPICS,
    TopicRecord,
    deletion_marker_path,
    encode_topic,
    topic_path,
)
from coord.recipes.kafka.topic_cache import TopicCache

logger = logging.getLogger("recipes")


class TopicDeletions:
    """`on_ended` is called with a topic when it has been deleted, or its marker has been removed."""

    def __init__(self, cache: TopicCache, term: Term, on_ended: Callable[[str], object]) -> None:
        self.topics: Final[dict[str, None]] = {}
        """The marked topics, as an ordered set. The last one is being deleted."""
        self._cache = cache
        self._term = term
        self._on_ended = on_ended
        self._unlisted: list[str] = []  # the znodes whose children are not known yet
        self._listed: list[str] = []  # the znodes to delete, parents before their children
        self._has_begun = False  # whether the partitions have been removed from the record

    @property
    def has_work(self) -> bool:
        return bool(self.topics)

    def add(self, topics: Iterable[str]) -> None:
        """Queue `topics`. Call this only while there is no work."""
        self.topics.update(dict.fromkeys(sorted(topics, reverse=True)))

    async def step(self) -> None:
        topic = next(reversed(self.topics))
        try:
            await self._advance(topic)
        except BaseException:  # list the remaining znodes again
            self._unlisted, self._listed = [], []
            raise

    async def _advance(self, topic: str) -> None:
        chroot = self._cache.chroot
        marker = chroot + deletion_marker_path(topic)
        roots = [chroot + topic_path(topic), f"{chroot}{TOPIC_CONFIGS}/{topic}"]
        if not self._unlisted and not self._listed:
            if await self._cache.zk.exists(marker, linearizable=True) is None:
                self._end(topic)
                return
            await self._list(roots)
            if not self._listed:  # there is no such topic
                await self._delete_batch(topic, marker, roots)
        elif self._unlisted:
            paths = self._unlisted[-batches.READ_BATCH :]
            del self._unlisted[-batches.READ_BATCH :]
            await self._list(paths)
        else:
            await self._delete_batch(topic, marker, roots)

    async def _delete_batch(self, topic: str, marker: str, roots: Collection[str]) -> None:
        descendants = (path for path in reversed(self._listed) if path not in roots)
        paths = batches.first_batch(descendants, len)
        remaining = len(self._listed) - len(paths)
        if remaining == 0 or self._listed[remaining - 1] in roots:
            await self._delete_last(marker, [*reversed(self._listed), marker])
            self._listed = []
            logger.info("the controller deleted the topic %s", topic)
            self._end(topic)
            return
        if not self._has_begun:
            await self._remove_partitions(topic, marker)
            self._has_begun = True
            return
        await self._deletion(marker, paths).commit()
        del self._listed[remaining:]

    async def _remove_partitions(self, topic: str, marker: str) -> None:
        stored = self._cache.topics.get(topic)
        if stored is None or not stored.record.replicas:
            return
        record = TopicRecord({}, topic_id=stored.record.topic_id)
        transaction = self._deletion(marker, ())
        transaction.set(self._cache.chroot + topic_path(topic), encode_topic(record))
        self._cache.invalidate_topic(topic)
        with suppress(NoAuth):  # a deletion needs only the permission to delete
            await transaction.commit()

    async def _list(self, paths: Sequence[str]) -> None:
        results = await read_many(self._cache.zk, [GetChildren(path) for path in paths])
        for path, names in zip(paths, results, strict=True):
            if isinstance(names, list):
                self._listed.append(path)
                self._unlisted += [f"{path}/{name}" for name in names]
            elif isinstance(names, CoordError) and not isinstance(names, NoNode):
                raise names

    async def _delete_last(self, marker: str, paths: Sequence[str]) -> None:
        parent = self._cache.chroot + TOPICS
        with suppress(NoAuth):  # a deletion needs only the permission to delete
            if node := await read_or_watch(self._cache.zk, self._cache.zk.get, parent, None):
                transaction = self._deletion(marker, paths)
                transaction.set(parent, node[0])
                await transaction.commit()
                return
        await self._deletion(marker, paths).commit()

    def _deletion(self, marker: str, paths: Sequence[str]) -> FencedTransaction:
        transaction = self._term.transaction()
        transaction.check(marker)
        for path in paths:
            transaction.delete(path)
        return transaction

    def _end(self, topic: str) -> None:
        self.topics.popitem()
        self._has_begun = False
        self._cache.invalidate_topic(topic)
        self._on_ended(topic)
