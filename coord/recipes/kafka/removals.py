"""`ReplicaRemoval`, the evidence that a broker may discard replicas, and how it is stored.

The controller writes a removal in the transaction that takes the replicas away, for each broker that has
subscribed. `kafka.cleanup` is the broker's side. See docs/design/broker_data_safety.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from coord import Client, NoNode, NotEmpty
from coord.client.compound_operations import read_or_watch
from coord.client.retry import Retry
from coord.recipes.base.fence import FencedTransaction
from coord.recipes.kafka.batches import WRITE_BATCH
from coord.recipes.kafka.cluster_id import new_uuid
from coord.recipes.kafka.damage import read_znodes
from coord.recipes.kafka.records import (
    TopicPartition,
    broker_path,
    encode_record,
    parse_record,
    removals_path,
)


@dataclass(frozen=True)
class ReplicaRemoval:
    """The controller has taken replicas of one topic away from a broker. Use `covers` to find them."""

    topic: str
    topic_id: str
    leader_epochs: Mapping[int, int] | None = field(hash=False)
    """For each partition that was moved away, its first leader epoch without the broker. None if the topic
    was deleted."""

    def covers(self, topic_id: str | None, partition: TopicPartition, leader_epoch: int) -> bool:
        """Whether the broker may discard this replica. `leader_epoch` is the highest epoch in which the
        replica has led or followed. It must not change between this call and the deletion."""
        topic, number = partition
        if (topic, topic_id) != (self.topic, self.topic_id):
            return False
        if self.leader_epochs is None:
            return True
        return number in self.leader_epochs and leader_epoch < self.leader_epochs[number]


def encode_removal(removal: ReplicaRemoval) -> bytes:
    return encode_record(
        {
            "version": 1,
            "topic": removal.topic,
            "topic_id": removal.topic_id,
            "leader_epochs": removal.leader_epochs,
        }
    )


def decode_removal(where: str, data: bytes) -> ReplicaRemoval:
    with parse_record(data, where, "replica removal") as record:
        if record["version"] != 1:  # a later version may restrict what can be discarded
            raise ValueError(f"expected version 1, got {record['version']!r}")
        epochs = record["leader_epochs"]
        by_number = None if epochs is None else {int(number): int(epoch) for number, epoch in epochs.items()}
        return ReplicaRemoval(str(record["topic"]), str(record["topic_id"]), by_number)


async def read_subscribers(zk: Client, chroot: str, brokers: Iterable[int]) -> set[int]:
    """Return those of `brokers` for which removals must be written."""
    ids = sorted(set(brokers))
    nodes = await read_znodes(zk, [chroot + removals_path(broker) for broker in ids])
    return {broker for broker, node in zip(ids, nodes, strict=True) if node is not None}


def add_removal(transaction: FencedTransaction, chroot: str, broker: int, removal: ReplicaRemoval) -> None:
    """The name is random, so a late confirmation cannot delete another removal, even after a restore."""
    transaction.create(f"{chroot}{removals_path(broker)}/{new_uuid()}", encode_removal(removal))


async def retire_broker(zk: Client, chroot: str, broker: int) -> int:
    """Delete a broker's subscription, and return the number of removals that it had."""
    path = chroot + removals_path(broker)
    dropped = set[str]()
    while True:
        with Retry(NoNode, NotEmpty):
            if await zk.exists(chroot + broker_path(broker), linearizable=True) is not None:
                raise ValueError(f"broker {broker} is registered: stop it before you retire it")
            if (names := await read_or_watch(zk, zk.children, path, None)) is None:
                return len(dropped)
            dropped.update(names)
            async with zk.transaction() as transaction:
                for name in names[:WRITE_BATCH]:
                    transaction.delete(f"{path}/{name}")
                if len(names) <= WRITE_BATCH:
                    transaction.delete(path)
