"""Runs `coord topics recover`: reads the inventories, calls `Topics.recover`, and prints its plan."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from coord import Client
from coord.cli.job import ExitWith
from coord.cli.topics.commands import FAILED
from coord.cli.topics.results import id_list, replication_factors
from coord.internal.user_files.whole_files import read_whole
from coord.limits import INVENTORY_BYTES_MAX
from coord.recipes import RecoveryPlan, TopicPartition, Topics, WrongCluster
from coord.recipes.kafka.reports import topics_command
from coord.tools.command_io import Output
from coord.tools.formats import counted, printable
from coord.tools.results import Note, Outcome

_UNFINISHED: Final = (
    "the recovery has not finished: keep all brokers stopped until you have repeated this command"
)
_UNCLEAN_ELECTIONS: Final = (
    "start the brokers without Controller(unclean=True), or an empty replica that starts first can become "
    "the leader and undo the recovery"
)


def read_inventory(name: str) -> bytes:
    try:
        return read_whole(Path(name), INVENTORY_BYTES_MAX)
    except OSError as error:
        raise click.UsageError(f"cannot read the inventory {name}: {error.strerror}") from None


async def run_recovery(
    zk: Client,
    out: Output,
    chroot: str,
    inventories: Mapping[str, bytes],
    brokers: Sequence[int],
    lost: Sequence[int],
    *,
    execute: bool,
) -> None:
    try:
        plan = await Topics(zk, chroot).recover(inventories, brokers=brokers, lost=lost, execute=execute)
    except (ValueError, WrongCluster):  # a refusal names its own remedy
        raise
    except BaseException:
        if execute:
            out(Note(_UNFINISHED))
        raise
    if plan.sets_cluster_id:
        sentence = f"the cluster below {chroot or '/'} gets the ID {plan.cluster_id}"
        out(Outcome(sentence, {"cluster_id": plan.cluster_id}))
    for key in plan.states:
        out(_partition_line(plan, key))
    for topic, reason in plan.skipped.items():
        out(Outcome(f"{topic}  skipped, because {reason}", {"topic": topic, "reason": reason}))
    out(_Summary(plan, _shortages(plan, chroot), execute))
    if plan.skipped:
        skipped = counted(len(plan.skipped), "topic")
        raise ExitWith(
            FAILED, f"skipped {skipped}: resolve that before you start the brokers, or writes may be lost"
        )


def _partition_line(plan: RecoveryPlan, key: TopicPartition) -> Outcome:
    state, replicas = plan.states[key], plan.topics[key.topic].replicas[key.partition]
    is_recreated = key in plan.recreated
    text = f"{key}  replicas {id_list(replicas)}  leader {state.leader}  epoch {state.leader_epoch}"
    fields = {
        **key._asdict(),
        "replicas": list(replicas),
        "leader": state.leader,
        "leader_epoch": state.leader_epoch,
        "recreated": is_recreated,
    }
    return Outcome(f"{text}  recreated" if is_recreated else text, fields)


class _Shortage(NamedTuple):
    """The partitions that have fewer replicas than others of their topic."""

    topic: str
    partitions: list[int]
    replication_factor: int
    command: str


def _shortages(plan: RecoveryPlan, chroot: str) -> list[_Shortage]:
    shortages = []
    for topic, record in plan.topics.items():
        factors = replication_factors(record)
        highest = max(factors.values())
        if numbers := sorted(number for number, factor in factors.items() if factor < highest):
            options = ("--topic", topic, "--replication-factor", str(highest), "--execute")
            shortages.append(_Shortage(topic, numbers, highest, topics_command(chroot, "plan", *options)))
    return shortages


@dataclass(frozen=True)
class _Summary:
    """The last result. It includes the advice, because a `Note` would scroll away above a long plan."""

    plan: RecoveryPlan
    shortages: Sequence[_Shortage]
    is_executed: bool

    def text(self) -> str:
        lines = []
        for topic, numbers, factor, command in self.shortages:
            names = ", ".join(str(TopicPartition(topic, number)) for number in numbers)
            lines += [
                f"warning: some partitions of {topic} have {factor} replicas, but these have fewer: {names}",
                f"  once the brokers are running, add the missing replicas with `{command}`",
            ]
        if self.plan.states:
            lines.append(_UNCLEAN_ELECTIONS)
        count = counted(len(self.plan.states), "partition")
        if self.is_executed:
            lines.append(f"recovered {count}")
        else:
            lines.append(f"would recover {count}: add --execute to write the metadata")
        return "\n".join(map(printable, lines))

    def json(self) -> dict[str, Any]:
        fields: dict[str, Any] = {
            "partitions": len(self.plan.states),
            "skipped": len(self.plan.skipped),
            "executed": self.is_executed,
        }
        if self.shortages:
            fields["shortages"] = [shortage._asdict() for shortage in self.shortages]
        return fields
