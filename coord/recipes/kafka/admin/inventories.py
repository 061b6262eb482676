"""Parses inventories, the JSON files in which brokers list the replicas on their disks. Sans-I/O.

docs/howto/broker_data.md defines the format. Unknown fields are ignored.
"""

from __future__ import annotations

import reprlib
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from coord.recipes.base.json_data import parse_json
from coord.recipes.kafka.records import INT_MAX, check_disk_id, check_int, check_topic

NO_EPOCH: Final = -1
_LENGTH_MAX: Final = 2**63 - 1


class InventoryReplica(NamedTuple):
    topic: str
    topic_id: str | None
    partition: int
    leader_epoch: int
    """The highest leader epoch that the replica has seen."""
    last_entry_epoch: int
    length: int


class Inventory(NamedTuple):
    source: str
    """The name of the file, for messages."""
    cluster_id: str
    broker_id: int
    replicas: Sequence[InventoryReplica]
    disk_id: str | None


def parse_inventory(source: str, data: bytes) -> Inventory:
    """Raises ValueError, which names `source` and the invalid entry."""
    try:
        document = parse_json(data)
    except ValueError as error:
        raise ValueError(f"{source}: expected an inventory in JSON, but cannot parse it: {error}") from None
    try:
        version, cluster_id, broker_id, entries = _values(
            document, ("version", "cluster_id", "broker_id", "replicas")
        )
        if version != 1:
            raise ValueError(f"version must be 1, got {reprlib.repr(version)}")
        _check_text("cluster_id", cluster_id)
        check_int("broker_id", broker_id)
        if (disk_id := document.get("disk_id")) is not None:
            check_disk_id(disk_id)
        return Inventory(source, cluster_id, broker_id, _parse_replicas(entries), disk_id)
    except ValueError as error:
        raise ValueError(f"{source}: {error}") from None


def _parse_replicas(entries: object) -> list[InventoryReplica]:
    if not isinstance(entries, list):
        raise ValueError(f"replicas must be a list, got {reprlib.repr(entries)}")
    replicas = []
    indexes: dict[tuple[str, str | None, int], int] = {}
    for index, entry in enumerate(entries):
        try:
            replica = _parse_replica(entry)
            first = indexes.setdefault((replica.topic, replica.topic_id, replica.partition), index)
            if first != index:
                raise ValueError(f"each replica must be listed once, but this repeats replicas[{first}]")
        except ValueError as error:
            raise ValueError(f"replicas[{index}]: {error}") from None
        replicas.append(replica)
    return replicas


def _parse_replica(entry: object) -> InventoryReplica:
    replica = InventoryReplica(*_values(entry, InventoryReplica._fields))
    _check_text("topic", replica.topic)
    check_topic(replica.topic)
    if replica.topic_id is not None:
        _check_text("topic_id", replica.topic_id)
    check_int("partition", replica.partition)
    check_int("leader_epoch", replica.leader_epoch, NO_EPOCH, INT_MAX - 1)
    check_int("last_entry_epoch", replica.last_entry_epoch, NO_EPOCH, replica.leader_epoch)
    check_int("length", replica.length, 0, _LENGTH_MAX)
    if (replica.length == 0) != (replica.last_entry_epoch == NO_EPOCH):
        raise ValueError(
            f"last_entry_epoch must be {NO_EPOCH} if and only if the log is empty, got "
            f"{replica.last_entry_epoch} with the length {replica.length}"
        )
    return replica


def _values(fields: object, names: Sequence[str]) -> list[Any]:
    if not isinstance(fields, dict):
        raise ValueError(f"expected a JSON object, got {reprlib.repr(fields)}")
    try:
        return [fields[name] for name in names]
    except KeyError as error:
        raise ValueError(f"expected the fields {', '.join(names)}, but {error} is missing") from None


def _check_text(name: str, value: object) -> None:
    if not isinstance(value, str) or not value or value != value.strip():
        raise ValueError(f"{name} must be a non-empty string without outer spaces, got {reprlib.repr(value)}")
