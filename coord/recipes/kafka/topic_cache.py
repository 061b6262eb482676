"""`TopicCache`, an incrementally updated copy of a cluster's topics and partition states.

`Topics.watch` and the controller are built on it. See docs/design/brokers.md.

- An event marks a znode as *outdated*, and `refresh` reads only those. After a reconnect, all are outdated.
- The cache has no task of its own, and serves one consumer. `refresh` and `wait` can be cancelled safely,
  because a znode stays outdated until its new value is stored.
- Events are taken only between reads, so a read never clears a mark that is newer than its result.
- A state is stored only while its topic's record lists the partition. Invalid records count as missing.

Synopsis::

    async with watch_topics(zk, "/kafka") as cache:
        while True:
            for partition in await cache.refresh():
                print(partition, cache.states.get(partition))
            await cache.wait()
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Set
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final, NamedTuple

import trio

from coord import BadArguments, Client, Events, EventType, Node, Resynced, WatchEvent
from coord.client.compound_operations import get_many, read_or_watch
from coord.internal.retry import Retry
from coord.recipes.caches.cache import RereadTimer
from coord.recipes.kafka.batches import READ_BATCH, split
from coord.recipes.kafka.records import (
    TOPICS,
    PartitionState,
    Replicas,
    TopicPartition,
    TopicRecord,
    decode_state,
    decode_topic,
    state_path,
    topic_path,
)
from coord.recipes.kafka.views import decode_or_none

WATCHED_ROOT: Final = "/brokers"
"""Apache ZooKeeper before 3.9 keeps one kind of watch per client and path. Programs watch `/brokers/topics`
themselves, so the cache watches its parent."""

Observer = Callable[[WatchEvent | Resynced], None]


class StoredTopic(NamedTuple):
    record: TopicRecord
    version: int
    czxid: int
    mzxid: int


class StoredState(NamedTuple):
    state: PartitionState | None
    """None if the state cannot be parsed."""
    version: int
    czxid: int
    mzxid: int


class TopicCache:
    """The topics below `chroot`. Without `events`, only the `invalidate_` methods mark znodes as outdated.

    `observe` is called with the events for other znodes, and with `Resynced` if events may have been missed.
    """

    def __init__(
        self, zk: Client, chroot: str, events: Events | None = None, observe: Observer = lambda event: None
    ) -> None:
        self.zk: Final = zk
        self.chroot: Final = chroot
        self.events: Final = events
        self.topics: Final[dict[str, StoredTopic]] = {}
        self.states: Final[dict[TopicPartition, StoredState]] = {}
        self.changed_topics: set[str] = set()
        """The topics whose records the last refresh reported as changed."""
        self.session_id = 0
        """The session in which the cache was last known to be current."""
        self._observe = observe
        self._prefix = f"{chroot}{TOPICS}/"
        self._is_all_outdated = True
        self._outdated_topics: set[str] = set()
        self._outdated_states: dict[TopicPartition, None] = {}  # an ordered set
        self._changed: dict[TopicPartition, None] = {}  # an ordered set
        self._changed_topics: set[str] = set()
        self._must_repeat = False  # whether the results of the current reads may not belong together
        self._reread_timer = RereadTimer()
        self._is_timed_reread = False
        self._quiet_since = 0.0  # the time of the last event or complete read

    def replicas(self, key: TopicPartition) -> Replicas | None:
        """The partition's replicas, or None if there is no such partition."""
        stored = self.topics.get(key.topic)
        return None if stored is None else stored.record.replicas.get(key.partition)

    def partitions(self, topic: str) -> list[TopicPartition]:
        stored = self.topics.get(topic)
        return [] if stored is None else [TopicPartition(topic, number) for number in stored.record.replicas]

    async def refresh(self, *, sync: bool = False) -> Set[TopicPartition]:
        """Read the outdated znodes, and return the partitions that have changed since the last refresh.

        The cache is then at least as new as every earlier reply to this client. With `sync`, it includes
        everything that was committed before the call.
        """
        await trio.lowlevel.checkpoint()
        while True:
            with Retry():
                if sync:
                    await self.zk.sync()
                self._take_events()
                self._must_repeat = False
                session_id = self.zk.session.id
                await (self._read_all() if self._is_all_outdated else self._read_outdated())
                self._take_events()
                if not self._must_repeat:
                    self.session_id = session_id
                    self.changed_topics, self._changed_topics = self._changed_topics, set()
                    changed, self._changed = self._changed, {}
                    return changed.keys()

    async def wait(self) -> None:
        """Wait until `refresh` may have something to report, or `observe` has been called."""
        assert self.events is not None
        is_outdated = self._is_all_outdated or self._outdated_topics or self._outdated_states
        if is_outdated or self._changed or self._changed_topics:
            await trio.lowlevel.checkpoint()
            return
        with trio.move_on_at(self._quiet_since + self._reread_timer.seconds):
            self._note_event(await self.events.receive())
            return
        self._is_timed_reread = True
        self._note_event(Resynced())

    # -- for a consumer that writes -----------------------------------------------------------------

    def store(self, key: TopicPartition, stored: StoredState) -> None:
        """Record the result of our own write, which then need not be read."""
        self.states[key] = stored
        self._changed[key] = None

    def invalidate_topic(self, topic: str) -> None:
        self._outdated_topics.add(topic)

    def invalidate_states(self, keys: Iterable[TopicPartition]) -> None:
        self._outdated_states.update(dict.fromkeys(keys))

    # -- events -------------------------------------------------------------------------------------

    def _take_events(self) -> None:
        with suppress(trio.WouldBlock):
            while self.events is not None:
                self._note_event(self.events.receive_nowait())

    def _note_event(self, event: WatchEvent | Resynced) -> None:
        if isinstance(event, Resynced):
            self._is_all_outdated = self._must_repeat = True
            self._observe(event)
            return
        self._reread_timer.note_event(event)
        self._quiet_since = trio.current_time()
        if not event.path.startswith(self._prefix):
            self._observe(event)
            return
        match event.path.removeprefix(self._prefix).split("/"):
            case [topic]:
                self._outdated_topics.add(topic)
                self._must_repeat |= event.type == EventType.DELETED and topic in self.topics
            case [topic, "partitions", number, "state"] if number.isdecimal():
                key = TopicPartition(topic, int(number))
                stored = self.states.get(key)
                if stored is None or not 0 < event.zxid <= stored.mzxid:
                    self._outdated_states[key] = None

    # -- reading ------------------------------------------------------------------------------------

    async def _read_all(self) -> None:
        began = trio.current_time()
        names = await read_or_watch(self.zk, self.zk.children, self.chroot + TOPICS, None) or []
        self._is_all_outdated = False
        self._outdated_topics.update(names, self.topics)
        for topic in self.topics:
            self.invalidate_states(self.partitions(topic))
        await self._read_outdated()
        self._quiet_since = trio.current_time()
        has_missed = self._is_timed_reread and bool(self._changed)
        self._reread_timer.note_read(took=self._quiet_since - began, missed=has_missed)
        self._is_timed_reread = False

    async def _read_outdated(self) -> None:
        for topics in split(sorted(self._outdated_topics), READ_BATCH):
            nodes = await get_many(self.zk, [self.chroot + topic_path(topic) for topic in topics])
            for topic, node in zip(topics, nodes, strict=True):
                self._update_topic(topic, node)
            self._outdated_topics.difference_update(topics)
            self._take_events()
        for keys in split(list(self._outdated_states), READ_BATCH):
            nodes = await get_many(self.zk, [self.chroot + state_path(*key) for key in keys])
            for key, node in zip(keys, nodes, strict=True):
                self._update_state(key, node)
                del self._outdated_states[key]
            self._take_events()
        if not self._outdated_states:
            self._outdated_states = {}  # an emptied dict keeps its size, and iterating over it stays slow

    def _update_topic(self, topic: str, node: Node | None) -> None:
        old = self.topics.get(topic)
        if old is not None and node is not None and old.mzxid == node.stat.mzxid:
            return
        self._changed_topics.add(topic)
        record = None if node is None else decode_or_none(decode_topic, topic, node.data)
        if node is None or record is None:
            self._remove_partitions(self.partitions(topic))
            self.topics.pop(topic, None)
            return
        previous = TopicRecord({})
        if old is not None and (old.czxid, old.record.topic_id) == (node.stat.czxid, record.topic_id):
            previous = old.record
            self._remove_partitions(
                TopicPartition(topic, n) for n in previous.replicas.keys() - record.replicas
            )
        else:
            self._remove_partitions(self.partitions(topic))
        self.topics[topic] = StoredTopic(record, node.stat.version, node.stat.czxid, node.stat.mzxid)
        changed = [TopicPartition(topic, number) for number in _changed_partitions(previous, record)]
        self._changed.update(dict.fromkeys(changed))
        if node.stat.num_children:  # otherwise there are no states yet, and events will announce them
            self.invalidate_states(key for key in changed if key.partition not in previous.replicas)

    def _remove_partitions(self, keys: Iterable[TopicPartition]) -> None:
        for key in keys:
            self.states.pop(key, None)
            self._changed[key] = None

    def _update_state(self, key: TopicPartition, node: Node | None) -> None:
        old = self.states.get(key)
        if node is None or self.replicas(key) is None:
            if old is not None:
                self._remove_partitions([key])
        elif old is None or old.mzxid != node.stat.mzxid:
            state = decode_or_none(decode_state, *key, node.data)
            self.store(key, StoredState(state, node.stat.version, node.stat.czxid, node.stat.mzxid))


def _changed_partitions(old: TopicRecord, new: TopicRecord) -> list[int]:
    return [
        number
        for number, replicas in new.replicas.items()
        if old.replicas.get(number) != replicas
        or old.adding.get(number) != new.adding.get(number)
        or old.removing.get(number) != new.removing.get(number)
    ]


@asynccontextmanager
async def watch_topics(
    zk: Client, chroot: str, observe: Observer = lambda event: None
) -> AsyncIterator[TopicCache]:
    """Yield a cache that follows the topics during the block. It is empty until its first refresh."""
    async with AsyncExitStack() as stack:
        try:
            events = await stack.enter_async_context(zk.add_watch(chroot + WATCHED_ROOT, recursive=True))
        except BadArguments:  # the client has a non-recursive persistent watch on that path
            events = await stack.enter_async_context(zk.add_watch(chroot + TOPICS, recursive=True))
        yield TopicCache(zk, chroot, events, observe)
