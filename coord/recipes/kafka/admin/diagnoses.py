"""Finds the eligible replicas of offline partitions, and tells an operator which brokers to start."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from coord import Client
from coord.recipes.kafka.disks import read_disk_zxids
from coord.recipes.kafka.partition_rules import eligible_replicas
from coord.recipes.kafka.records import Replicas, TopicPartition
from coord.recipes.kafka.reports import PartitionReport, name_brokers
from coord.recipes.kafka.topic_cache import StoredState


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The brokers that have every committed entry of an offline partition."""

    electable: Replicas
    """Those that are registered with a minimum."""
    without_minimum: Replicas
    """The other registered ones."""
    dead: Replicas

    def explain(self) -> str:
        if self.electable:
            return f"it is offline until the controller elects {_one_of(self.electable)}, which is eligible"
        remedies = [f"start {_one_of(self.dead)}"] if self.dead else []
        if self.without_minimum:
            remedies.append(f"restart {_one_of(self.without_minimum)} with min_in_sync above 1")
        return f"it is offline until an in-sync or eligible replica returns: {', or '.join(remedies)}"


def _one_of(brokers: Replicas) -> str:
    return name_brokers(brokers) if len(brokers) == 1 else f"one of the {name_brokers(brokers)}"


async def read_diagnoses(
    zk: Client,
    chroot: str,
    partitions: Mapping[TopicPartition, PartitionReport],
    states: Mapping[TopicPartition, StoredState],
    live: frozenset[int],
    with_minimum: Collection[int],
) -> dict[TopicPartition, Diagnosis]:
    """Diagnose the partitions that have an eligible replica, but no registered member of the ISR.
    This sends no request unless an offline partition has `complete_since`."""
    isrs = {key: isr for key, isr in dead_isrs(partitions, live).items() if states[key].complete_since}
    disks = await read_disk_zxids(zk, chroot, {broker for key in isrs for broker in partitions[key].replicas})
    diagnoses = {}
    for key, isr in isrs.items():
        complete = eligible_replicas(states[key].departures, states[key].complete_since, disks)
        if eligible := set(complete).intersection(partitions[key].replicas):
            diagnoses[key] = Diagnosis(
                electable=tuple(sorted(eligible.intersection(with_minimum))),
                without_minimum=tuple(sorted((eligible & live).difference(with_minimum))),
                dead=tuple(sorted(eligible.union(isr) - live)),
            )
    return diagnoses


def dead_isrs(
    partitions: Mapping[TopicPartition, PartitionReport], live: frozenset[int]
) -> dict[TopicPartition, Replicas]:
    """Return the ISR of each offline partition that has no registered in-sync replica."""
    return {
        key: report.state.isr
        for key, report in partitions.items()
        if report.is_offline and report.state is not None and live.isdisjoint(report.state.isr)
    }
