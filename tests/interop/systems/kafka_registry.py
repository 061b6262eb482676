"""Kafka and coord's broker registry are compatible: each reads what the other has written."""

from __future__ import annotations

from functools import partial

from coord import Client
from coord.recipes import BrokerInfo, BrokerRegistry, TopicPartition, Topics, assign
from demos._support.kafka import HOST, KafkaCluster
from tests.interop.systems.trial import Trial, coord_command, until
from tests.support.servers import free_port

TOPICS = "org.apache.kafka.tools.TopicCommand"
OURS = 9


async def create_topic(kafka: KafkaCluster, topic: str, *, partitions: int, replication: int) -> bool:
    """Create a topic with Kafka's tool. Return False while the controller knows too few brokers."""
    size = ("--partitions", str(partitions), "--replication-factor", str(replication))
    try:
        await kafka.tool(TOPICS, "--create", "--topic", topic, *size)
    except RuntimeError as error:
        if "larger than available brokers" in str(error):
            return False
        raise
    return True


async def run(trial: Trial, kafka: KafkaCluster, zk: Client, chroot: str) -> None:
    registry, topics = BrokerRegistry(zk, chroot), Topics(zk, chroot)
    brokers = await registry.brokers()
    assert {
        broker.id: broker.info.rack if broker.info else None for broker in brokers.values()
    } == kafka.racks
    printed = await coord_command(trial.ensemble.hosts(), "brokers", "--chroot", chroot)
    assert all(f"{HOST}:{port}" in printed for port in kafka.ports.values()), printed
    trial.proven("BrokerRegistry, Topics and `coord brokers` read what Kafka's brokers wrote")

    await topics.create("ours", assign(brokers, partitions=3, replication=2))

    async def led() -> bool:
        view = await topics.view()
        return "ours" in view.topics and not view.leaderless

    await until(led, "Kafka's controller gives our topic its leaders")
    record = (await topics.view()).topics["ours"]
    described = await kafka.tool(TOPICS, "--describe", "--topic", "ours")
    assert f"TopicId: {record.topic_id}" in described, described
    target = tuple(reversed(record.replicas[0]))
    await topics.reassign({TopicPartition("ours", 0): target})

    async def moved() -> bool:
        return (await topics.view()).topics["ours"].replicas[0] == target

    await until(moved, "Kafka's controller moves our partition")
    await topics.elect_preferred()

    async def preferred() -> bool:
        state = await topics.state(TopicPartition("ours", 0))
        return state is not None and state.leader == target[0]

    await until(preferred, "the preferred replica leads")
    await topics.add_partitions("ours", {3: target})
    await until(led, "Kafka's controller gives our new partition a leader")
    described = await kafka.tool(TOPICS, "--describe", "--topic", "ours")
    assert "PartitionCount: 4" in described, described
    await topics.delete("ours")

    async def deleted() -> bool:
        return "ours" not in (await topics.view()).topics

    await until(deleted, "Kafka's controller deletes our topic")
    trial.proven("Kafka creates, moves, extends and deletes the topics that `Topics` asks for")

    info = BrokerInfo(OURS, [("PLAINTEXT", HOST, free_port())], "d")
    async with registry.register(info):
        everywhere = partial(create_topic, kafka, "everywhere", partitions=1, replication=len(brokers) + 1)
        await until(everywhere, "Kafka knows the broker that we have registered")
    replicas = (await topics.view()).topics["everywhere"].replicas[0]
    assert set(replicas) == {*brokers, OURS}, replicas
    trial.proven("Kafka places replicas on a broker that `BrokerRegistry` has registered")
