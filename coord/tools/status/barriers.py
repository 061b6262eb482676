"""The status of cyclic barriers and double barriers: who has arrived, and whom the others wait for."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import Final

from coord import Client, Stat
from coord.client.compound_operations import get_many, owner_names
from coord.recipes.base.participants import is_coord_member, member_name
from coord.recipes.cyclic_barrier import layout as cyclic
from coord.recipes.double_barrier import READY
from coord.recipes.errors import BadRecord
from coord.tools.formats import first_of
from coord.tools.locks.contenders import ContenderStatus, participant_json
from coord.tools.locks.search import is_participant_name, read_ephemeral_children
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, command_line, shortened
from coord.wire.paths import join

MEMBERS_SHOWN: Final = 3
FAILURE_CHARACTERS: Final = 300

Members = Sequence[ContenderStatus]
Records = Sequence[cyclic.MemberRecord]


def _cyclic_candidate(path: str, names: Sequence[str]) -> str | None:
    return path if cyclic.ROOT in names else None


async def _read_cyclic_barrier(reader: ZnodeReader, path: str) -> list[StatusLine]:
    root = join(path, cyclic.ROOT)
    parent = join(root, cyclic.MEMBERS)
    (names,) = await reader.children([parent])
    paths = [join(parent, name) for name in names]
    nodes = zip(paths, await get_many(reader.zk, paths), strict=True)
    # The state is read last. If a step ends meanwhile, nobody has arrived, and so nobody is missing.
    count_node, state_node = await reader.data([root, join(root, cyclic.STATE)])
    try:
        count = cyclic.decode_count(root, count_node[0] if count_node else b"")
        state = cyclic.decode_state(root, state_node[0]) if state_node else cyclic.State()
        records = [
            cyclic.decode_member(znode, *node) for znode, node in nodes if node and node.stat.ephemeral_owner
        ]
    except BadRecord:
        return []
    records.sort(key=lambda record: record.stat.czxid)
    barrier = _CyclicBarrier(count, state, records, state_node[1].mzxid if state_node else 0)
    await barrier.read_owners(reader.zk)
    return [barrier.line(path)]


class _CyclicBarrier:
    """The members of a cyclic barrier. An arrival writes the member's znode, after `step_zxid`."""

    def __init__(self, count: int, state: cyclic.State, records: Records, step_zxid: int) -> None:
        self._count = count
        self._failure = state.failure
        self._group = [record for record in records if record.seat]
        at_step = [member for member in self._group if member.stat.mzxid > step_zxid and not state.is_final]
        self._is_in_step = bool(at_step)
        if at_step:
            self._arrived = at_step
            self._missing = [member for member in self._group if member.stat.mzxid <= step_zxid]
        else:  # Any candidates for the next group wait for the current group to leave.
            self._arrived = [record for record in records if not record.seat]
            self._missing = self._group if self._arrived else []
        self._owners: dict[str, str] = {}

    async def read_owners(self, zk: Client) -> None:
        """Ask only for the members that the line lists."""
        listed = [*self._arrived, *self._missing] or self._group[:MEMBERS_SHOWN]
        paths = [member.path for member in listed]
        self._owners = dict(zip(paths, await owner_names(zk, paths), strict=True))

    def line(self, path: str) -> StatusLine:
        state, facts = self._state_and_facts()
        details = {
            "count": self._count,
            "arrived": [self._status_of(member).json() for member in self._arrived],
            "waiting_for": [self._status_of(member).json() for member in self._missing],
            "failure": self._failure or None,
        }
        return StatusLine(state, "cyclic barrier", path, "; ".join(filter(None, facts)), details)

    def _state_and_facts(self) -> tuple[str, list[str]]:
        count = len(self._arrived)
        progress = f"{count} of {self._count} {'has' if count == 1 else 'have'} arrived"
        missing = self._names(self._missing)
        group = self._names(self._group)
        if self._is_in_step:
            return "waiting", [missing and f"waiting for {missing}", progress]
        if self._arrived:
            return "waiting", [
                f"waiting for {self._count - count} more to join" if count < self._count else "",
                missing and f"waiting for the current group to leave: {missing}",
                f"{progress} for the next group: {self._names(self._arrived)}",
            ]
        if self._failure:
            reason = textwrap.shorten(self._failure, FAILURE_CHARACTERS, placeholder="…")
            return "failed", [f"the last group broke: {reason}", group and f"not left yet: {group}"]
        if group:
            return "running", [f"{len(self._group)} of {self._count} are inside, and none waits: {group}"]
        return "idle", [progress]

    def _names(self, members: Records) -> str:
        return first_of(map(self._name, members), MEMBERS_SHOWN)

    def _name(self, member: cyclic.MemberRecord) -> str:
        """A member without data is named by its seat, because one process can have several."""
        if member.seat and not member.data:
            member = member._replace(data=b"member %d" % member.seat.number)
        return shortened(self._status_of(member).description)

    def _status_of(self, member: cyclic.MemberRecord) -> ContenderStatus:
        owner = self._owners.get(member.path, "")
        return ContenderStatus(False, "barrier", member.path, member.data, member.stat, owner)


CYCLIC_BARRIERS: Final = Finder(_read_cyclic_barrier, _cyclic_candidate)


# -- double barriers ------------------------------------------------------------------------------------


def _double_candidate(path: str, names: Sequence[str]) -> str | None:
    """kazoo and Curator name their members with plain GUIDs, which count only alone with `ready`."""
    others = [name for name in names if name != READY] if READY in names else []
    is_foreign_round = bool(others) and all(map(is_participant_name, others))
    return path if is_foreign_round or any(map(is_coord_member, names)) else None


async def _read_double_barrier(reader: ZnodeReader, path: str) -> list[StatusLine]:
    (names,) = await reader.children([path])
    names = list(filter(is_participant_name, names))
    members = await read_ephemeral_children(reader.zk, path, names, "barrier")
    parent, ready = await reader.data([path, join(path, READY)])
    if not members or parent is None:
        return []
    return [_double_line(path, members, parent[1], ready[1] if ready else None)]


def _double_line(path: str, members: Members, parent: Stat, ready: Stat | None) -> StatusLine:
    """A member that has finished deletes its znode, and waits for the others."""
    names = first_of(map(_describe_participant, members), MEMBERS_SHOWN)
    has_one_left = ready is not None and parent.pzxid > ready.mzxid
    if ready is None:
        state = "waiting"
        summary = f"waiting for more members; {len(members)} arrived: {names}"
    elif has_one_left:
        state = "waiting"
        summary = f"waiting for {names}; {len(members)} still inside, and the others have finished"
    else:
        state = "running"
        summary = f"{len(members)} inside: {names}"
    arrived = list(map(participant_json, members))
    details = {"arrived": arrived, "waiting_for": arrived if has_one_left else []}
    command = command_line("locks", path) if any(is_coord_member(member.name) for member in members) else ""
    return StatusLine(state, "double barrier", path, summary, details, command)


def _describe_participant(member: ContenderStatus) -> str:
    name = member_name(member.name)
    return shortened(member.description if name is None else f"{name} at {member.description}")


DOUBLE_BARRIERS: Final = Finder(_read_double_barrier, _double_candidate)
