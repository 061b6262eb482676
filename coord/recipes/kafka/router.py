"""`TopicRouter`, with which a producer finds the leader of a partition. `Topics.router` yields it.

docs/design/brokers.md gives the reasons for these rules:

- Background tasks keep the leaders and the brokers up to date. A lookup only reads two dictionaries, so any
  thread may make one.
- Each task checks the cluster's ID before it stores what it has read.
- The first error ends all tasks, and every later lookup raises it. It does not cancel the block.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import NoReturn

import trio

from coord import Client, States, Watch
from coord.client.compound_operations import was_coord_server
from coord.errors import NOT_PICKLABLE
from coord.internal.api.proxy_markers import thread_safe
from coord.internal.tasks import background_task, gather, leaf_exceptions
from coord.recipes.kafka.cluster_id import ClusterIdentity
from coord.recipes.kafka.records import BrokerInfo, TopicPartition, partition_of, topic_path
from coord.recipes.kafka.topic_cache import WATCHED_ROOT, TopicCache, watch_topics
from coord.recipes.kafka.views import Broker, BrokerReader


class TopicRouter:
    """The current leaders of some topics' partitions. `Topics.router` yields it."""

    def __init__(self, topics: frozenset[str] | None) -> None:
        self._topics = topics
        self._leaders: dict[TopicPartition, int] = {}
        self._brokers: dict[int, Broker] = {}
        self._error: BaseException | None = None

    def __reduce__(self) -> NoReturn:
        raise TypeError(NOT_PICKLABLE)

    @thread_safe
    def leader(self, partition: TopicPartition) -> BrokerInfo | None:
        """Return the broker that leads `partition`, without a request.

        The result is None if the partition does not exist, has no leader, or its leader is not registered.
        A damaged record or state counts as missing. During an outage, the last answers remain.

        Raises ValueError for a topic that was not passed to `Topics.router`. Raises the error that has ended
        the updates, such as `WrongCluster`, `ClientClosed`, or `NoAuth` for an unreadable registration.
        After the router's block, it raises `trio.ClosedResourceError`.
        """
        partition = partition_of(partition)
        if self._topics is not None and partition.topic not in self._topics:
            raise ValueError(
                f"expected a topic that the router follows, got {partition.topic!r}: pass it to Topics.router"
            )
        self._raise_if_ended()
        leader = self._leaders.get(partition)
        broker = None if leader is None else self._brokers.get(leader)
        return None if broker is None else broker.info

    def _raise_if_ended(self) -> None:
        if self._error is not None:
            raise self._error.with_traceback(None)  # Otherwise each call would lengthen the traceback.


class _Updater:
    """The tasks that keep a router up to date."""

    def __init__(self, zk: Client, chroot: str, router: TopicRouter) -> None:
        self._zk = zk
        self._chroot = chroot
        self._router = router
        self._identity = ClusterIdentity(zk, chroot)
        self.ready = trio.Event()
        """Set when everything has been read once, or the router has an error."""

    async def run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self._follow_brokers)
                await gather(partial(nursery.start, self._follow_leaders), self._subtrees().items())
                self.ready.set()
        except* Exception as group:
            self._router._error = leaf_exceptions(group)[0]
        self.ready.set()

    def _subtrees(self) -> dict[str, frozenset[str] | None]:
        """Return the topics of each cache, by the path that it watches. On Apache ZooKeeper before 3.9, the
        client's other watches on a topic would end a cache's watch there, so one cache watches their root."""
        topics = self._router._topics
        if topics is None or not was_coord_server(self._zk):
            return {WATCHED_ROOT: topics}
        return {topic_path(topic): frozenset([topic]) for topic in sorted(topics)}

    async def _follow_brokers(self, task_status: trio.TaskStatus[None]) -> NoReturn:
        reader = BrokerReader(self._zk, self._chroot)

        async def read(watch: Watch) -> dict[int, Broker]:
            brokers = await reader.read(watch)
            await self._identity.verify()
            return brokers

        async with States(self._zk.watch(), read, invalidate=reader.invalidate) as states:
            self._router._brokers = await states.receive()
            task_status.started()
            while True:
                self._router._brokers = await states.receive()

    async def _follow_leaders(
        self, subtree: tuple[str, frozenset[str] | None], task_status: trio.TaskStatus[None]
    ) -> NoReturn:
        root, topics = subtree
        watching = watch_topics(self._zk, self._chroot, identity=self._identity, only=topics, root=root)
        async with watching as cache:
            await self._update_leaders(cache)
            task_status.started()
            while True:
                await cache.wait()
                await self._update_leaders(cache)

    async def _update_leaders(self, cache: TopicCache) -> None:
        for partition in await cache.refresh(consistent=True):
            if (state := cache.valid_state(partition)) is None:
                self._router._leaders.pop(partition, None)
            else:
                self._router._leaders[partition] = state.leader


@asynccontextmanager
async def open_router(zk: Client, chroot: str, topics: frozenset[str] | None) -> AsyncIterator[TopicRouter]:
    """Yield a router for `topics`, or for all topics, when it has read them."""
    router = TopicRouter(topics)
    updater = _Updater(zk, chroot, router)
    try:
        async with background_task(updater.run):
            await updater.ready.wait()
            router._raise_if_ended()
            yield router
    finally:
        router._error = trio.ClosedResourceError("the router's block has ended: use it only inside its block")
