"""Each subcommand of `coord topics` works with Kafka's controller, or is refused with a reason."""

from __future__ import annotations

import json
from typing import Any

from coord import Client
from coord.recipes import BrokerInfo, BrokerRegistry, TopicPartition, Topics
from coord.recipes.kafka.records import encode_reassignment
from demos._support.kafka import HOST, KafkaCluster
from tests.interop.systems.kafka_registry import TOPICS
from tests.interop.systems.trial import Trial, coord_command, until
from tests.support.servers import free_port

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
IDLE = 8
"""A registered broker that copies nothing."""
FIRST = TopicPartition("operated", 0)


class Operator:
    def __init__(self, trial: Trial, kafka: KafkaCluster, zk: Client, chroot: str) -> None:
        self.trial, self.kafka = trial, kafka
        self.registry, self.topics = BrokerRegistry(zk, chroot), Topics(zk, chroot)

    async def command(self, line: str) -> list[dict[str, Any]]:
        words = ("--json", "--timeout", "120", "topics", "--chroot", self.topics.chroot, *line.split())
        return list(map(json.loads, (await coord_command(self.trial.ensemble.hosts(), *words)).splitlines()))

    async def assert_refused(self, line: str, reason: str) -> None:
        try:
            message = f"{line} succeeded: {await self.command(line)}"
        except AssertionError as error:
            message = str(error)
        assert reason in message, message

    async def holders(self) -> set[int]:
        """The brokers that have replicas when all moves have ended."""
        await self.command("wait --moves")
        return {broker for replicas in (await self.topics.assignments()).values() for broker in replicas}

    async def drain_and_fill(self) -> None:
        """Run this while there is no other topic, which might need all three brokers."""
        await self.command("create drained --partitions 3 --replication-factor 2")
        await self.command("extend drained --partitions 6")
        await self.command("wait --leaders drained")
        assert "PartitionCount: 6" in await self.kafka.tool(TOPICS, "--describe", "--topic", "drained")
        assert [line["partitions"] for line in await self.command("list")] == [6]
        *others, last = sorted(self.kafka.racks)
        assert (await self.command(f"plan --drain {last} --execute --batch-size 2"))[-1]["submitted"] > 2
        assert await self.holders() == set(others)
        await self.command(f"plan --fill {last} --execute --batch-size 2")
        assert await self.holders() == {*others, last}
        assert (await self.command("describe"))[-1]["partitions"] == 6
        await self.command("delete drained")
        await self.command("wait --deletion drained")
        self.trial.proven("Kafka carries out `coord topics`, including plans that drain and fill a broker")

    async def meet_refusals(self) -> None:
        leader = min(self.kafka.racks)
        await self.command(f"create operated --replica-assignment {leader}")
        await self.command("wait --leaders operated")
        await self.assert_refused(f"elect {FIRST} --force", "kafka-leader-election.sh")

        async def is_stuck() -> bool:
            report = (await self.topics.describe([FIRST.topic])).partitions[FIRST]
            return report.waiting_for == f"broker {IDLE} to catch up"

        async with self.registry.register(BrokerInfo(IDLE, [("PLAINTEXT", HOST, free_port())], "d")):
            # The `--cancel` of Kafka 3.9.1 overlooks a move that only adds replicas.
            await self.command(f"move {FIRST} {IDLE}")
            await until(is_stuck, "the move waits for the broker that copies nothing")
            await self.assert_refused(f"cancel {FIRST}", "Kafka's controller ignores changes")
            await self.assert_refused("extend operated --partitions 2", "during its reassignment")
        file = self.trial.directory / "cancel.json"
        file.write_bytes(encode_reassignment({FIRST: [IDLE]}))
        output = await self.kafka.tool(
            REASSIGN, "--cancel", "--preserve-throttles", "--reassignment-json-file", str(file)
        )
        assert "Successfully cancelled" in output, output
        await self.command(f"wait --moves {FIRST}")
        self.trial.proven(
            "`coord topics` shows a stuck move, and refuses what Kafka's controller would ignore"
        )
