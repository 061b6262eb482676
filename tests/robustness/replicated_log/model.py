"""Runs the demo's replicated log under faults in virtual time. It must lose no acknowledged message.

The brokers with their follower trackers, the producers, the recipes, the clients and the server are the real
ones. Only the network between the brokers is simulated. A seed chooses the faults, their victims and trio's
scheduling.

In the end, every replica must have every acknowledged message. Throughout the run, every replica that the
controller could elect must have the latest ones, so the model finds a mistake even if no election follows it.
A replica that has restarted cannot be elected, so no acknowledgement may rely on its copy.

The guarantee has a premise: a partition always has an in-sync replica that is registered and has its data.
`Cluster.may_fail` chooses victims that keep it true. A delayed change to the ISR can still break it, so the
model observes the premise in the server's tree, and excuses the messages that were sent while it was broken
or before.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

import trio
from trio.testing import MockClock
from trio_util import AsyncBool

import coord
from coord.internal.tasks import leaf_exceptions
from coord.limits import FRAME_BYTES_MAX
from coord.recipes.kafka.records import CONTROLLER, broker_path, decode_state, state_path
from coord.testing import EmbeddedServer, embedded_server
from demos._support.cluster_client import ClusterClient, Json, RequestFailed
from demos._support.log import Log, LogBroker
from demos._support.producer import Acknowledgement, Producer, check_log
from demos._support.runner import CheckFailed
from recipes import (
    BrokerInfo,
    BrokerRegistry,
    Controller,
    Listener,
    NotEnoughReplicas,
    Registration,
    Term,
    TopicPartition,
    Topics,
)
from tests.support.proxy import Proxy
from tests.support.repeatable import repeatable

BROKERS: Final = (1, 2, 3, 4)
STANDBYS: Final = (1, 3)
TOPIC: Final = "orders"
ASSIGNMENT: Final = {0: [1, 2, 3], 1: [2, 3, 4]}
PARTITIONS: Final = [TopicPartition(TOPIC, number) for number in ASSIGNMENT]
SESSION_SECONDS: Final = 6.0
FAULTY_SECONDS: Final = 30.0
RECOVERY_SECONDS: Final = 60.0

Control = Callable[[coord.Client, Term], Awaitable[object]]


async def run_own_controller(zk: coord.Client, term: Term) -> None:
    """A controller as a user writes it. It does not carry out reassignments."""
    async with BrokerRegistry(zk).watch() as views:
        async for view in views:
            await Topics(zk).settle(term, view.ids, caught_up=())


@dataclass(frozen=True)
class Program:
    """The code of the brokers. A planted bug replaces a part of it."""

    broker: type[LogBroker] = LogBroker
    own_controller: Control = run_own_controller


class SlowProxy(Proxy):
    """A process's connection to the server. The cluster can delay each request and each reply."""

    def __init__(self, cluster: Cluster, process: Process, nursery: trio.Nursery) -> None:
        super().__init__(cluster.server.connect_string, nursery)
        self._cluster = cluster
        self._process = process
        self._is_writing_state = False

    async def _sent(self, connection, frame: bytes) -> bool:
        await self._process.is_connected.wait_value(True)
        self._cluster.note_request(self._process, frame)
        if leader := re.search(rb'"leader":(\d+)', frame):
            await self._cluster.delay_state_write(self._process, int(leader[1]))
            self._is_writing_state = True
        self._cluster.observe()
        return True

    async def _answered(self, connection, frame: bytes) -> bool:
        self._cluster.observe()
        if self._is_writing_state:
            self._is_writing_state = False
            await self._cluster.delay_by_chance("slow replies to a write", self._process)
        await self._process.is_connected.wait_value(True)
        return True


@dataclass(eq=False)
class Process:
    """One start of a broker. Its data ends with it."""

    id: int
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_connected: AsyncBool = field(default_factory=partial(AsyncBool, True))
    """False while its traffic with the server is held back."""
    is_reachable: AsyncBool = field(default_factory=partial(AsyncBool, True))
    """False while its traffic with the other brokers and the producer is held back."""
    logs: dict[str, Log] = field(default_factory=dict)
    proxy: SlowProxy | None = None
    zk: coord.Client | None = None
    me: Registration | None = None
    registered_at: float = math.inf
    broker: LogBroker | None = None
    handlers: trio.Nursery | None = None

    @property
    def is_healthy(self) -> bool:
        return self.broker is not None and self.is_connected.value and self.is_reachable.value

    async def run_broker(self) -> None:
        """Run the broker. Once it has ended, the process refuses requests, because `handlers` is closing."""
        try:
            await self.broker.run()
        finally:
            self.broker = None


class Cluster:
    """The brokers, their network and their faults."""

    def __init__(
        self, server: EmbeddedServer, nursery: trio.Nursery, run: ModelRun, random: Random, program: Program
    ) -> None:
        self.server = server
        self.processes: dict[int, Process] = {}
        self.producers: list[Producer] = []
        self.has_faults = False
        self.slow_producer = Process(0)
        """Only its connection to the server is used, to keep its view out of date."""
        self.excused_until = dict.fromkeys(PARTITIONS, -1.0)
        """The last time at which each partition had no in-sync replica that was registered with its data."""
        self._nursery = nursery
        self._record = run.record
        self._request_bytes_max = run.request_bytes_max
        self._random = random
        self._program = program
        self._has_own_controller = random.choice([False, False, True])
        self._race_probability = random.choice([0, 0.1, 0.3])

    # -- processes --------------------------------------------------------------------------------------

    def start(self, broker_id: int) -> None:
        self.processes[broker_id] = Process(broker_id)
        self._nursery.start_soon(self._run_process, self.processes[broker_id])

    async def _run_process(self, process: Process) -> None:
        with process.scope:
            async with trio.open_nursery() as proxy_nursery:
                process.proxy = SlowProxy(self, process, proxy_nursery)
                await process.proxy.start()
                async with coord.connect(process.proxy.hosts, timeout=SESSION_SECONDS) as process.zk:
                    await self._run_broker(process, process.zk)

    async def _run_broker(self, process: Process, zk: coord.Client) -> None:
        registry = BrokerRegistry(zk)
        info = BrokerInfo(process.id, [("PLAINTEXT", "broker", process.id)])
        # The ID hides that the data is lost, so the broker epochs alone must keep an empty replica out.
        registration = registry.register(info, disk_id="first")
        async with registration as process.me, trio.open_nursery() as process.handlers:
            process.registered_at = trio.current_time()
            process.broker = self._program.broker(zk, process.me, partial(self.send, process), process.logs)
            process.handlers.start_soon(self._campaign, zk, process.id)
            await process.run_broker()

    async def _campaign(self, zk: coord.Client, broker_id: int) -> None:
        if self._has_own_controller:
            await BrokerRegistry(zk).run_controller(broker_id, partial(self._program.own_controller, zk))
        else:
            await self.run_builtin_controller(zk, broker_id)

    async def run_builtin_controller(self, zk: coord.Client, broker_id: int) -> None:
        registry, controller = BrokerRegistry(zk), Controller(zk)

        async def take_over(term: Term) -> None:
            self._record("elected standbys", broker_id)
            await controller.run(term)

        if broker_id in STANDBYS:
            async with controller.standby():
                await registry.run_controller(broker_id, take_over)
        else:
            await registry.run_controller(broker_id, controller.run)

    async def kill(self, process: Process, *, ends_session: bool) -> None:
        """With `ends_session`, the server notices at once, so that the broker can restart quickly."""
        session_id = process.zk.session.id
        process.broker = None
        process.proxy.close()
        process.scope.cancel()
        self.observe()
        if ends_session and session_id in self.server.sessions():
            await self.server.expire_session(session_id)

    # -- the network between the brokers ----------------------------------------------------------------

    async def send(self, sender: Process | None, endpoint: Listener, request: Json) -> Json:
        """Deliver a request, even if its sender stops waiting for the reply."""
        receiver = self.processes[endpoint.port]
        if receiver.broker is None:
            raise RequestFailed("the connection was refused")
        replies, reply = trio.open_memory_channel(1)
        request = json.loads(json.dumps(request))
        receiver.handlers.start_soon(self._deliver, sender, receiver, request, replies)
        result = await reply.receive()
        if isinstance(result, RequestFailed):
            raise result
        if request["type"] == "copy":
            await self._delay_report(receiver, request)
        await self._travel(receiver, sender)
        return result

    async def _deliver(self, sender: Process | None, receiver: Process, request: Json, replies) -> None:
        await self._travel(sender, receiver)
        try:
            if receiver.broker is None:
                raise RequestFailed("the connection was closed")
            replies.send_nowait(await receiver.broker.handle(request))
        except RequestFailed as error:
            replies.send_nowait(error)
        except NotEnoughReplicas as error:  # The demo's broker expects no `min_in_sync`.
            replies.send_nowait(RequestFailed(str(error)))

    async def _travel(self, *ends: Process | None) -> None:
        is_slow = self.has_faults and self._random.random() < 0.02
        await trio.sleep(self._random.uniform(0, 2 if is_slow else 0.02))
        for process in filter(None, ends):
            await process.is_reachable.wait_value(True)

    # -- what the server knows --------------------------------------------------------------------------

    def _node(self, path: str):
        return self.server.server.replica.machine.tree.nodes.get(path)

    def state(self, partition: TopicPartition):
        node = self._node(state_path(*partition))
        return node and decode_state(*partition, node.data)

    def _intact_replicas(self, partition: TopicPartition) -> list[Process]:
        """The in-sync replicas that run, and have been registered since the state was written."""
        written = self._node(state_path(*partition)).mzxid
        return [
            process
            for process in map(self.processes.get, self.state(partition).isr)
            if process.broker is not None and process.me.epoch < written
            if (node := self._node(broker_path(process.id))) and node.czxid == process.me.epoch
        ]

    def note_request(self, sender: Process, frame: bytes) -> None:
        if len(frame) > self._request_bytes_max:
            self._record("oversized requests", sender.id)

    def observe(self) -> None:
        """Note whether the premise holds. Raise `CheckFailed` if an election could lose a message."""
        if not self.has_faults:
            return
        for partition in PARTITIONS:
            replicas = self._intact_replicas(partition)
            if not replicas:
                self.excused_until[partition] = trio.current_time()
            for producer in self.producers:
                for message in self.unexcused(partition, producer.acknowledged.get(partition, [])[-1:]):
                    self._check_copies(partition, message, replicas)
                    self._check_restarts(partition, message)

    def _check_copies(
        self, partition: TopicPartition, message: Acknowledgement, replicas: list[Process]
    ) -> None:
        for process in replicas:
            stored = next((log.messages for log in process.logs.values() if log.partition == partition), [])
            check_log(f"{partition} on broker {process.id}", stored, [message])

    def _check_restarts(self, partition: TopicPartition, message: Acknowledgement) -> None:
        """A message that is sent after an in-sync replica has restarted must wait for its removal."""
        written = self._node(state_path(*partition)).mzxid
        for process in map(self.processes.get, self.state(partition).isr):
            if process.registered_at < message.sent_at and process.me.epoch > written:
                raise CheckFailed(
                    f"{message.message} was acknowledged although broker {process.id} had restarted, "
                    f"and was still in the ISR of {partition}"
                )

    def unexcused(self, partition: TopicPartition, messages: list[Acknowledgement]) -> list[Acknowledgement]:
        return [message for message in messages if message.sent_at > self.excused_until[partition]]

    def may_fail(self, victim: Process) -> bool:
        """Whether every partition has another healthy in-sync replica."""
        return victim.is_healthy and all(
            any(other is not victim and other.is_healthy for other in self._intact_replicas(partition))
            for partition in PARTITIONS
        )

    # -- faults at random times -------------------------------------------------------------------------

    async def inject_faults(self, topics: Topics) -> None:
        faults = [self._crash, self._restart, self._pause, self._disconnect, self._isolate, self._depose]
        if not self._has_own_controller:
            faults += [partial(self._reassign, topics), partial(self._move_unnoticed, topics)]
        self.has_faults = True
        deadline = trio.current_time() + FAULTY_SECONDS
        async with trio.open_nursery() as nursery:
            while trio.current_time() < deadline:
                victim = self.processes[self._random.choice(BROKERS)]
                nursery.start_soon(self._inject, self._random.choice(faults), victim)
                await trio.sleep(self._random.uniform(0, 2))
        self._race_probability = 0

    async def _inject(self, fault: Callable[[Process], Awaitable[None]], victim: Process) -> None:
        if self.may_fail(victim):
            await fault(victim)

    async def _crash(self, victim: Process) -> None:
        self._record("kills", victim.id)
        await self.kill(victim, ends_session=False)
        await trio.sleep(self._random.uniform(0, 1.5 * SESSION_SECONDS))
        self.start(victim.id)

    async def _restart(self, victim: Process) -> None:
        self._record("quick restarts", victim.id)
        await self.kill(victim, ends_session=True)
        self.start(victim.id)

    async def _pause(self, victim: Process) -> None:
        await self._hold_traffic("pauses", victim, victim.is_connected, victim.is_reachable)

    async def _disconnect(self, victim: Process) -> None:
        """The broker and one producer still exchange requests, but do not learn of changes."""
        await self._hold_traffic(
            "outdated views", victim, victim.is_connected, self.slow_producer.is_connected
        )

    async def _move_unnoticed(self, topics: Topics, victim: Process) -> None:
        """Move the leadership away from a live broker, so that two leaders overlap."""
        targets = {
            partition: [*(broker for broker in replicas if broker != victim.id), victim.id]
            for partition in PARTITIONS
            if self.state(partition).leader == victim.id and len(replicas := self.state(partition).isr) == 3
        }
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._disconnect, victim)
            await self._request_reassignment(topics, targets)

    async def _isolate(self, victim: Process) -> None:
        """The broker stays registered, so the leaders have to remove it from the ISR."""
        await self._hold_traffic("isolated brokers", victim, victim.is_reachable)

    async def _hold_traffic(self, fault: str, victim: Process, *links: AsyncBool) -> None:
        self._record(fault, victim.id)
        for link in links:
            link.value = False
        await trio.sleep(self._random.choice([0.2, 0.5, 1.5]) * SESSION_SECONDS)
        for link in links:
            link.value = True

    async def _depose(self, client: Process) -> None:
        self._record("controller changes", "")
        async with coord.connect(self.server.connect_string) as zk:
            await zk.delete_recursive(CONTROLLER)

    async def _reassign(self, topics: Topics, new_leader: Process) -> None:
        others = [broker for broker in BROKERS if broker != new_leader.id]
        replicas = [new_leader.id, *self._random.sample(others, 2)]
        await self._request_reassignment(topics, {self._random.choice(PARTITIONS): replicas})

    async def _request_reassignment(self, topics: Topics, targets: dict[TopicPartition, list[int]]) -> None:
        with suppress(ValueError):  # a new replica is not registered
            await topics.reassign(targets)
            for partition, replicas in targets.items():
                self._record("reassignments", f"{partition} to {replicas}")

    # -- faults at the worst times ----------------------------------------------------------------------

    async def _delay_report(self, follower: Process, request: Json) -> None:
        """Sometimes restart a follower while its report that it has caught up is on the way."""
        if follower.id not in self.state(TopicPartition(*request["partition"])).isr:
            await self._restart_by_chance("restarts during a report", follower)

    async def delay_state_write(self, writer: Process, leader: int) -> None:
        """Sometimes restart a broker while a write to a partition's state is on the way."""
        victim = self.processes[self._random.choice([leader, self._random.choice(BROKERS)])]
        if victim is not writer:
            await self._restart_by_chance("restarts during a write", victim)
        await self.delay_by_chance("slow writes", writer)

    async def delay_by_chance(self, fault: str, writer: Process) -> None:
        """Sometimes let a leader work for a while with another ISR than the one that the server has."""
        has_lagging_broker = not all(process.is_reachable.value for process in self.processes.values())
        probability = 1 if has_lagging_broker else self._race_probability  # lagging followers are rare
        if self.has_faults and self._random.random() < probability:
            self._record(fault, writer.id)
            await trio.sleep(0.5)

    async def _restart_by_chance(self, fault: str, victim: Process) -> None:
        if self.has_faults and self._random.random() < self._race_probability and self.may_fail(victim):
            self._record(fault, victim.id)
            self._nursery.start_soon(self._inject, self._restart, victim)
            await trio.sleep(0.3)


class ModelRun:
    """One seed. `trace` gets a line for each fault."""

    cluster_class = Cluster
    request_bytes_max = FRAME_BYTES_MAX

    def __init__(
        self, seed: int, program: Program, trace: Callable[[str], object] = lambda line: None
    ) -> None:
        self.counts: Counter[str] = Counter()
        self._seed = seed
        self._program = program
        self._trace = trace

    def record(self, fault: str, victim: object) -> None:
        self.counts[fault] += 1
        self._trace(f"{trio.current_time():7.3f} {fault}: {victim}")

    def run(self) -> None:
        """Raise `CheckFailed` if a message is lost, and AssertionError if the cluster does not recover."""
        clock = MockClock(autojump_threshold=0)
        try:
            with repeatable(self._seed, clock):
                trio.run(self._main, clock=clock)
        except ExceptionGroup as group:
            first, *_ = leaf_exceptions(group)
            raise first from None

    async def _main(self) -> None:
        async with (
            embedded_server(tick_time=1, jute_maxbuffer=self.request_bytes_max) as server,
            coord.connect(server.connect_string, timeout=20) as zk,
            trio.open_nursery() as nursery,
        ):
            cluster = self.cluster_class(server, nursery, self, Random(self._seed), self._program)
            proxy = SlowProxy(cluster, cluster.slow_producer, nursery)
            await proxy.start()
            async with coord.connect(proxy.hosts, timeout=20) as slow_zk:
                await self._produce_under_faults(cluster, zk, slow_zk)
            nursery.cancel_scope.cancel()

    async def _produce_under_faults(self, cluster: Cluster, *sessions: coord.Client) -> None:
        clients = [ClusterClient(zk, partial(cluster.send, None)) for zk in sessions]
        producers = [
            Producer(client, TOPIC, prefix, on_acknowledged=lambda partition: cluster.observe())
            for client, prefix in zip(clients, "AB", strict=True)
        ]
        cluster.producers += producers
        await clients[0].topics.create(TOPIC, ASSIGNMENT)
        for broker in BROKERS:
            cluster.start(broker)
        async with trio.open_nursery() as nursery:
            for client, producer in zip(clients, producers, strict=True):
                nursery.start_soon(client.follow)
                nursery.start_soon(producer.run)
            await _wait_until_recovered(cluster, clients[0], producers[0])
            await cluster.inject_faults(clients[0].topics)
            for client, producer in zip(clients, producers, strict=True):
                await _wait_until_recovered(cluster, client, producer)
                await self._check(cluster, producer)
            nursery.cancel_scope.cancel()

    async def _check(self, cluster: Cluster, producer: Producer) -> None:
        expected = {
            partition: cluster.unexcused(partition, messages)
            for partition, messages in producer.acknowledged.items()
        }
        checked = sum(map(len, expected.values()))
        self.counts.update({"checked messages": checked, "excused messages": producer.total - checked})
        await producer.check(expected)


async def _wait_until_recovered(cluster: Cluster, client: ClusterClient, producer: Producer) -> None:
    """Wait until all partitions acknowledge messages, and have three replicas that are all in sync."""
    began = trio.current_time()

    def replicas(partition: TopicPartition) -> tuple[int, ...]:
        record = client.view.value.topics.get(partition.topic)
        return () if record is None else record.replicas.get(partition.partition, ())

    def has_recovered() -> bool:
        if not all(process.is_healthy for process in cluster.processes.values()):
            return False
        return producer.has_written_since(began) and all(
            len(cluster.state(partition).isr) == len(replicas(partition)) == 3 for partition in PARTITIONS
        )

    while not has_recovered():
        assert trio.current_time() < began + RECOVERY_SECONDS, f"no recovery: {client.view.value}"
        await trio.sleep(0.2)
