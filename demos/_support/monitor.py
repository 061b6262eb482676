"""Observes the broker cluster demo from outside, by watching znodes and polling each server's status.

The scenario's checks and the display both read this state, so neither relies on what the brokers report.

Synopsis::

    monitor = ClusterMonitor(zk, ensemble.servers)
    nursery.start_soon(monitor.follow)
    await monitor.until(lambda cluster: cluster.controller == 2, seconds=10)
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import trio

import coord
from coord.internal.guest.async_values import AsyncValue
from coord.recipes import Broker, BrokerInfo, BrokerRegistry, PartitionState, TopicPartition, Topics
from coord.recipes.kafka.records import CONTROLLER, CONTROLLER_EPOCH, decode_controller, decode_epoch
from coord.testing import LocalServer, Status

CONTROLLER_WRITE = "/demo/controller_write"
"""Each controller writes its id and epoch here. A former controller tries to overwrite them."""
REFUSED = "/demo/late_writes"
"""A former controller creates a child of this znode with the outcome of its late write."""
HEARTBEATS = "/demo/heartbeats"
"""Each broker writes periodically to its own child of this znode."""

POLL_SECONDS: Final = 0.1
HEARTBEATS_KEPT: Final = 1000
MODES: Final = {
    "leader": "is the leader",
    "follower": "is a follower",
    "waiting": "is waiting for a leader",
    "silent": "is down",
}


class Event(NamedTuple):
    at: float
    text: str


class ClusterMonitor:
    """The cluster as seen through `zk`. Times are in seconds since the start."""

    def __init__(self, zk: coord.Client, servers: Sequence[LocalServer]) -> None:
        self._zk = zk
        self._servers = servers
        self._registry = BrokerRegistry(zk)
        self._topics = Topics(zk)
        self._began = trio.current_time()
        self._changes = AsyncValue(0)
        self.brokers: dict[int, Broker] = {}
        self.known_brokers: dict[int, BrokerInfo] = {}
        """All brokers that have ever been registered."""
        self.controller: int | None = None
        self.controller_epoch = 0
        self.assignments: dict[TopicPartition, tuple[int, ...]] = {}
        self.partitions: dict[TopicPartition, PartitionState] = {}
        self.controller_writes: list[tuple[int, int]] = []
        """The (broker, epoch) of each observed write to `CONTROLLER_WRITE`, in order."""
        self.refused: dict[int, str] = {}
        self.servers: dict[int, Status] = {}
        self.heartbeats: deque[tuple[float, int]] = deque(maxlen=HEARTBEATS_KEPT)
        """The (time, broker) of the most recent heartbeats, in order."""
        self.messages: dict[TopicPartition, int] = {}
        """The number of messages that each partition has acknowledged to the producer."""
        self.events: list[Event] = []

    @property
    def now(self) -> float:
        return trio.current_time() - self._began

    @property
    def ids(self) -> frozenset[int]:
        return frozenset(self.brokers)

    @property
    def registrations(self) -> dict[int, int]:
        """The epoch of each registered broker: the zxid that created its znode."""
        return {broker_id: broker.epoch for broker_id, broker in self.brokers.items()}

    @property
    def leading_server(self) -> int | None:
        return next((server for server, status in self.servers.items() if status.mode == "leader"), None)

    def has_leader_without(self, server: int) -> bool:
        """Whether, ignoring `server`, one server is the leader and all others follow."""
        modes = sorted(status.mode for server_id, status in self.servers.items() if server_id != server)
        return modes == ["follower"] * (len(modes) - 1) + ["leader"]

    def writing_since(self, moment: float) -> frozenset[int]:
        """The brokers that have written after `moment`."""
        return frozenset(broker for when, broker in self.heartbeats if when > moment)

    def longest_pause(self, moment: float) -> float:
        """The longest time between two writes of the same broker, of which the second was after `moment`."""
        longest = 0.0
        latest = dict[int, float]()
        for when, broker in self.heartbeats:
            if when > moment:
                longest = max(longest, when - latest.get(broker, when))
            latest[broker] = when
        return longest

    def note(self, text: str) -> None:
        """Add an event to the list that the view displays."""
        self.events.append(Event(self.now, text))
        self._changes.value += 1

    def count_message(self, partition: TopicPartition) -> None:
        self.messages[partition] = self.messages.get(partition, 0) + 1
        self._changes.value += 1

    @property
    def topics(self) -> set[str]:
        return {partition.topic for partition in self.assignments}

    @property
    def racks(self) -> dict[int, str | None]:
        """The racks of all brokers that have ever been registered."""
        return {broker: info.rack for broker, info in self.known_brokers.items()}

    def led_by(self, broker: int) -> list[TopicPartition]:
        return [partition for partition, state in self.partitions.items() if state.leader == broker]

    def leads_its_share(self, broker: int) -> bool:
        """Whether the broker leads all partitions of which it is the preferred leader."""
        preferred = {partition for partition, replicas in self.assignments.items() if replicas[0] == broker}
        return preferred.issubset(self.led_by(broker))

    def all_partitions_led(self, live: frozenset[int]) -> bool:
        """Whether each partition has a leader in `live`, and exactly its live replicas are in sync."""
        return bool(self.partitions) and all(
            (state := self.partitions.get(partition)) is not None
            and state.leader in live
            and set(state.isr) == live.intersection(replicas)
            for partition, replicas in self.assignments.items()
        )

    def as_assigned(self) -> bool:
        """Whether each partition is led by its preferred leader, with all replicas in sync."""
        return bool(self.partitions) and all(
            (state := self.partitions.get(partition)) is not None
            and state.leader == replicas[0]
            and set(state.isr) == set(replicas)
            for partition, replicas in self.assignments.items()
        )

    async def until(self, condition: Callable[[ClusterMonitor], bool], *, seconds: float) -> None:
        """Wait until the observed state fulfils `condition`; raises `trio.TooSlowError`."""
        with trio.fail_after(seconds):
            await self._changes.wait_value(lambda _: condition(self))

    async def changed(self) -> None:
        await self._changes.wait_transition()

    # -- the watchers -------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Keep the state up to date until cancelled."""
        async with trio.open_nursery() as nursery:
            for server in self._servers:
                nursery.start_soon(self._follow_server, server)
            nursery.start_soon(self._follow_heartbeats)
            nursery.start_soon(self._follow_brokers)
            nursery.start_soon(self._follow_controller)
            nursery.start_soon(self._follow_epoch)
            nursery.start_soon(self._follow_topics)
            nursery.start_soon(self._follow_controller_writes)
            nursery.start_soon(self._follow_refusals)

    async def _follow_server(self, server: LocalServer) -> None:
        while True:
            status = await server.status()
            old = self.servers.get(server.id)
            self.servers[server.id] = status
            if old is None or old.mode != status.mode:
                self.note(f"server {server.id} {MODES.get(status.mode, status.mode)}")
            elif old != status:
                self._changes.value += 1
            await trio.sleep(POLL_SECONDS)

    async def _follow_heartbeats(self) -> None:
        await self._zk.ensure_path(HEARTBEATS)
        async with self._zk.add_watch(HEARTBEATS, recursive=True) as events:
            async for event in events:
                if isinstance(event, coord.WatchEvent) and event.path != HEARTBEATS:
                    self.heartbeats.append((self.now, int(event.path.rpartition("/")[2])))
                    self._changes.value += 1

    async def _follow_brokers(self) -> None:
        async with self._registry.watch() as views:
            async for view in views:
                self.brokers = view.brokers
                self.known_brokers |= {
                    broker.id: broker.info for broker in view.brokers.values() if broker.info
                }
                for broker in sorted(view.added):
                    self.note(f"broker {broker} has registered with epoch {view.brokers[broker].epoch:#x}")
                for broker in sorted(view.bounced):
                    self.note(
                        f"broker {broker} has registered again with epoch {view.brokers[broker].epoch:#x}"
                    )
                for broker in sorted(view.removed):
                    self.note(f"broker {broker} is no longer registered")

    async def _follow_controller(self) -> None:
        async with self._zk.watch_data(CONTROLLER) as nodes:
            async for node in nodes:
                self.controller = None if node is None else decode_controller(node.data)
                if node is None:
                    self.note("there is no controller")
                else:
                    self.note(f"broker {self.controller} is the controller")

    async def _follow_epoch(self) -> None:
        async with self._zk.watch_data(CONTROLLER_EPOCH) as nodes:
            async for node in nodes:
                if node is not None:
                    self.controller_epoch = decode_epoch(node.data)
                    self._changes.value += 1

    async def _follow_topics(self) -> None:
        async with self._topics.watch() as views:
            async for view in views:
                for topic in sorted(self.topics - view.topics.keys()):
                    self.note(f"topic {topic} was deleted")
                for topic in sorted(view.topics.keys() - self.topics):
                    self.note(f"topic {topic} was created with {len(view.topics[topic].replicas)} partitions")
                self.assignments = {
                    TopicPartition(topic, number): replicas
                    for topic, record in view.topics.items()
                    for number, replicas in record.replicas.items()
                }
                self._note_leaders(view.states)
                self.partitions = view.states
                self._changes.value += 1

    def _note_leaders(self, states: dict[TopicPartition, PartitionState]) -> None:
        for partition, state in states.items():
            old = self.partitions.get(partition)
            if old is None or old.leader != state.leader:
                leader = "no broker" if state.leader < 0 else f"broker {state.leader}"
                self.note(f"{leader} is the leader of {partition}")

    async def _follow_controller_writes(self) -> None:
        async with self._zk.watch_data(CONTROLLER_WRITE) as nodes:
            async for node in nodes:
                if node is not None and node.data:
                    broker, epoch = map(int, node.data.split())
                    self.controller_writes.append((broker, epoch))
                    self._changes.value += 1

    async def _follow_refusals(self) -> None:
        await self._zk.ensure_path(REFUSED)
        async with self._zk.watch_children(REFUSED) as states:
            async for names in states:
                for name in names or ():
                    if int(name) not in self.refused:
                        data, _ = await self._zk.get(f"{REFUSED}/{name}")
                        self.refused[int(name)] = data.decode()
                        self.note(f"broker {name} has attempted a write as a former controller")
