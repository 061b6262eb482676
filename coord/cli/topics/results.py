"""The results of `coord topics`, as text and as JSON. Sans-I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from coord.recipes import ClusterReport, Move, PartitionReport, TopicPartition, TopicRecord
from coord.recipes.kafka.records import NO_LEADER
from coord.tools.formats import counted, printable


def id_list(brokers: Iterable[int]) -> str:
    return ",".join(map(str, brokers)) or "none"


def replication_factors(record: TopicRecord) -> dict[int, int]:
    """The number of replicas that each partition has after its pending move."""
    return {number: len(record.target(number)) for number in record.replicas}


def _counts(partitions: Sequence[PartitionReport]) -> dict[str, int]:
    return {
        "offline": sum(partition.is_offline for partition in partitions),
        "under_replicated": sum(partition.is_under_replicated for partition in partitions),
        "moving": sum(partition.is_moving for partition in partitions),
        "under_min_isr": sum(partition.is_under_min_isr for partition in partitions),
    }


def _condition_name(key: str) -> str:
    return key.replace("_", "-")


@dataclass(frozen=True)
class TopicLine:
    name: str
    record: TopicRecord
    partitions: Sequence[PartitionReport]
    is_deleting: bool

    @property
    def replication(self) -> int:
        """The replication factor of the first partition, as in Kafka's tool."""
        return len(self.record.target(min(self.record.replicas))) if self.record.replicas else 0

    def text(self) -> str:
        factors = set(replication_factors(self.record).values())
        factor = f"{min(factors)} to {max(factors)}" if len(factors) > 1 else self.replication
        fields = [
            self.name,
            counted(len(self.partitions), "partition"),
            f"replication factor {factor}",
        ]
        fields += [
            f"{count} {_condition_name(key)}" for key, count in _counts(self.partitions).items() if count
        ]
        fields += ["marked for deletion"] if self.is_deleting else []
        return printable("  ".join(fields))

    def json(self) -> dict[str, Any]:
        return {
            "topic": self.name,
            "topic_id": self.record.topic_id,
            "partitions": len(self.partitions),
            "replication_factor": self.replication,
            **_counts(self.partitions),
            "deleting": self.is_deleting,
        }


@dataclass(frozen=True)
class PartitionLine:
    key: TopicPartition
    report: PartitionReport

    def text(self) -> str:
        report, state = self.report, self.report.state
        fields = [str(self.key), f"replicas {id_list(report.replicas)}"]
        if state is None:
            fields.append("no state")
        else:
            leader = "none" if state.leader == NO_LEADER else state.leader
            fields += [f"leader {leader}", f"epoch {state.leader_epoch}", f"isr {id_list(state.isr)}"]
        if report.dead:
            fields.append(f"dead {id_list(report.dead)}")
        if report.is_offline or report.is_under_replicated:
            fields.append("offline" if report.is_offline else "under-replicated")
        if report.is_under_min_isr:
            fields.append(f"under-min-isr (min_in_sync {report.min_in_sync})")
        if report.target is not None:
            fields.append(f"moving to {id_list(report.target)}, waiting for {report.waiting_for}")
        return printable("  ".join(fields))

    def json(self) -> dict[str, Any]:
        report, state = self.report, self.report.state
        return {
            **self.key._asdict(),
            "replicas": list(report.replicas),
            "leader": None if state is None or state.leader == NO_LEADER else state.leader,
            "leader_epoch": None if state is None else state.leader_epoch,
            "isr": [] if state is None else list(state.isr),
            "dead": list(report.dead),
            "offline": report.is_offline,
            "under_replicated": report.is_under_replicated,
            "under_min_isr": report.is_under_min_isr,
            "min_in_sync": report.min_in_sync,
            "target": None if report.target is None else list(report.target),
            "waiting_for": report.waiting_for or None,
        }


@dataclass(frozen=True)
class ProblemLine:
    subject: str
    problem: str

    def text(self) -> str:
        return printable(f"{self.subject}: {self.problem}")

    def json(self) -> dict[str, Any]:
        return {"subject": self.subject, "problem": self.problem}


@dataclass(frozen=True)
class Summary:
    """The last result of `describe`. It covers all described topics, whatever the filters."""

    report: ClusterReport

    def text(self) -> str:
        report = self.report
        counts = _counts(list(report.partitions.values()))
        if not report.under_min_isr:  # Most clusters have no minimum.
            del counts["under_min_isr"]
        conditions = ", ".join(f"{count} {_condition_name(key)}" for key, count in counts.items())
        lines = [f"{counted(len(report.partitions), 'partition')}: {conditions}"]
        lines += [
            f"broker {broker} is not registered, and holds {counted(count, 'replica')}"
            for broker, count in report.dead_brokers.items()
        ]
        lines += ["there is no controller"] if report.controller is None else []
        return "\n".join(lines)

    def json(self) -> dict[str, Any]:
        report = self.report
        return {
            "partitions": len(report.partitions),
            **_counts(list(report.partitions.values())),
            "dead_brokers": [
                {"broker": broker, "replicas": count} for broker, count in report.dead_brokers.items()
            ],
            "controller": report.controller,
            "problems": len(report.problems),
        }


@dataclass(frozen=True)
class MoveLine:
    move: Move
    is_skipped: bool = False

    def text(self) -> str:
        key, current, target = self.move
        suffix = "  skipped, because the partition has changed" if self.is_skipped else ""
        return printable(f"{key}  {id_list(current)} -> {id_list(target)}{suffix}")

    def json(self) -> dict[str, Any]:
        key, current, target = self.move
        return {**key._asdict(), "current": list(current), "target": list(target), "skipped": self.is_skipped}
