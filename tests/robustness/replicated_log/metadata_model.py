"""Runs the demo's replicated log while its metadata is lost, restored and damaged, and its replicas move.

Unlike in `model`, the brokers have disks, which survive restarts. No acknowledged message may be lost, and:

- A broker discards a replica only if the server's tree has shown that it was deleted or moved away.
- In the end, a broker has only its assigned replicas, and those whose removal a restore has undone or lost.

A restore rewrites the tree of the running server, so zxids keep increasing, as with `coord restore`. The
operator then follows docs/howto/broker_data.md.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import trio

import coord
from coord.client.retry import Retry
from coord.recipes.kafka.records import (
    REMOVALS,
    TopicRecord,
    decode_state,
    decode_topic,
    encode_topic,
    partition_path,
    state_path,
    topic_path,
)
from coord.recipes.kafka.views import decode_or_none
from demos._support.cluster_client import ClusterClient
from demos._support.log import Log
from demos._support.producer import Producer
from demos._support.runner import CheckFailed
from recipes import BrokerInfo, BrokerRegistry, TopicPartition, Topics, WrongCluster
from tests.robustness.replicated_log.model import (
    ASSIGNMENT,
    BROKERS,
    PARTITIONS,
    RECOVERY_SECONDS,
    TOPIC,
    Cluster,
    ModelRun,
    Process,
)
from tests.support import waiting

SCRATCH: Final = "scratch"
"""A topic that is deleted and created again."""


async def until(condition: Callable[[], object]) -> None:
    with trio.fail_after(RECOVERY_SECONDS):  # in virtual time
        await waiting.until(condition, interval=0.2)


class Disk(dict):
    """A broker's logs by name, and the cluster's ID."""

    cluster_id: str | None = None

    def __init__(self, on_discard: Callable[[Log], None]) -> None:
        super().__init__()
        self._on_discard = on_discard

    def __delitem__(self, name: str) -> None:
        self._on_discard(self.pop(name))

    def inventory(self, broker: int) -> bytes:
        replicas = [
            {
                **log.partition._asdict(),
                "topic_id": log.topic_id,
                "leader_epoch": log.leader_epoch,
                "last_entry_epoch": log.last_entry_epoch,
                "length": len(log.messages),
            }
            for log in self.values()
        ]
        fields = {"version": 1, "cluster_id": self.cluster_id, "broker_id": broker, "replicas": replicas}
        return json.dumps(fields).encode()


class MetadataCluster(Cluster):
    def __init__(self, *args) -> None:
        super().__init__(*args)
        self.disks = {broker: Disk(partial(self._check_discard, broker)) for broker in BROKERS}
        self.deleted_ids: set[str] = set()
        self.excused: set[tuple[int, str]] = set()
        """The logs, by broker and name, that had no assignment after a restore."""
        self._leaving: dict[tuple[int, str, TopicPartition], int] = {}
        """The last leader epoch in which a move was taking each replica away."""
        self._race_probability = 0

    async def _run_broker(self, process: Process, zk: coord.Client) -> None:
        registry, disk = BrokerRegistry(zk), self.disks[process.id]
        info = BrokerInfo(process.id, [("PLAINTEXT", "broker", process.id)])
        try:
            async with (
                registry.register(info, cluster_id=disk.cluster_id, disk_id="first") as process.me,
                trio.open_nursery() as process.handlers,
            ):
                disk.cluster_id = process.me.cluster_id
                process.broker = self._program.broker(zk, process.me, partial(self.send, process), disk)
                process.handlers.start_soon(self.run_builtin_controller, zk, process.id)
                await process.run_broker()
        except* WrongCluster:
            self._record("refused brokers", process.id)

    async def _delay_report(self, follower: Process, request) -> None:
        """The races with restarts are the subject of the other model."""

    async def delay_by_chance(self, fault: str, writer: Process) -> None:
        """Slow writes to a state are also the subject of the other model."""

    # -- what the server knows --------------------------------------------------------------------------

    def record_of(self, topic: str) -> TopicRecord:
        node = self._node(topic_path(topic))
        return (node and decode_or_none(decode_topic, topic, node.data)) or TopicRecord({})

    def state(self, partition: TopicPartition):
        node = self._node(state_path(*partition))
        return node and decode_or_none(decode_state, *partition, node.data)

    def paths(self) -> list[str]:
        """The paths of the cluster's znodes, parents first."""
        nodes = self.server.server.replica.machine.tree.nodes
        return sorted(path for path in nodes if path.strip("/") and not path.startswith("/zookeeper"))

    def persistent_znodes(self) -> dict[str, bytes]:
        return {path: self._node(path).data for path in self.paths() if not self._node(path).owner}

    def observe(self) -> None:
        for topic in (TOPIC, SCRATCH):
            record = self.record_of(topic)
            for number, brokers in record.removing.items():
                if state := self.state(partition := TopicPartition(topic, number)):
                    for broker in brokers:
                        self._leaving[broker, record.topic_id, partition] = state.leader_epoch

    def is_assigned(self, broker: int, log: Log) -> bool:
        record = self.record_of(log.partition.topic)
        return record.topic_id == log.topic_id and broker in record.replicas.get(log.partition.partition, ())

    def _check_discard(self, broker: int, log: Log) -> None:
        self._record("discarded replicas", f"{log.partition} on {broker}")
        state = self.state(log.partition)
        is_in_sync = self.is_assigned(broker, log) and state and broker in state.isr
        has_moved = log.leader_epoch <= self._leaving.get((broker, log.topic_id, log.partition), -1)
        if is_in_sync or not (has_moved or log.topic_id in self.deleted_ids):
            raise CheckFailed(f"broker {broker} has discarded {log.partition}, which it had to keep")

    def unassigned_logs(self) -> set[tuple[int, str]]:
        return {
            (broker, name)
            for broker, disk in self.disks.items()
            for name, log in disk.items()
            if not self.is_assigned(broker, log)
        }

    def is_settled(self) -> bool:
        """Whether all brokers run, nothing is moving, and all replicas are in sync."""
        record = self.record_of(TOPIC)
        return (
            all(process.is_healthy for process in self.processes.values())
            and not record.reassigning
            and self._node("/admin/reassign_partitions") is None
            and all(
                self.state(key) and len(self._intact_replicas(key)) == len(record.replicas[key.partition])
                for key in PARTITIONS
            )
        )


class Operator:
    """Changes, damages and repairs the cluster, one episode at a time."""

    def __init__(self, cluster: MetadataCluster, zk: coord.Client) -> None:
        self._cluster = cluster
        self._zk = zk
        self._topics = Topics(zk)
        self._random = cluster._random
        self._record = cluster._record
        self._backups: list[dict[str, bytes]] = []

    async def run(self) -> None:
        episodes = [self._lose, self._restore, self._damage, self._omit, self._lose_state, self._drain]
        episodes += [self._move, self._move, self._move_and_return, self._recreate, self._recreate]
        self._random.shuffle(episodes)
        for episode in episodes:
            await self.wait_until_settled()
            self._back_up()
            await episode()

    async def wait_until_settled(self) -> None:
        await until(self._cluster.is_settled)

    def _back_up(self) -> None:
        self._backups.append(self._cluster.persistent_znodes())

    def _victim(self) -> Process:
        return self._cluster.processes[self._random.choice(BROKERS)]

    # -- changes ----------------------------------------------------------------------------------------

    async def _with_fault(self, change) -> None:
        cluster = self._cluster
        fault = self._random.choice([cluster._crash, cluster._restart, cluster._isolate, cluster._depose])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fault, self._victim())
            await trio.sleep(self._random.uniform(0, 1))
            await change()
            await trio.sleep(self._random.uniform(0, 1))
            self._back_up()  # it may have a pending move, or a removal that is confirmed later

    async def _move(self) -> None:
        await self._with_fault(partial(self._cluster._reassign, self._topics, self._victim()))

    async def _move_and_return(self) -> None:
        """Move a partition away from a broker that is down, and back as soon as it registers."""
        partition, cluster = self._random.choice(PARTITIONS), self._cluster
        *others, broker = replicas = cluster.record_of(TOPIC).replicas[partition.partition]
        await cluster.kill(cluster.processes[broker], ends_session=True)
        await self._topics.reassign({partition: others})
        await self._topics.wait_for_moves(timeout=RECOVERY_SECONDS)
        self._back_up()
        cluster.start(broker)
        while True:
            with Retry(ValueError):  # the broker is not registered yet
                await self._topics.reassign({partition: replicas})
                break
        self._record("returning replicas", f"{partition} to {broker}")

    async def _drain(self) -> None:
        victim, is_dead = self._victim(), self._random.random() < 0.5
        for partition in PARTITIONS:  # a restore may have added a replica
            replicas = self._cluster.record_of(TOPIC).replicas[partition.partition]
            await self._topics.reassign({partition: replicas[:3]})
        await self.wait_until_settled()
        self._record("drained brokers", victim.id)
        if is_dead:
            await self._cluster.kill(victim, ends_session=True)
        await self._topics.execute_plan(await self._topics.plan_moves(drain=[victim.id]), batch_size=1)
        await self._topics.wait_for_moves(timeout=RECOVERY_SECONDS)
        assert all(victim.id not in ids for ids in (await self._topics.assignments()).values())
        if is_dead:
            self._cluster.start(victim.id)

    async def _recreate(self) -> None:
        async def recreate() -> None:
            self._record("recreated topics", SCRATCH)
            self._cluster.deleted_ids.add(self._cluster.record_of(SCRATCH).topic_id)
            with suppress(coord.NoNode):
                await self._topics.delete(SCRATCH)
            await self._topics.wait_for_deletion(SCRATCH, timeout=RECOVERY_SECONDS)
            await self._topics.create(SCRATCH, {0: self._random.sample(BROKERS, 2)})

        await self._with_fault(recreate)

    # -- damage -----------------------------------------------------------------------------------------

    async def _edit_and_repair(self, path: str, edit: Callable[[bytes], bytes]) -> None:
        data, stat = await self._zk.get(path)
        await self._zk.set(path, edit(data), version=stat.version)
        await self._cluster._restart(self._victim())
        await trio.sleep(self._random.uniform(1, 3))
        await self._zk.set(path, data)

    async def _damage(self) -> None:
        self._record("damaged records", TOPIC)
        await self._edit_and_repair(topic_path(TOPIC), lambda data: data[:-1])

    async def _omit(self) -> None:
        record = self._cluster.record_of(TOPIC)
        self._record("omitted replicas", TOPIC)
        replicas = {number: ids[:-1] for number, ids in record.replicas.items()}
        await self._edit_and_repair(
            topic_path(TOPIC), lambda _: encode_topic(replace(record, replicas=replicas))
        )

    async def _lose_state(self) -> None:
        partition = self._random.choice(PARTITIONS)
        self._record("lost states", partition)
        await self._zk.delete_recursive(self._random.choice([state_path, partition_path])(*partition))
        await self._cluster._restart(self._victim())
        await trio.sleep(2)
        assert partition in (await self._topics.view()).damaged_states
        await self._elect_longest_log(partition)

    # -- restores ---------------------------------------------------------------------------------------

    async def _lose(self) -> None:
        """The server loses its data while the brokers run."""
        self._record("empty servers", "")
        processes = self._cluster.processes.values()
        for process in processes:
            process.is_connected.value = False
        await self._replace_tree({})
        for process in processes:
            await self._cluster.server.expire_session(process.zk)
            process.is_connected.value = True
        await until(lambda: all(process.broker is None for process in processes))
        await self._stop_brokers()
        await self._recover(self._random.choice([{}, {}, self._random.choice(self._backups)]))

    async def _restore(self) -> None:
        cluster, index = self._cluster, self._random.randrange(len(self._backups))
        self._record("restores", f"backup {index}")
        await cluster.kill(follower := self._victim(), ends_session=True)
        await trio.sleep(3)  # the others acknowledge messages that the follower lacks
        await self._stop_brokers()
        for log in cluster.disks[follower.id].values():
            if log.partition in PARTITIONS and cluster.is_assigned(follower.id, log):
                self._record("crashes before a truncation", f"{log.partition} on {follower.id}")
                # Only this follower has stored the next epoch.
                log.leader_epoch = cluster.state(log.partition).leader_epoch + 1
        await self._recover(self._backups[index])

    async def _stop_brokers(self) -> None:
        for process in self._cluster.processes.values():
            if not process.scope.cancel_called:
                await self._cluster.kill(process, ends_session=True)

    async def _recover(self, backup: dict[str, bytes]) -> None:
        cluster = self._cluster
        self._record("recoveries with a backup" if backup else "recoveries without a backup", "")
        await self._replace_tree(backup)
        inventories = {f"{broker}.json": disk.inventory(broker) for broker, disk in cluster.disks.items()}
        plan = await self._topics.recover(inventories, brokers=BROKERS, execute=True)
        assert TOPIC not in plan.skipped, plan.skipped
        for topic in plan.skipped:
            for number in cluster.record_of(topic).replicas:
                await self._elect_longest_log(TopicPartition(topic, number))
        cluster.excused |= cluster.unassigned_logs()
        for broker in BROKERS:
            cluster.start(broker)

    async def _replace_tree(self, znodes: dict[str, bytes]) -> None:
        while True:
            with Retry(coord.NoNode, coord.NotEmpty):  # a request was still on its way
                async with self._zk.transaction() as transaction:
                    for path in reversed(self._cluster.paths()):
                        transaction.delete(path)
                    for path, data in znodes.items():
                        transaction.create(path, data)
                return

    async def _elect_longest_log(self, partition: TopicPartition) -> None:
        cluster = self._cluster
        topic_id, state = cluster.record_of(partition.topic).topic_id, cluster.state(partition)
        candidates = [
            (log.last_entry_epoch, len(log.messages), log.leader_epoch, broker)
            for broker, disk in cluster.disks.items()
            for log in disk.values()
            if (log.topic_id, log.partition) == (topic_id, partition)
        ]
        if candidates:
            *_, broker = max(candidates)
            epoch = max(seen for _, _, seen, _ in candidates)
            epoch = max(epoch, state.leader_epoch if state else 0) + 1
            await self._topics.elect_unclean(partition, broker, leader_epoch=epoch)


class MetadataRun(ModelRun):
    cluster_class = MetadataCluster

    async def _produce_under_faults(self, cluster: MetadataCluster, *sessions: coord.Client) -> None:
        client = ClusterClient(sessions[0], partial(cluster.send, None))
        producer, operator = Producer(client, TOPIC, "A"), Operator(cluster, sessions[0])
        await client.topics.create(TOPIC, ASSIGNMENT)
        await client.topics.create(SCRATCH, {0: [1, 4]})
        for broker in BROKERS:
            cluster.start(broker)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_follow_any_cluster, client)
            nursery.start_soon(producer.run)
            await until(lambda: producer.has_written_since(-1))
            cluster.has_faults = True
            await operator.run()
            await operator.wait_until_settled()
            settled_at = trio.current_time()
            await trio.sleep(3)
            await until(lambda: producer.has_written_since(settled_at))
            self.counts["checked messages"] += producer.total
            await producer.check({key: list(messages) for key, messages in producer.acknowledged.items()})
            for broker, name in sorted(cluster.unassigned_logs() - cluster.excused):
                raise CheckFailed(f"broker {broker} has kept {name}, which it had to discard")
            assert [path for path in cluster.paths() if path.count("/") > 3 and REMOVALS in path] == []
            nursery.cancel_scope.cancel()


async def _follow_any_cluster(client: ClusterClient) -> None:
    while True:
        try:
            await client.follow()
        except* WrongCluster:
            pass
