"""The controller's work on controlled shutdowns, preferred leader elections and ISR notifications.

Each class has the property `has_work`, and a method `step` that writes one transaction.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from dataclasses import replace

from coord import Node, NoNode, Stat
from coord.recipes.kafka import batches
from coord.recipes.kafka.controller_term import Term
from coord.recipes.kafka.partition_leaders import LeaderElector
from coord.recipes.kafka.records import (
    ISR_CHANGES,
    PREFERRED_ELECTION,
    ShutdownRequest,
    TopicPartition,
    decode_partitions,
    encode_shutdown,
)
from coord.recipes.kafka.topic_cache import TopicCache
from coord.recipes.kafka.views import decode_or_none

logger = logging.getLogger("recipes")


class Shutdowns:
    """Grants the shutdown of brokers that have left all ISRs, and rejects outdated requests."""

    def __init__(self, cache: TopicCache, term: Term) -> None:
        self._cache = cache
        self._term = term
        self._current: dict[str, ShutdownRequest] = {}
        self._outdated: list[str] = []
        self._obstacles: dict[int, TopicPartition] = {}
        """For each broker, the partition that last delayed it. Checking that one first saves a scan."""

    def set_requests(self, requests: dict[str, ShutdownRequest], epochs: dict[int, int]) -> None:
        """`epochs` must have been read after the `requests`, which are given by path."""
        self._current = {
            path: request
            for path, request in requests.items()
            if epochs.get(request.broker_id) == request.broker_epoch
        }
        self._outdated = [path for path in requests if path not in self._current]

    @property
    def leaving(self) -> set[int]:
        return {request.broker_id for request in self._current.values()}

    @property
    def has_work(self) -> bool:
        return bool(self._outdated) or self._next_to_grant() is not None

    async def step(self) -> None:
        transaction = self._term.transaction()
        with suppress(NoNode):  # the request was withdrawn
            if self._outdated:
                transaction.delete(self._outdated.pop())
                await transaction.commit()
            elif (path := self._next_to_grant()) is not None:
                granted = self._current[path] = replace(self._current[path], granted_by=self._term.epoch)
                transaction.set(path, encode_shutdown(granted), version=0)
                await transaction.commit()
                logger.info("the controller granted the shutdown of broker %d", granted.broker_id)

    def _next_to_grant(self) -> str | None:
        for path, request in self._current.items():
            if request.granted_by is None and not self._is_needed(request.broker_id):
                return path
        return None

    def _is_needed(self, broker: int) -> bool:
        if broker in self._obstacles and self._delays(self._obstacles[broker], broker):
            return True
        for key, (state, _, _, _) in self._cache.states.items():
            if state is not None and broker in state.isr and self._delays(key, broker):
                self._obstacles[broker] = key
                return True
        return False

    def _delays(self, key: TopicPartition, broker: int) -> bool:
        """As in Kafka, only a partition with several replicas delays a shutdown."""
        stored = self._cache.states.get(key)
        is_in_sync = stored is not None and stored.state is not None and broker in stored.state.isr
        return is_in_sync and len(self._cache.replicas(key) or ()) > 1


class PreferredElection:
    """Passes the request for preferred leaders to the elector, and deletes it when all are decided."""

    def __init__(self, chroot: str, term: Term, elector: LeaderElector) -> None:
        self._path = chroot + PREFERRED_ELECTION
        self._term = term
        self._elector = elector
        self._request: Stat | None = None

    def set_request(self, node: Node | None) -> None:
        """As in Kafka, an invalid request is ignored and deleted."""
        if node is None:
            self._elector.preferred.clear()
        elif self._request is None or node.stat.mzxid != self._request.mzxid:
            self._elector.request_preferred(decode_or_none(decode_partitions, self._path, node.data) or ())
        self._request = None if node is None else node.stat

    @property
    def has_work(self) -> bool:
        return self._request is not None and not self._elector.preferred

    async def step(self) -> None:
        assert self._request is not None
        transaction = self._term.transaction()
        transaction.delete(self._path, version=self._request.version)
        await transaction.commit()
        self._request = None


class IsrNotifications:
    """Deletes the notifications that leaders create. The cache learns of the changes through its watch."""

    def __init__(self, chroot: str, term: Term) -> None:
        self._parent = chroot + ISR_CHANGES
        self._term = term
        self._paths: list[str] = []

    def add(self, names: list[str]) -> None:
        self._paths += [f"{self._parent}/{name}" for name in names]

    @property
    def has_work(self) -> bool:
        return bool(self._paths)

    async def step(self) -> None:
        batch = batches.first_batch(reversed(self._paths), len)
        del self._paths[-len(batch) :]  # if the write fails, the controller lists them again
        async with self._term.transaction() as transaction:
            for path in batch:
                transaction.delete(path)
