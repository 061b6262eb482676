"""Apache Kafka in ZooKeeper mode: three brokers under load, while coord's leader and Kafka's controller die.

The clients log in with SCRAM passwords and are allowed in by ACLs, so both are read from coord, too.
"""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import trio

from coord import Client
from coord.recipes import BrokerRegistry, Topics
from coord.recipes.kafka.records import CONTROLLER, decode_controller
from demos._support.kafka import HOST, SESSION_SECONDS, VERSION, KafkaCluster, fetch_kafka
from demos._support.maven import JarsMissing
from tests.interop.systems import kafka_registry
from tests.interop.systems.kafka_operations import REASSIGN, Operator
from tests.interop.systems.kafka_registry import TOPICS, create_topic
from tests.interop.systems.trial import Missing, Program, Trial, until
from tests.support.servers import free_port

TITLE = f"Apache Kafka {VERSION} in ZooKeeper mode"
CHROOT = "/kafka"
RACKS = {1: "a", 2: "b", 3: "c"}
MESSAGES = 1000
"""How many messages are acknowledged before, between and after the faults."""
CONFIGS = "kafka.admin.ConfigCommand"
ACLS = "kafka.admin.AclCommand"
LOGIN = """\
security.protocol=SASL_PLAINTEXT
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\
    username="shop" password="till";
"""
NEVER_GIVE_UP = "retries=2147483647\ndelivery.timeout.ms=600000\n"


async def run(trial: Trial) -> None:
    try:
        jars = await fetch_kafka()
    except JarsMissing as error:
        raise Missing(str(error)) from error
    logins = {broker: free_port() for broker in RACKS}
    kafka = KafkaCluster(
        jars,
        trial.directory / "kafka",
        trial.ensemble.hosts() + CHROOT,
        RACKS,
        {broker: free_port() for broker in RACKS},
        lambda broker: _security(kafka.ports[broker], logins[broker]),
    )
    async with kafka, trial.ensemble.connect() as zk:
        for broker in RACKS:
            await kafka.start(broker)
        registry = BrokerRegistry(zk, CHROOT)

        async def all_there() -> bool:
            ended = [broker for broker, process in kafka.processes.items() if process.poll() is not None]
            assert not ended, f"brokers {ended} have ended by themselves:\n{kafka.errors()}"
            return set(await registry.brokers()) == set(RACKS)

        await until(all_there, "all brokers are registered")
        trial.proven(f"{len(RACKS)} brokers register, and elect a controller")
        operator = Operator(trial, kafka, zk, CHROOT)
        await operator.drain_and_fill()
        await _allow_shop(trial, kafka)
        shop = Shop(trial, kafka, ",".join(f"{HOST}:{port}" for port in logins.values()))
        await shop.open()
        killed = await _kill_both_leaders(trial, kafka, zk, shop)
        await shop.close()
        await kafka.start(killed)
        await until(all_there, "the killed broker is back")
        await _configure(trial, kafka)
        await kafka_registry.run(trial, kafka, zk, CHROOT)
        await operator.meet_refusals()


def _security(port: int, login_port: int) -> Mapping[str, str]:
    """Brokers and administrators use the plain port, users the one that asks for a password."""
    return {
        "listeners": f"PLAINTEXT://{HOST}:{port},SASL_PLAINTEXT://{HOST}:{login_port}",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": (
            "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        ),
        "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
        "super.users": "User:ANONYMOUS",
    }


async def _allow_shop(trial: Trial, kafka: KafkaCluster) -> None:
    """Create the topics, and a user who may use one of them."""
    for topic in ("orders", "payroll"):
        await until(
            partial(create_topic, kafka, topic, partitions=6, replication=len(RACKS)),
            f"topic {topic} is created",
        )
    password = "SCRAM-SHA-256=[password=till]"
    user = ("--entity-type", "users", "--entity-name", "shop")
    await kafka.tool(CONFIGS, "--alter", "--add-config", password, *user)
    rights = ("--producer", "--consumer", "--topic", "orders", "--group", "till")
    await kafka.tool(ACLS, "--add", "--allow-principal", "User:shop", *rights)


class Shop:
    """A producer that writes numbers to the topic with ``acks=all``, and a consumer that reads them."""

    def __init__(self, trial: Trial, kafka: KafkaCluster, bootstrap: str) -> None:
        self._trial = trial
        self._kafka = kafka
        self._bootstrap = bootstrap
        self._login = trial.directory / "login.properties"
        self._login.write_text(LOGIN + NEVER_GIVE_UP)

    async def open(self) -> None:
        topics = await self._tool("topics", TOPICS, "--list", "--command-config", str(self._login))
        await topics.process.wait()
        seen = topics.text().split()
        assert seen == ["orders"], f"the user may see only orders, but sees {seen}"
        self._trial.proven("a user with a SCRAM password sees the one topic of two that an ACL allows")
        topic = ("--topic", "orders")
        self._producer = await self._tool(
            *("producer", "org.apache.kafka.tools.VerifiableProducer", *topic, "--throughput", "200"),
            *("--repeating-keys", "60", "--producer.config", str(self._login)),  # keys: to all partitions
        )
        self._consumer = await self._tool(
            *("consumer", "org.apache.kafka.tools.VerifiableConsumer", *topic, "--group-id", "till"),
            *("--verbose", "--consumer.config", str(self._login)),
        )
        await self.sells(MESSAGES)

    async def _tool(self, name: str, main_class: str, *arguments: str) -> Program:
        command = self._kafka.java(main_class, *arguments, "--bootstrap-server", self._bootstrap)
        return await self._trial.start(name, command)

    def acknowledged(self) -> list[dict[str, object]]:
        return _events(self._producer.log, "producer_send_success")

    async def sells(self, more: int) -> None:
        """Wait until this many more messages are acknowledged."""
        wanted = len(self.acknowledged()) + more
        await until(lambda: len(self.acknowledged()) >= wanted, f"{wanted} messages are acknowledged")

    def longest_gap(self, since: int) -> float:
        """Return the longest time in seconds without an acknowledgement in any partition.

        The first `since` messages are ignored.
        """
        last: dict[object, int] = {}
        longest = 0
        for event in self.acknowledged()[since:]:
            now = int(str(event["timestamp"]))
            longest = max(longest, now - last.get(event["partition"], now))
            last[event["partition"]] = now
        return longest / 1000

    async def close(self) -> None:
        """Every message that was acknowledged must arrive."""
        self._producer.end(signal.SIGTERM)
        await self._producer.process.wait()
        sent = {event["value"] for event in self.acknowledged()}
        failed = _events(self._producer.log, "producer_send_error")
        assert not failed, failed[0]

        def arrived() -> bool:
            return sent <= {event["value"] for event in _events(self._consumer.log, "record_data")}

        await until(arrived, f"all {len(sent)} messages arrive")
        self._consumer.end()
        self._trial.proven(f"all {len(sent)} messages that were acknowledged with acks=all have arrived")


def _events(log: Path, name: str) -> list[dict[str, object]]:
    lines = log.read_text().splitlines()
    return [json.loads(line) for line in lines if f'"name":"{name}"' in line and line.endswith("}")]


async def _kill_both_leaders(trial: Trial, kafka: KafkaCluster, zk: Client, shop: Shop) -> int:
    """Kill coord's leader and Kafka's controller, and return the broker that was killed."""
    topics = Topics(zk, CHROOT)
    before, states = len(shop.acknowledged()), (await topics.view()).states
    what = await trial.kill_leader()
    await shop.sells(MESSAGES)
    await trio.sleep(SESSION_SECONDS)  # if a broker had lost its session, it would show now
    after = (await topics.view()).states
    # A slow consumer may create `__consumer_offsets` only after the first view.
    assert {which: after[which].leader_epoch for which in states} == {
        which: state.leader_epoch for which, state in states.items()
    }, f"a partition has changed its leader: {states} -> {after}"
    trial.proven(
        f"coord's leader: {what}; every partition keeps its leader, "
        f"no partition waits longer than {shop.longest_gap(before):.1f} s"
    )

    before = len(shop.acknowledged())
    old = decode_controller((await zk.get(CHROOT + CONTROLLER))[0])
    began = time.monotonic()
    await kafka.kill(old)

    async def led_by_others() -> bool:
        return all(state.leader not in (old, -1) for state in (await topics.view()).states.values())

    await until(led_by_others, "all partitions have another leader")
    seconds = time.monotonic() - began
    new = decode_controller((await zk.get(CHROOT + CONTROLLER))[0])
    await shop.sells(MESSAGES)
    trial.proven(
        f"Kafka's controller {old} killed: {new} takes over, and all partitions have a live leader after "
        f"{seconds:.1f} s (the session timeout is {SESSION_SECONDS:.0f} s); "
        f"no partition waits longer than {shop.longest_gap(before):.1f} s"
    )
    return old


async def _configure(trial: Trial, kafka: KafkaCluster) -> None:
    """Perform administrative tasks with Kafka's own tools."""
    topic = ("--entity-type", "topics", "--entity-name", "orders")
    await kafka.tool(CONFIGS, "--alter", "--add-config", "retention.ms=86400000", *topic)
    described = await kafka.tool(CONFIGS, "--describe", *topic)
    assert "retention.ms=86400000" in described, described
    plan = trial.directory / "plan.json"
    partitions = [{"topic": "payroll", "partition": n, "replicas": [1 + n % len(RACKS)]} for n in range(6)]
    plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
    asked = ("--reassignment-json-file", str(plan))
    await kafka.tool(REASSIGN, "--execute", *asked)

    async def moved() -> bool:
        return "still in progress" not in await kafka.tool(REASSIGN, "--verify", *asked)

    await until(moved, "the partitions are moved")
    described = await kafka.tool(TOPICS, "--describe", "--topic", "payroll")
    assert "ReplicationFactor: 1" in described, described
    trial.proven("kafka-topics, kafka-configs, kafka-acls and kafka-reassign-partitions do their work")
