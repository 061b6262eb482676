"""The status of broker clusters."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from coord import Client
from coord.internal.formatting import format_age
from coord.recipes import BrokerRegistry, ClusterReport
from coord.recipes.kafka.admin.inspection import Inspector
from coord.recipes.kafka.records import BROKERS, CONTROLLER, CONTROLLER_EPOCH, TOPICS
from coord.tools.brokers import is_degraded, read_controller_epoch
from coord.tools.formats import counted, first_of
from coord.tools.locks.search import read_ephemeral_children
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, command_line
from coord.wire.paths import parent_of

CLUSTER: Final = "broker cluster"
NAMES_SHOWN: Final = 5


def _cluster_candidate(path: str, names: Sequence[str]) -> str | None:
    parent, _, name = BROKERS.rpartition("/")
    if path.endswith(parent) and name in names:
        return parent_of(path)
    return parent_of(path) if path.endswith(CONTROLLER) and not names else None


@dataclass(frozen=True)
class Cluster:
    path: str


async def _recognize_cluster(reader: ZnodeReader, path: str) -> list[Cluster]:
    """Look for a valid record, without reading the state of any partition."""
    zk = reader.zk
    chroot = path.rstrip("/")
    if await zk.exists(chroot + BROKERS) is None:
        return []
    brokers = await BrokerRegistry(zk, chroot).brokers()
    has_record = (
        any(broker.info for broker in brokers.values())
        or await Inspector(zk, chroot).records(None)
        or await read_controller_epoch(zk, chroot) is not None
    )
    return [Cluster(path)] if has_record else []


CLUSTERS: Final = Finder(_recognize_cluster, _cluster_candidate, records=(TOPICS.lstrip("/"),))


async def _read_cluster(reader: ZnodeReader, path: str) -> list[StatusLine]:
    if not await CLUSTERS.read(reader, path):
        return []
    zk = reader.zk
    chroot = path.rstrip("/")
    inspector = Inspector(zk, chroot)
    report = await inspector.report(None)
    live = await inspector.live_brokers()
    faults = _faults(report, live)
    if report.controller is None:
        controller = None
        facts = [counted(len(live), "broker")]
        # A registry without topics needs no controller, unless its brokers have elected one before.
        if report.view.topics or (live and await zk.exists(chroot + CONTROLLER_EPOCH)):
            faults.insert(0, "no controller")
    else:
        description, controller = await _describe_controller(zk, path, report.controller)
        facts = [description, counted(len(live), "broker")]
    details = {
        "controller": controller,
        "brokers": len(live),
        "offline": [list(partition) for partition in report.offline],
    }
    command = command_line("brokers", "--chroot", chroot) if chroot else command_line("brokers")
    state = "failed" if faults else "in use"
    return [StatusLine(state, CLUSTER, path, "; ".join(faults + facts), details, command)]


def _faults(report: ClusterReport, live: frozenset[int]) -> list[str]:
    """Describe the findings of `coord topics describe`, and the moves that wait for dead brokers."""
    targets = [report.partitions[key].target or () for key in report.moving]
    blocked = [target for target in targets if not live.issuperset(target)]
    if not (is_degraded(report) or report.problems or blocked):
        return []
    dead = set(report.dead_brokers).union(*blocked) - live
    conditions = {
        "offline": report.offline,
        "under-min-isr": report.under_min_isr,
        "under-replicated": report.under_replicated,
    }
    faults = [f"{counted(len(dead), 'dead broker')}: {_first_names(sorted(dead))}"] if dead else []
    faults += [f"{counted(len(keys), 'partition')} {name}" for name, keys in conditions.items() if keys]
    if blocked:
        faults.append(f"{counted(len(blocked), 'move')} waiting for a dead broker")
    if report.problems:
        faults.append(f"damaged or failing: {_first_names([subject for subject, _ in report.problems])}")
    return faults


def _first_names(subjects: Sequence[object]) -> str:
    return first_of(subjects, NAMES_SHOWN)


async def _describe_controller(zk: Client, path: str, broker: int) -> tuple[str, dict[str, Any]]:
    """Return the text and the JSON. The znode is persistent during Kafka's migration to KRaft."""
    znodes = await read_ephemeral_children(zk, path, [CONTROLLER.lstrip("/")], "controller")
    if not znodes:
        return f"controlled by broker {broker}", {"broker": broker}
    (znode,) = znodes
    age = format_age(round(time.time() * 1000) - znode.stat.ctime)
    process = replace(znode, data=b"").description
    return f"controlled by broker {broker} at {process} for {age}", {"broker": broker, **znode.json()}


async def _name_cluster(reader: ZnodeReader, path: str) -> list[StatusLine]:
    return [StatusLine("in use", CLUSTER, path, "") for _ in await CLUSTERS.read(reader, path)]


CLUSTER_LINES: Final = Finder(_read_cluster, CLUSTERS.by_names, records=CLUSTERS.records)
CLUSTER_NAMES: Final = Finder(_name_cluster, CLUSTERS.by_names)
"""Its lines have only the kind and the path, so that it reads no partition."""
