"""Reads the participants of a double barrier from their znodes, and describes them for messages."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from coord import Client
from coord.client.compound_operations import get_many, owner_names
from coord.recipes.base.contender_queue import describe_client

PARTICIPANTS_SHOWN: Final = 10
"""How many participants a message names."""

_MEMBER: Final = re.compile(r"member-[0-9a-f]{32}(?:-(.+))?", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Participant:
    """A member that has arrived at a double barrier and has not left. `name` is None if it has no name."""

    name: str | None
    data: bytes
    path: str
    session_id: int


def is_coord_member(znode: str) -> bool:
    return _MEMBER.fullmatch(znode) is not None


def member_name(znode: str) -> str | None:
    match = _MEMBER.fullmatch(znode)
    return match[1] if match else None


async def read_participants(zk: Client, parent: str, znodes: Sequence[str]) -> list[Participant]:
    """Read the children `znodes`, the oldest first. Missing and persistent znodes are omitted."""
    paths = [f"{parent.rstrip('/')}/{znode}" for znode in znodes]
    arrivals: list[tuple[int, Participant]] = []
    for znode, path, node in zip(znodes, paths, await get_many(zk, paths), strict=True):
        if node is not None and node.stat.ephemeral_owner:
            participant = Participant(member_name(znode), node.data, path, node.stat.ephemeral_owner)
            arrivals.append((node.stat.czxid, participant))
    arrivals.sort(key=lambda arrival: arrival[0])
    return [participant for _, participant in arrivals]


async def describe_participants(zk: Client, parent: str, znodes: Collection[str]) -> list[str]:
    """Describe up to `PARTICIPANTS_SHOWN` of the children `znodes`, and count the rest in a last item.

    Only the unnamed ones among those are read, so a large barrier does not delay a timeout error.
    """
    names = sorted(filter(None, map(member_name, znodes)))
    items = [repr(name[:100]) for name in names[:PARTICIPANTS_SHOWN]]
    unnamed = sorted(znode for znode in znodes if member_name(znode) is None)
    shown = await read_participants(zk, parent, unnamed[: PARTICIPANTS_SHOWN - len(items)])
    owners = await owner_names(zk, [participant.path for participant in shown])
    for participant, owner in zip(shown, owners, strict=True):
        items.append(describe_client(participant.session_id, participant.data, owner))
    if omitted := len(znodes) - len(items):
        items.append(f"{omitted} not shown")
    return items
