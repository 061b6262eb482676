"""`coord brokers`: lists Kafka's brokers, the controller, and the partitions that have no leader.

The command only reads Kafka's znodes, through the recipes `BrokerRegistry` and `Topics`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from coord import Client, NoNode
from coord.recipes import Broker, BrokerRegistry, Topics, TopicsView
from coord.recipes.errors import BadRecord
from coord.recipes.kafka.records import (
    CONTROLLER,
    CONTROLLER_EPOCH,
    decode_controller,
    decode_epoch,
)
from coord.tools.command_io import Output
from coord.tools.formats import printable

UNHEALTHY = 1
"""The exit code if there is no controller, or if a partition has no leader."""
LEADERLESS_SHOWN = 20


@dataclass(frozen=True)
class BrokerLine:
    """The result for one broker. `leads` is the number of partitions that it leads."""

    broker: Broker
    leads: int
    is_controller: bool

    def text(self) -> str:
        info = self.broker.info
        endpoints = (
            " ".join(listener.endpoint for listener in info.endpoints)
            if info
            else "its registration cannot be read"
        )
        rack = (info.rack if info else None) or "-"
        suffix = "  controller" if self.is_controller else ""
        leads = f"leads {self.leads}"
        line = (
            f"{self.broker.id:>4}  rack {rack:8}  {leads:11}  epoch {self.broker.epoch}  {endpoints}{suffix}"
        )
        return printable(line)

    def json(self) -> dict[str, Any]:
        info = self.broker.info
        return {
            "broker": self.broker.id,
            "rack": info.rack if info else None,
            "endpoints": [listener.endpoint for listener in info.endpoints] if info else None,
            "epoch": self.broker.epoch,
            "leads": self.leads,
            "controller": self.is_controller,
        }


@dataclass(frozen=True)
class Summary:
    """The result for the whole cluster. `controller` is a broker id, and `epoch` is the controller epoch."""

    brokers: int
    topics: TopicsView
    controller: int | None
    epoch: int | None

    def text(self) -> str:
        leaderless = self.topics.leaderless
        controller = "no controller" if self.controller is None else f"controller {self.controller}"
        if self.epoch is not None:
            controller += f" (epoch {self.epoch})"
        partitions = sum(len(record.replicas) for record in self.topics.topics.values())
        text = (
            f"{self.brokers} brokers, {controller}, {len(self.topics.topics)} topics, {partitions} partitions"
        )
        if not leaderless:
            return text
        shown = ", ".join(map(str, leaderless[:LEADERLESS_SHOWN]))
        more = f" and {len(leaderless) - LEADERLESS_SHOWN} more" if len(leaderless) > LEADERLESS_SHOWN else ""
        return f"{text}\nwithout a leader: {shown}{more}"

    def json(self) -> dict[str, Any]:
        return {
            "controller": self.controller,
            "controller_epoch": self.epoch,
            "topics": len(self.topics.topics),
            "partitions": sum(len(record.replicas) for record in self.topics.topics.values()),
            "leaderless": [list(partition) for partition in self.topics.leaderless],
        }


async def list_brokers(zk: Client, out: Output, chroot: str = "") -> int:
    """Print a line for each broker below `chroot`, and then a summary. Return the exit code."""
    chroot = chroot.rstrip("/")
    brokers = await BrokerRegistry(zk, chroot).brokers()
    topics = await Topics(zk, chroot).view()
    controller = await read_controller_value(zk, chroot + CONTROLLER)
    for broker in brokers.values():
        out(BrokerLine(broker, len(topics.led_by(broker.id)), broker.id == controller))
    out(Summary(len(brokers), topics, controller, await read_controller_value(zk, chroot + CONTROLLER_EPOCH)))
    return 0 if controller is not None and not topics.leaderless else UNHEALTHY


async def read_controller_value(zk: Client, path: str) -> int | None:
    """Return the controller's broker id or the controller epoch, depending on which of the two znodes `path`
    names. Return None if the znode is missing or malformed."""
    decode = decode_epoch if path.endswith(CONTROLLER_EPOCH) else decode_controller
    try:
        data, _ = await zk.get(path)
        return decode(data)
    except (NoNode, BadRecord):
        return None
