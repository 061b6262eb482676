"""Runs `coord topics recover`: reads the inventories, calls `Topics.recover`, and prints its plan."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import click

from coord import Client
from coord.cli.job import ExitWith
from coord.cli.topics.commands import FAILED
from coord.cli.topics.results import Outcome, counted, id_list
from coord.recipes import RecoveryPlan, TopicPartition, Topics
from coord.tools.command_io import Output


def read_inventory(name: str) -> bytes:
    try:
        return Path(name).read_bytes()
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
    plan = await Topics(zk, chroot).recover(inventories, brokers=brokers, lost=lost, execute=execute)
    if plan.sets_cluster_id:
        sentence = f"the cluster below {chroot or '/'} gets the ID {plan.cluster_id}"
        out(Outcome(sentence, {"cluster_id": plan.cluster_id}))
    for key in plan.states:
        out(_partition_line(plan, key))
    for topic, reason in plan.skipped.items():
        out(Outcome(f"{topic}  skipped, because {reason}", {"topic": topic, "reason": reason}))
    count = counted(len(plan.states), "partition")
    sentence = (
        f"recovered {count}" if execute else f"would recover {count}: add --execute to write the metadata"
    )
    out(
        Outcome(sentence, {"partitions": len(plan.states), "skipped": len(plan.skipped), "executed": execute})
    )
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
