"""Counts the controller's partitions in each condition of a `PartitionReport` for the client's `Observer`.

Only the partitions that have changed are examined, and none if the client has no observer.
The partitions of a damaged topic are offline. If their number is unknown, the topic counts as one partition.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from coord.client.observer import notifier_of
from coord.recipes.kafka.records import TopicPartition
from coord.recipes.kafka.reports import report_partition
from coord.recipes.kafka.topic_cache import TopicCache

CONDITIONS: Final = ("offline", "under_replicated", "moving", "under_min_isr")


class PartitionCounts:
    def __init__(self, cache: TopicCache) -> None:
        self._cache = cache
        self._notifier = notifier_of(cache.zk)
        self._partitions: dict[str, set[TopicPartition]] = {condition: set() for condition in CONDITIONS}
        self._damaged: dict[str, set[int]] = {}  # the last known partitions of each damaged topic
        self._reported: dict[str, int] = {}

    def update(
        self, keys: Iterable[TopicPartition], live: Collection[int], minimums: Mapping[int, int]
    ) -> None:
        """Examine the partitions whose records, states or brokers have changed. A broker changes its minimum
        by registering again, so its partitions are then among the `keys`."""
        if self._notifier is None:
            return
        brokers = frozenset(live)
        self._damaged = {topic: self._damaged.get(topic, set()) for topic in self._cache.damaged_topics}
        for key in keys:
            if key.topic in self._damaged:
                self._damaged[key.topic].add(key.partition)
            for partitions, applies in zip(
                self._partitions.values(), self._conditions(key, brokers, minimums), strict=True
            ):
                if applies:
                    partitions.add(key)
                else:
                    partitions.discard(key)
        self._report()

    def close(self) -> None:
        """Report zeros at the end of a term, so that the sum over all brokers stays right."""
        for partitions in self._partitions.values():
            partitions.clear()
        self._damaged.clear()
        self._report()

    def _conditions(
        self, key: TopicPartition, live: frozenset[int], minimums: Mapping[int, int]
    ) -> tuple[bool, ...]:
        if self._cache.replicas(key) is None:
            return (False,) * len(CONDITIONS)
        record = self._cache.topics[key.topic].record
        stored = self._cache.states.get(key)
        state = None if stored is None else stored.state
        report = report_partition(record, key.partition, state, live, minimums)
        return report.is_offline, report.is_under_replicated, report.is_moving, report.is_under_min_isr

    def _report(self) -> None:
        if (notifier := self._notifier) is None:
            return
        for condition, partitions in self._partitions.items():
            before = self._reported.get(condition)
            count = len(partitions)
            if condition == "offline":
                count += sum(max(1, len(numbers)) for numbers in self._damaged.values())
            if count != before:
                self._reported[condition] = count
                chroot = self._cache.chroot or "/"
                change = count - (before or 0)
                if condition == "under_min_isr":
                    notifier.notify(notifier.observer.under_min_isr_counted, chroot, count, change)
                else:
                    notifier.notify(notifier.observer.partitions_counted, chroot, condition, count, change)
