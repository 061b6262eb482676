"""The status of parties and services."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from coord import Stat
from coord.recipes import KAZOO, KAZOO_SHALLOW
from coord.recipes.partitioner import PARTY
from coord.recipes.party.discovery import BadInstance, ServiceInstance, decode_instance
from coord.recipes.party.layout import could_be_member, member_of
from coord.tools.formats import counted
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine
from coord.wire.paths import join, parent_of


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
