"""The steps of the broker cluster demo. Each step injects an event and waits for the expected outcome.

Outcomes are checked against the znodes and the servers' status, not against what the brokers report. Each
step returns a description of what it observed, or raises `CheckFailed`. A producer runs until the last step,
and every partition must acknowledge a new message after each earlier step.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

import coord
from coord.recipes import Topics, assign
from coord.recipes.kafka.records import BROKERS, deletion_marker_path, state_path, topic_path
from coord.testing import LocalEnsemble

from .cluster_client import ClusterClient
from .kafka import SESSION_SECONDS as KAFKA_SESSION_SECONDS
from .kafka import KafkaCluster
from .monitor import ClusterMonitor
from .processes import BrokerProcesses
from .producer import Producer
from .runner import CheckFailed
from .transport import send

ORDERS: Final = "orders"
PAYMENTS: Final = "payments"
REPLICATION: Final = 3
"""The replication factor. It allows two of the four brokers to be down at the same time."""
HOLD_SECONDS: Final = 4.0
"""After this time, a session that was not kept alive has expired, including the servers' grace period."""
STEP_SECONDS: Final = 60.0
"""The deadline of each step, for a busy machine. On an idle one, no step takes 5 seconds."""


@dataclass
class Step:
    """One step. `seconds` is the time that it took, or None if it has not finished."""

    title: str
    observed: str = ""
    seconds: float | None = None
    failed: bool = False


class Scenario:
    """Runs the steps in order; `steps` shows the progress."""

    def __init__(
        self,
        zk: coord.Client,
        ensemble: LocalEnsemble,
        cluster: BrokerProcesses,
        monitor: ClusterMonitor,
        pause: float = 0.0,
    ) -> None:
        """`zk` is the client that creates topics. `pause` is the delay after each step, in seconds."""
        self._zk = zk
        self._topics = Topics(zk)
        self._servers = {server.id: server for server in ensemble.servers}
        self._cluster = cluster
        self._monitor = monitor
        self._broker_ids = frozenset(cluster.racks)
        self._pause = pause
        self._client = ClusterClient(zk, send)
        self._producer = Producer(self._client, ORDERS, "message", monitor.count_message)
        self._producer_scope = trio.CancelScope()
        self._producer_stopped = trio.Event()
        self._actions = self._script()
        self.steps = [Step(title) for title, _ in self._actions]
        # A step sets these ids and epochs for a later step.
        self._shut_down: int
        self._shut_down_epoch: int
        self._killed: int
        self._killed_server: int
        self._killed_controller: int
        self._frozen: int
        self._frozen_epoch: int
        self._frozen_controller: int
        self._frozen_controller_epoch: int

    def _script(self) -> list[tuple[str, Callable[[], Awaitable[str]]]]:
        """Return the title of each step, and the method that runs and checks it."""
        return [
            ("Four brokers register and elect a controller", self._start_cluster),
            ("A second topic is created, with replicas in both racks", self._create_topic),
            ("A broker hands over its partitions and shuts down", self._shut_down_broker),
            ("The broker restarts empty and copies the log", self._restart_broker),
            ("The leader of the three servers is killed", self._kill_server),
            ("A broker is killed", self._kill_broker),
            ("Another broker is frozen until its session expires", self._freeze_broker),
            ("The frozen broker resumes and registers again", self._resume_broker),
            ("The controller is frozen until its session expires", self._freeze_controller),
            ("The former controller resumes and attempts a write", self._resume_controller),
            ("The new controller is killed", self._kill_controller),
            ("The killed server restarts", self._restart_server),
            ("The killed brokers restart empty and copy the log", self._restart_all),
            ("The second topic is deleted", partial(self._delete_topic, PAYMENTS)),
            ("The acknowledged messages are read back", self._check_messages),
        ]

    @property
    def done(self) -> bool:
        return all(step.seconds is not None for step in self.steps)

    async def run(self) -> None:
        """Run the producer and all steps. This stops at the first step that fails."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._client.follow)
            nursery.start_soon(self._run_producer)
            await self._run_steps()
            nursery.cancel_scope.cancel()

    async def _run_producer(self) -> None:
        with self._producer_scope:
            await self._producer.run()
        self._producer_stopped.set()

    async def _run_steps(self) -> None:
        for step, (_, action) in zip(self.steps, self._actions, strict=True):
            self._monitor.note(f"* {step.title}")
            began = trio.current_time()
            try:
                step.observed = await action()
                await self._wait_for_messages()
            except CheckFailed as error:
                step.failed = True
                self._monitor.note(str(error))
                return
            step.seconds = trio.current_time() - began
            self._monitor.note(f"  {step.observed}")
            await trio.sleep(self._pause)

    async def _wait_for_messages(self) -> None:
        if self._producer_stopped.is_set():
            return
        now = trio.current_time()
        await self._until(lambda _: self._producer.has_written_since(now))
        self._monitor.note(f"all partitions accept writes; {self._producer.total} messages are acknowledged")

    async def _check_messages(self) -> str:
        """Stop the producer first, so that the check covers every message that was ever acknowledged."""
        self._producer_scope.cancel()
        await self._producer_stopped.wait()
        total = self._producer.total
        self._monitor.note(f"the producer has stopped; {total} messages are acknowledged")
        with trio.move_on_after(STEP_SECONDS):
            await self._producer.check(self._producer.acknowledged)
            return f"All {total} messages are on every in-sync replica, in order."
        raise CheckFailed(f"the replicas could not be read within {STEP_SECONDS:.0f} s")

    async def _until(self, condition: Callable[[ClusterMonitor], bool]) -> None:
        try:
            await self._monitor.until(condition, seconds=STEP_SECONDS)
        except trio.TooSlowError:
            raise CheckFailed(f"the expected result did not occur within {STEP_SECONDS:.0f} s") from None

    def _pick_broker(self) -> int:
        """A live broker that leads partitions and is not the controller."""
        monitor = self._monitor
        return max(
            broker for broker in monitor.ids if broker != monitor.controller and monitor.led_by(broker)
        )

    async def _start_cluster(self) -> str:
        for broker in sorted(self._broker_ids):
            await self._cluster.start(broker)
        await self._until(
            lambda cluster: cluster.ids == self._broker_ids and cluster.controller in self._broker_ids
        )
        await self._topics.create(ORDERS, self._assign(partitions=6))
        await self._until(lambda cluster: ORDERS in cluster.topics and cluster.as_assigned())
        controller, epoch = self._current_controller()
        led = len(self._monitor.partitions)
        return (
            f"Broker {controller} is the controller in epoch {epoch}, and all {led} partitions have leaders."
        )

    def _assign(self, *, partitions: int) -> dict[int, tuple[int, ...]]:
        racks = self._monitor.racks
        return assign(self._broker_ids, partitions=partitions, replication=REPLICATION, racks=racks)

    async def _create_topic(self) -> str:
        racks = self._monitor.racks
        await self._topics.create(PAYMENTS, self._assign(partitions=3))
        await self._until(lambda cluster: PAYMENTS in cluster.topics and cluster.as_assigned())
        spread = {frozenset(racks[broker] for broker in ids) for ids in self._monitor.assignments.values()}
        if spread != {frozenset(racks.values())}:
            raise CheckFailed("a partition has no replica in one of the racks")
        return (
            f"Each partition of {PAYMENTS} has a leader, and replicas in racks {' and '.join(self._racks())}."
        )

    def _racks(self) -> list[str]:
        return sorted({rack for rack in self._monitor.racks.values() if rack})

    async def _shut_down_broker(self) -> str:
        broker = self._pick_broker()
        before = self._monitor.partitions
        led = len(self._monitor.led_by(broker))
        self._shut_down, self._shut_down_epoch = broker, self._monitor.brokers[broker].epoch
        await self._cluster.terminate(broker)
        await self._until(
            lambda cluster: (
                broker not in cluster.ids
                and not any(broker in state.isr for state in cluster.partitions.values())
            )
        )
        deregistered = await self._zk.exists(BROKERS)
        assert deregistered is not None
        for partition, state in self._monitor.partitions.items():
            written = await self._zk.exists(state_path(*partition))
            if written is None or written.mzxid > deregistered.pzxid:
                raise CheckFailed(f"the broker deregistered before {partition} had a new leader")
            if state.leader_epoch > before[partition].leader_epoch + 1:
                raise CheckFailed(f"{partition} was without a leader for a moment")
        await self._cluster.wait_for_exit(broker)
        return f"Other brokers took over {_partitions(led)} from broker {broker} before it deregistered."

    async def _restart_broker(self) -> str:
        broker, old = self._shut_down, self._shut_down_epoch
        await self._cluster.start(broker)
        await self._until(lambda cluster: broker in cluster.ids and cluster.as_assigned())
        return self._describe_return(broker, old)

    def _describe_return(self, broker: int, old_epoch: int) -> str:
        if self._monitor.brokers[broker].epoch <= old_epoch:
            raise CheckFailed(f"broker {broker} has no new broker epoch")
        led = _partitions(len(self._monitor.led_by(broker)))
        return f"Broker {broker} has a new broker epoch, is in sync, and leads {led}."

    async def _kill_server(self) -> str:
        monitor, leader = self._monitor, self._monitor.leading_server
        assert leader is not None
        self._killed_server = leader
        before = monitor.registrations
        controller_term = self._current_controller()
        await self._servers[leader].kill()
        killed = monitor.now
        await self._until(
            lambda cluster: (
                cluster.has_leader_without(leader) or self._sessions_changed(before, controller_term)
            )
        )
        took = monitor.now - killed
        await self._until(
            lambda cluster: (
                cluster.now > killed + HOLD_SECONDS or self._sessions_changed(before, controller_term)
            )
        )
        now = monitor.now
        await self._until(
            lambda cluster: (
                cluster.writing_since(now) == self._broker_ids
                or self._sessions_changed(before, controller_term)
            )
        )
        if self._sessions_changed(before, controller_term):
            raise CheckFailed("a broker lost its registration, or the controller changed")
        pause = monitor.longest_pause(killed)
        return (
            f"Server {monitor.leading_server} took over after {took:.2f} s. No broker lost its session, "
            f"and their writes to znodes paused for at most {pause:.2f} s."
        )

    def _sessions_changed(self, registrations: dict[int, int], controller_term: tuple[int, int]) -> bool:
        """Whether a broker's registration or the controller differs from the given earlier state."""
        monitor = self._monitor
        return (
            monitor.registrations != registrations
            or (monitor.controller, monitor.controller_epoch) != controller_term
        )

    async def _restart_server(self) -> str:
        server, monitor = self._killed_server, self._monitor
        written = max(status.zxid for status in monitor.servers.values())
        await self._servers[server].start()
        await self._until(
            lambda cluster: (
                cluster.has_leader_without(0)
                and cluster.servers[server].mode == "follower"
                and cluster.servers[server].zxid >= written
            )
        )
        return f"Server {server} is a follower, and has caught up with the other servers."

    async def _kill_broker(self) -> str:
        self._killed = self._pick_broker()
        led = self._monitor.led_by(self._killed)
        await self._cluster.kill(self._killed)
        return await self._wait_for_failover(self._killed, len(led))

    async def _wait_for_failover(self, broker: int, led: int) -> str:
        await self._until(
            lambda cluster: broker not in cluster.ids and cluster.all_partitions_led(cluster.ids)
        )
        return f"Other brokers took over {_partitions(led)} from broker {broker}."

    async def _freeze_broker(self) -> str:
        self._frozen = self._pick_broker()
        self._frozen_epoch = self._monitor.brokers[self._frozen].epoch
        led = self._monitor.led_by(self._frozen)
        self._cluster.freeze(self._frozen)
        return await self._wait_for_failover(self._frozen, len(led))

    async def _resume_broker(self) -> str:
        broker, old = self._frozen, self._frozen_epoch
        self._cluster.resume(broker)
        await self._until(
            lambda cluster: (
                broker in cluster.ids
                and cluster.brokers[broker].epoch > old
                and cluster.all_partitions_led(cluster.ids)
                and cluster.leads_its_share(broker)
            )
        )
        return self._describe_return(broker, old)

    async def _freeze_controller(self) -> str:
        self._frozen_controller, self._frozen_controller_epoch = self._current_controller()
        self._cluster.freeze(self._frozen_controller)
        return await self._wait_for_new_controller(self._frozen_controller, self._frozen_controller_epoch)

    def _current_controller(self) -> tuple[int, int]:
        assert self._monitor.controller is not None
        return self._monitor.controller, self._monitor.controller_epoch

    async def _wait_for_new_controller(self, old: int, old_epoch: int) -> str:
        await self._until(
            lambda cluster: (
                cluster.controller not in (None, old)
                and cluster.controller_epoch == old_epoch + 1
                and bool(cluster.controller_writes)
                and cluster.controller_writes[-1] == (cluster.controller, cluster.controller_epoch)
                and old not in cluster.ids
                and cluster.all_partitions_led(cluster.ids)
            )
        )
        controller, epoch = self._current_controller()
        return f"Broker {controller} replaced broker {old} as the controller, in epoch {epoch}."

    async def _resume_controller(self) -> str:
        old = self._frozen_controller
        last_write = self._monitor.controller_writes[-1]
        writes_before = len(self._monitor.controller_writes)
        self._cluster.resume(old)
        await self._until(
            lambda cluster: (
                old in cluster.refused
                and old in cluster.ids
                and cluster.all_partitions_led(cluster.ids)
                and cluster.leads_its_share(old)
            )
        )
        if self._monitor.controller_writes[writes_before - 1 :] != [last_write]:
            raise CheckFailed("the former controller's write was accepted")
        epoch = self._frozen_controller_epoch
        return f"The server rejected the write that broker {old} made in controller epoch {epoch}."

    async def _kill_controller(self) -> str:
        old, epoch = self._current_controller()
        await self._cluster.kill(old)
        self._killed_controller = old
        return await self._wait_for_new_controller(old, epoch)

    async def _restart_all(self) -> str:
        return await self._restart(self._killed, self._killed_controller)

    async def _restart(self, *brokers: int) -> str:
        for broker in brokers:
            await self._cluster.start(broker)
        await self._until(lambda cluster: cluster.ids == self._broker_ids and cluster.as_assigned())
        count = len(self._monitor.partitions)
        return f"All replicas are in sync, and all {count} partitions have their preferred leaders."

    async def _delete_topic(self, topic: str) -> str:
        await self._topics.delete(topic)
        await self._until(lambda cluster: topic not in cluster.topics)
        path = topic_path(topic)
        with trio.fail_after(STEP_SECONDS):
            async with self._zk.watch_exists(deletion_marker_path(topic)) as markers:
                async for marker in markers:
                    if marker is None:
                        break
        if await self._zk.exists(path, linearizable=True) is not None:
            raise CheckFailed(f"{path} still exists")
        return f"The controller deleted {path} and its partitions."


def _partitions(count: int) -> str:
    return "1 partition" if count == 1 else f"{count} partitions"


KAFKA_MARGIN_SECONDS: Final = 2.0
"""How much longer than the session timeout the scenario waits for Kafka's sessions to expire."""


class KafkaScenario(Scenario):
    """The scenario for Apache Kafka's brokers. It has no producer, and omits the steps that need the demo
    brokers' own writes."""

    async def run(self) -> None:
        await self._run_steps()

    async def _wait_for_messages(self) -> None:
        """The demo's producer does not speak Kafka's protocol."""

    def _script(self) -> list[tuple[str, Callable[[], Awaitable[str]]]]:
        return [
            ("Kafka's brokers register and elect a controller", self._start_cluster),
            ("A broker hands over its partitions and shuts down", self._shut_down_broker),
            ("The broker restarts", self._restart_broker),
            ("The leader of the three servers is killed", self._kill_server),
            ("Kafka's controller is killed", self._kill_controller),
            ("The killed server restarts", self._restart_server),
            ("The killed broker restarts", self._restart_all),
            ("The topic is deleted", partial(self._delete_topic, ORDERS)),
        ]

    async def _shut_down_broker(self) -> str:
        broker = self._pick_broker()
        self._shut_down, self._shut_down_epoch = broker, self._monitor.brokers[broker].epoch
        led = len(self._monitor.led_by(broker))
        assert isinstance(self._cluster, KafkaCluster)
        await self._cluster.started(broker)
        await self._cluster.terminate(broker)
        await self._cluster.wait_for_exit(broker)
        return await self._wait_for_failover(broker, led)

    async def _kill_server(self) -> str:
        monitor, leader = self._monitor, self._monitor.leading_server
        assert leader is not None
        self._killed_server = leader
        before = monitor.registrations
        controller_term = self._current_controller()
        await self._servers[leader].kill()
        killed = monitor.now
        await self._until(lambda cluster: cluster.has_leader_without(leader))
        took = monitor.now - killed
        await trio.sleep(
            KAFKA_SESSION_SECONDS + KAFKA_MARGIN_SECONDS
        )  # long enough for a lost session to expire
        if self._sessions_changed(before, controller_term):
            raise CheckFailed("a broker lost its registration, or the controller changed")
        return f"Server {monitor.leading_server} took over after {took:.2f} s. No broker lost its session."

    async def _wait_for_new_controller(self, old: int, old_epoch: int) -> str:
        await self._until(
            lambda cluster: (
                cluster.controller not in (None, old)
                and cluster.controller_epoch > old_epoch
                and cluster.all_partitions_led(cluster.ids - {old})
            )
        )
        controller, epoch = self._current_controller()
        return f"Broker {controller} replaced broker {old} as the controller, in epoch {epoch}."

    async def _restart_all(self) -> str:
        return await self._restart(self._killed_controller)
