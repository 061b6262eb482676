"""The rounds of the part `caches` that check the topic cache, through `Topics.watch`.

A writer creates, changes and deletes topics, partitions and states. Some topics are unreadable from their
creation until the end of the round. The watcher waits with timeouts that are about as long as a round trip,
so they cancel its refreshes at any request. It also loses connections and sessions. After each round, its
latest view must soon be current and equal a complete read.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import Final

import trio

from coord import ACL, OPEN_ACL, Client, Id, Perms, SessionState, States
from coord.recipes.kafka.records import (
    TOPICS,
    encode_state,
    encode_topic,
    partition_path,
    partitions_path,
    state_path,
    topic_path,
)
from coord.recipes.kafka.topic_cache import UNREADABLE_SECONDS
from recipes import PartitionState, TopicRecord, Topics, TopicsView
from tests.robustness.simulation.recipes.network import LATENCY_SECONDS_MAX, ClientNetwork

ROUNDS: Final = 6
NAMES: Final = ["a", "b"]
CATCH_UP_SECONDS: Final = 6 * UNREADABLE_SECONDS
UNREADABLE: Final = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]


class TopicRounds:
    _zk: Client
    _views: States[TopicsView]
    _view: TopicsView

    def __init__(self, readers: ClientNetwork, writers: ClientNetwork, done: Counter[str]) -> None:
        self._readers = readers
        self._writers = writers
        self._done = done
        self._random = readers.random
        self._paths: set[str] = set()  # the znodes below `TOPICS`
        self._unreadable: set[str] = set()

    async def run(self) -> None:
        async with self._writers.client("topic writer") as writer:
            await writer.ensure_path(TOPICS)
            async with self._readers.client("topic watcher") as self._zk:
                await self._zk.sync()
                async with Topics(self._zk).watch() as self._views:
                    self._view = await self._views.receive()
                    for _ in range(ROUNDS):
                        await self._run_round(writer)

    async def _run_round(self, writer: Client) -> None:
        choose = self._random.choice
        self._readers.move_after_event = choose([0, 0, 0, 0.2])
        if choose([1, 0]):
            await self._expire_session()
            await self._poll()
        for _ in range(choose([0, 2, 6])):
            await self._write(writer)
            await self._poll()
        if self._unreadable:
            await self._receive(choose([0, 2 * UNREADABLE_SECONDS]))
        for path in sorted(self._unreadable):
            self._record("repaired ACL of a topic")
            await writer.set_acl(path, OPEN_ACL)
        self._unreadable.clear()
        await self._compare(await Topics(writer).view())

    # -- the writer -------------------------------------------------------------------------------------

    async def _write(self, writer: Client) -> None:
        """Never change an unreadable znode that the cache may hold, because only a reconnect reveals that."""
        name = self._random.choice(NAMES)
        topic = topic_path(name)
        partition = partition_path(name, 0)
        state = state_path(name, 0)
        leader_epoch = self._random.randrange(100)
        state_data = encode_state(PartitionState(1, leader_epoch, 1, (1,)))
        action = self._random.choice(["write", "write", "delete partition", "delete topic"])
        if topic not in self._paths:
            await self._create_topic(writer, topic)
            await self._create(writer, partitions_path(name))
        elif partition not in self._paths:
            await self._create(writer, partition)
        elif state not in self._paths:
            await self._create(writer, state, state_data)
        elif action == "write":
            await writer.set(state, state_data)
        else:
            await self._delete(writer, topic if action == "delete topic" else partition)

    async def _create_topic(self, writer: Client, path: str) -> None:
        is_readable = self._random.choice([True, False])
        await writer.create(
            path, encode_topic(TopicRecord({0: (1,)})), acl=OPEN_ACL if is_readable else UNREADABLE
        )
        self._paths.add(path)
        if not is_readable:
            self._unreadable.add(path)

    async def _create(self, writer: Client, path: str, data: bytes = b"") -> None:
        await writer.create(path, data)
        self._paths.add(path)

    async def _delete(self, writer: Client, root: str) -> None:
        for path in sorted(self._paths, reverse=True):
            if path.startswith(root):
                await writer.delete(path)
                self._paths.remove(path)
                self._unreadable.discard(path)

    # -- the watcher ------------------------------------------------------------------------------------

    async def _expire_session(self) -> None:
        session = self._zk.session
        with trio.fail_after(CATCH_UP_SECONDS):
            await session.state.wait_value(SessionState.CONNECTED)
            expired_id = session.id
            leader = await self._readers.ensemble.wait_leader()
            with suppress(LookupError):  # the session may have ended in the meantime
                await leader.expire_session(expired_id)
            await session.state.wait_value(
                lambda state: state is SessionState.CONNECTED and session.id != expired_id
            )
        self._record("expired session of a topic view")

    async def _poll(self) -> None:
        for _ in range(self._random.randrange(4)):
            await self._receive(self._random.uniform(0, 2 * LATENCY_SECONDS_MAX))

    async def _receive(self, seconds: float) -> None:
        with trio.move_on_after(seconds) as limit:
            self._view = await self._views.receive()
        self._done["cancelled waits"] += limit.cancelled_caught

    async def _compare(self, expected: TopicsView) -> None:
        deadline = trio.current_time() + CATCH_UP_SECONDS
        while self._view.stale or self._view != expected:
            assert trio.current_time() < deadline, (
                f"expected the current view {expected} within {CATCH_UP_SECONDS} seconds, "
                f"but the latest one is {self._view} with stale={self._view.stale}"
            )
            await self._receive(0.5)
        self._done["comparisons of topic views"] += 1

    def _record(self, fault: str) -> None:
        self._readers.faults[fault] += 1
        self._readers.note(fault)
