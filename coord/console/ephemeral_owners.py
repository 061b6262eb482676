"""Describes the sessions that own the ephemeral znodes of a listing, for the dialog of a deletion.

Holders of locks come first, and waiters last. The roles follow from the znodes' names, as in `coord locks`.
Data and owners are read only for the sessions that the dialog shows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from enum import IntEnum
from functools import partial
from typing import Any, Final, NamedTuple

from coord import Client, NoAuth, NoNode
from coord.client.compound_operations import filter_persistent, owner_names
from coord.console.listings import PATHS_SHOWN, Listing, ephemerals_in
from coord.internal.tasks import gather
from coord.recipes import Kind
from coord.recipes.base.contender_names import ambiguous_names, parse_contender, parse_contenders
from coord.tools.locks.contenders import (
    ContenderStatus,
    LockStatus,
    entry_names,
    is_curator_permit,
    lock_paths,
    ordered_queue,
)
from coord.tools.locks.search import why_not_a_lock
from coord.tools.subtrees.walk import batches
from coord.wire.paths import join, parent_of
from coord.wire.records import in_hex

DATA_BYTES_SHOWN: Final = 100


class Role(IntEnum):
    """What an ephemeral znode stands for, in the order of the dialog."""

    HOLDER = 0
    OTHER = 1
    WAITER = 2


class Row(NamedTuple):
    """The znode that represents a session in the dialog. Rows sort by their role, and then by their age."""

    role: Role
    czxid: int
    path: str
    session: int
    owner: str = ""


async def sessions_json(zk: Client, listing: Listing) -> dict[str, Any]:
    """Return the `ids` of all sessions, and a description of the first ones, which are `shown`. The `lock`
    of a contender is its parent."""
    ephemerals = ephemerals_in(listing)
    roles = await _read_roles(zk, ephemerals)
    first_rows: dict[int, Row] = {}
    for row in sorted(
        Row(roles[path], listing[path].czxid, path, listing[path].session) for path in ephemerals
    ):
        first_rows.setdefault(row.session, row)
    shown = await gather(partial(_with_owner, zk), list(first_rows.values())[:PATHS_SHOWN])
    counts = Counter(listing[path].session for path in ephemerals)
    return {
        "ids": [in_hex(session) for session in first_rows],
        "shown": [
            {
                "path": row.path,
                "lock": parent_of(row.path) if _is_contender(row.path) else None,
                "role": row.role.name.lower(),
                "owner": row.owner,
                "znodes": counts[row.session],
            }
            for row in sorted(shown)
        ],
    }


async def _read_roles(zk: Client, ephemerals: Sequence[str]) -> dict[str, Role]:
    roles = {path: Role.HOLDER if _is_permit_or_item(path) else Role.OTHER for path in ephemerals}
    contenders = list(filter(_is_contender, ephemerals))
    locks = dict.fromkeys(map(parent_of, contenders))
    queued: dict[str, Role] = {}
    for batch in batches(locks, size=len):
        for queue in await gather(partial(_read_queue, zk), batch):
            queued.update(queue)
    roles.update((path, queued.get(path, Role.OTHER)) for path in contenders)
    return roles


def _is_permit_or_item(path: str) -> bool:
    name = path.rpartition("/")[2]
    is_kazoo_permit = lock_paths(parent_of(path), [name]).mixed
    return is_kazoo_permit or is_curator_permit(name) or bool(entry_names([name]))


def _is_contender(path: str) -> bool:
    contender = parse_contender(path.rpartition("/")[2])
    return contender is not None and contender.kind is not Kind.UNKNOWN


async def _read_queue(zk: Client, lock: str) -> Iterable[tuple[str, Role]]:
    """Return the role of each contender. A listing may lack some of them, so they are listed again."""
    try:
        names = await zk.children(lock)
        persistent = await filter_persistent(zk, lock, ambiguous_names(parse_contenders(names)))
    except (NoNode, NoAuth):
        return []
    queue = ordered_queue(name for name in names if name not in persistent)
    return [(join(lock, each.name), Role.HOLDER if is_first else Role.WAITER) for each, is_first in queue]


async def _with_owner(zk: Client, row: Row) -> Row:
    """Add the owner to a row, and correct the role of the first waiter of a recipe other than a lock."""
    with suppress(NoNode, NoAuth):
        (owner,) = await owner_names(zk, [row.path])
        data, stat = await zk.get(row.path)
        if stat.czxid == row.czxid:
            is_contender = _is_contender(row.path)
            label = data[:DATA_BYTES_SHOWN] if is_contender else b""  # it may be the only name of the owner
            znode = ContenderStatus(row.role is Role.HOLDER, "", row.path, label, stat, owner)
            waits = is_contender and await why_not_a_lock(zk, LockStatus(parent_of(row.path), (znode,), 0))
            return row._replace(role=Role.WAITER if waits else row.role, owner=znode.description)
    return row._replace(owner=f"session {in_hex(row.session)}")
