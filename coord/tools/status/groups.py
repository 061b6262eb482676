"""The status of parties, services and broker clusters."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from coord import Stat
from coord.internal.formatting import format_age
from coord.recipes import KAZOO, KAZOO_SHALLOW, BrokerRegistry
from coord.recipes.kafka.admin.inspection import Inspector
from coord.recipes.kafka.records import BROKERS, CONTROLLER, TOPICS
from coord.recipes.partitioner import PARTY
from coord.recipes.party.discovery import BadInstance, ServiceInstance, decode_instance
from coord.recipes.party.layout import could_be_member, member_of
from coord.tools.brokers import read_controller_epoch
from coord.tools.formats import counted
from coord.tools.lock_search import read_ephemeral_children
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, command_line, first_of
from coord.wire.paths import join, parent_of

CLUSTER: Final = "broker cluster"
PARTITIONS_SHOWN: Final = 5


def _party_candidate(path: str, names: Sequence[str]) -> str | None:
    return path if any(map(_could_be_member, names)) else None


def _could_be_member(name: str) -> bool:
    return could_be_member(KAZOO, name) or could_be_member(KAZOO_SHALLOW, name)


async def _read_party(reader: ZnodeReader, path: str) -> list[StatusLine]:
    (names,) = await reader.children([path])
    names = list(filter(_could_be_member, names))
    nodes = await reader.data([join(path, name) for name in names])
    count = sum(_is_member(name, *node) for name, node in zip(names, nodes, strict=True) if node)
    if not count:
        return []
    summary = counted(count, "member")
    is_partitioner = path.endswith(f"/{PARTY}")
    return [StatusLine("in use", "party", path, summary, {"members": count}, uses_parent=is_partitioner)]


def _is_member(name: str, data: bytes, stat: Stat) -> bool:
    """A member of a shallow party has its data both in its znode and in that znode's name."""
    member = member_of(KAZOO if could_be_member(KAZOO, name) else KAZOO_SHALLOW, name, data, stat)
    return member is not None and member.data == data


PARTIES: Final = Finder(_read_party, _party_candidate)


# -- services -------------------------------------------------------------------------------------------


def _instance_at(path: str, data: bytes) -> ServiceInstance | None:
    with suppress(BadInstance):
        instance = decode_instance(data)
        return instance if path.endswith(f"/{instance.name}/{instance.id}") else None
    return None


def _service_candidate(path: str, data: bytes) -> str | None:
    return parent_of(path) if _instance_at(path, data) else None


async def _read_service(reader: ZnodeReader, path: str) -> list[StatusLine]:
    (names,) = await reader.children([path])
    paths = [join(path, name) for name in names]
    nodes = zip(paths, await reader.data(paths), strict=True)
    instances = [instance for child, node in nodes if node and (instance := _instance_at(child, node[0]))]
    disabled = sum(not instance.enabled for instance in instances)
    summary = counted(len(instances), "instance") + (f", {disabled} disabled" if disabled else "")
    details = {"members": len(instances), "disabled": disabled}
    return [StatusLine("in use", "service", path, summary, details, uses_parent=True)]


SERVICES: Final = Finder(_read_service, by_data=_service_candidate)


# -- broker clusters ------------------------------------------------------------------------------------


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
    brokers = await BrokerRegistry(zk, chroot).brokers()
    report = await Inspector(zk, chroot).report(None)
    controllers = await read_ephemeral_children(zk, path, [CONTROLLER.lstrip("/")], "controller")
    controller = controllers[0] if controllers and report.controller is not None else None
    facts = ["no controller", counted(len(brokers), "broker")]
    if controller is not None:
        age = format_age(round(time.time() * 1000) - controller.stat.ctime)
        process = replace(controller, data=b"").description
        facts[0] = f"controlled by broker {report.controller} at {process} for {age}"
    if offline := report.offline:
        listed = first_of(list(map(str, offline)), PARTITIONS_SHOWN)
        facts.append(f"{counted(len(offline), 'partition')} without a leader: {listed}")
    details = {
        "controller": controller and {"broker": report.controller, **controller.json()},
        "brokers": len(brokers),
        "offline": [list(partition) for partition in offline],
    }
    state = "failed" if controller is None or offline else "in use"
    command = command_line("brokers", "--chroot", chroot) if chroot else command_line("brokers")
    return [StatusLine(state, CLUSTER, path, "; ".join(facts), details, command)]


async def _name_cluster(reader: ZnodeReader, path: str) -> list[StatusLine]:
    return [StatusLine("in use", CLUSTER, path, "") for _ in await CLUSTERS.read(reader, path)]


CLUSTER_LINES: Final = Finder(_read_cluster, CLUSTERS.by_names, records=CLUSTERS.records)
CLUSTER_NAMES: Final = Finder(_name_cluster, CLUSTERS.by_names)
"""Its lines have only the kind and the path, so that it reads no partition."""
