"""The status of cyclic barriers and double barriers: who has arrived, and whom the others wait for."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from coord import Stat
from coord.recipes.base.participants import PARTICIPANTS_SHOWN, is_coord_member, member_name
from coord.recipes.cyclic_barrier import layout as cyclic
from coord.recipes.double_barrier import READY
from coord.recipes.errors import BadRecord
from coord.tools.lock_search import is_participant_name, read_ephemeral_children
from coord.tools.lock_status import ContenderStatus, participant_json
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, command_line, describe_clients, first_of, shortened
from coord.wire.paths import join

Members = Sequence[ContenderStatus]


def _cyclic_candidate(path: str, names: Sequence[str]) -> str | None:
    return path if cyclic.ROOT in names else None


async def _read_cyclic_barrier(reader: ZnodeReader, path: str) -> list[StatusLine]:
    root = join(path, cyclic.ROOT)
    parent = join(root, cyclic.MEMBERS)
    (names,) = await reader.children([parent])
    znodes = await read_ephemeral_children(reader.zk, parent, names, "barrier")
    # The state is read last. If a step ends meanwhile, nobody has arrived, and so nobody is missing.
    count_node, state_node = await reader.data([root, join(root, cyclic.STATE)])
    try:
        count = cyclic.decode_count(root, count_node[0] if count_node else b"")
        state = cyclic.decode_state(root, state_node[0]) if state_node else cyclic.State()
        records = [cyclic.decode_member(znode.path, znode.data, znode.stat) for znode in znodes]
    except BadRecord:
        return []
    group: list[ContenderStatus] = []
    candidates: list[ContenderStatus] = []
    for znode, record in zip(znodes, records, strict=True):
        (group if record.seat else candidates).append(replace(znode, data=record.data))
    step_zxid = state_node[1].mzxid if state_node else 0
    return [_cyclic_line(path, count, state, step_zxid, group, candidates)]


def _cyclic_line(
    path: str, count: int, state: cyclic.State, step_zxid: int, group: Members, candidates: Members
) -> StatusLine:
    """`group` has the members with a seat. An arrival writes the member's znode, after `step_zxid`."""
    arrived = [member for member in group if member.stat.mzxid > step_zxid and not state.is_final]
    missing = [member for member in group if member.stat.mzxid <= step_zxid] if arrived else []
    if arrived:
        name = "waiting"
        summary = f"{len(arrived)} of {count} arrived: {_names(arrived)}"
        summary += f"; waiting for {_names(missing)}" if missing else ""
    elif candidates:
        name = "waiting"
        arrived = list(candidates)
        missing = list(group)
        summary = f"{len(arrived)} of {count} arrived for the next group: {_names(arrived)}"
        summary += f"; waiting for {count - len(arrived)} more to join" if len(arrived) < count else ""
        summary += f"; waiting for the current group to leave: {_names(group)}" if group else ""
    elif state.failure:
        name = "failed"
        summary = f"the last group broke: {state.failure}"
        summary += f"; not left yet: {_names(group)}" if group else ""
    elif group:
        name = "running"
        summary = f"{len(group)} of {count} are inside, and none waits: {_names(group)}"
    else:
        name = "idle"
        summary = f"0 of {count} arrived"
    details = {
        "count": count,
        "arrived": [member.json() for member in arrived],
        "waiting_for": [member.json() for member in missing],
        "failure": state.failure or None,
    }
    return StatusLine(name, "cyclic barrier", path, summary, details)


def _names(members: Members) -> str:
    return describe_clients(members, PARTICIPANTS_SHOWN)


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
    names = first_of(list(map(_describe_participant, members)), PARTICIPANTS_SHOWN)
    has_one_left = ready is not None and parent.pzxid > ready.mzxid
    if ready is None:
        state = "waiting"
        summary = f"{len(members)} arrived, and waiting for more: {names}"
    elif has_one_left:
        state = "waiting"
        summary = f"{len(members)} still inside, and those that have finished are waiting for {names}"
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
