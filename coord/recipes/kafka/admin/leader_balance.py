"""Balances the preferred leaders of a plan by reordering replicas, which copies no data. Sans-I/O."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Mapping
from itertools import pairwise

from coord.recipes.kafka.records import Replicas


class LeaderBalance:
    """`partitions` has the replicas that may be reordered, by the partition's index. `counts` has the number
    of partitions that prefer each broker, including those that may not be reordered."""

    def __init__(self, partitions: Mapping[int, Replicas], counts: Counter[int]) -> None:
        self._partitions = dict(partitions)
        self._counts = counts.copy()
        # These are the partitions by leader and follower. The innermost dict is an ordered set.
        self._shared: dict[int, dict[int, dict[int, None]]] = defaultdict(lambda: defaultdict(dict))
        for index in partitions:
            self._add(index)

    def balanced(self) -> dict[int, Replicas]:
        """Return the partitions with their replicas in the new order."""
        brokers = sorted({broker for replicas in self._partitions.values() for broker in replicas})
        while brokers:
            busiest = max(brokers, key=self._counts.__getitem__)
            path = self._path_from(busiest)
            if not path:
                brokers.remove(busiest)
            for old, new in pairwise(path):
                self._transfer(old, new)
        return self._partitions

    def _add(self, index: int) -> None:
        leader, *followers = self._partitions[index]
        for follower in followers:
            self._shared[leader][follower][index] = None

    def _path_from(self, source: int) -> list[int]:
        """Return the shortest chain of brokers that can each pass a partition to the next, and whose last
        broker leads at least two partitions fewer than `source`. The list is empty if there is none."""
        paths = deque([[source]])
        seen = {source}
        while paths:
            path = paths.popleft()
            shared = self._shared[path[-1]]
            followers = [broker for broker in shared.keys() - seen if shared[broker]]
            for broker in sorted(followers, key=self._counts.__getitem__):
                if self._counts[broker] < self._counts[source] - 1:
                    return [*path, broker]
                paths.append([*path, broker])
            seen.update(followers)
        return []

    def _transfer(self, old: int, new: int) -> None:
        index, _ = self._shared[old][new].popitem()
        replicas = self._partitions[index]
        for follower in replicas[1:]:
            self._shared[old][follower].pop(index, None)
        self._partitions[index] = (new, *(broker for broker in replicas if broker != new))
        self._add(index)
        self._counts[old] -= 1
        self._counts[new] += 1
