"""Reads the current records of topics for `kafka.isr_changes`, at a cost that does not grow with a topic.

A large record is read again only if it has changed. That check takes a request for each topic, so the small
records of several topics are read together instead.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable
from typing import Final, NamedTuple

import trio

from coord import Client, Node
from coord.client.compound_operations import get_many
from coord.client.versions import version_without_data
from coord.recipes.kafka.records import TopicRecord, decode_topic, topic_path

RECORDS_MAX: Final = 1000
"""How many topics' records are kept. The limit removes the records of deleted topics eventually."""

SMALL_RECORD_BYTES: Final = 4096


class _KnownRecord(NamedTuple):
    record: TopicRecord
    version: Hashable
    size: int


class TopicRecords:
    def __init__(self, zk: Client, chroot: str) -> None:
        self._zk = zk
        self._chroot = chroot
        self._known: dict[str, _KnownRecord] = {}
        self._lock = trio.Lock()  # so that concurrent calls do not each read a large record

    async def read(self, topics: Collection[str]) -> dict[str, TopicRecord]:
        """Return the topics' records. The record of a missing topic has no partitions."""
        records: dict[str, TopicRecord] = {}
        if len(topics) > 1:
            records = await self._read_together([topic for topic in topics if not self._is_large(topic)])
        for topic in topics:
            if topic not in records:
                records[topic] = await self._read_if_changed(topic)
        return records

    def _is_large(self, topic: str) -> bool:
        return topic in self._known and self._known[topic].size > SMALL_RECORD_BYTES

    async def _read_if_changed(self, topic: str) -> TopicRecord:
        stat = await self._zk.exists(self._chroot + topic_path(topic))
        if stat is None:
            return TopicRecord({})
        version = version_without_data(stat, self._zk.session)
        async with self._lock:
            known = self._known.get(topic)
            if known is not None and known.version == version:
                return known.record
            records = await self._read_together([topic])
        return records[topic]

    async def _read_together(self, topics: list[str]) -> dict[str, TopicRecord]:
        nodes = await get_many(self._zk, [self._chroot + topic_path(topic) for topic in topics])
        return {topic: self._decode_and_keep(topic, node) for topic, node in zip(topics, nodes, strict=True)}

    def _decode_and_keep(self, topic: str, node: Node | None) -> TopicRecord:
        if node is None:
            return TopicRecord({})
        record = decode_topic(topic, node.data)
        version = version_without_data(node.stat, self._zk.session)
        self._known[topic] = _KnownRecord(record, version, len(node.data))
        if len(self._known) > RECORDS_MAX:
            del self._known[next(iter(self._known))]
        return record
