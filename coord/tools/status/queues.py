"""The status of queues. In Curator's layout, nothing links a queue to its lock path, so each has a line."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from coord.client.compound_operations import filter_persistent
from coord.internal.formatting import format_age
from coord.recipes import CURATOR, KAZOO, QueueStatus
from coord.recipes.queues.layout import (
    DEAD_LETTERS,
    DELAYED,
    ENTRIES,
    TAKEN,
    QueueLayout,
    is_curator_entry,
    is_dead_letter,
    is_delayed,
    is_entry,
    queue_layout,
)
from coord.recipes.queues.status import children_of, read_status
from coord.tools.formats import counted, format_queue_counts
from coord.tools.locks.contenders import curator_queue_command
from coord.tools.recipe_search import SAMPLE_SIZE, Finder, ZnodeReader
from coord.tools.status.report import StatusLine, command_line
from coord.wire.paths import join, parent_of

QUEUE: Final = "queue"
_CHILDREN: Final = (ENTRIES, TAKEN, DELAYED, DEAD_LETTERS)


def _kazoo_candidate(path: str, names: Sequence[str]) -> str | None:
    name = path.rpartition("/")[2]
    if name in _CHILDREN and (not names or any(map(_is_item, names))):  # A user may give an empty one.
        return parent_of(path)
    return path if ENTRIES in names and TAKEN in names else None


def _is_item(name: str) -> bool:
    return is_entry(name) or is_delayed(name) or is_dead_letter(name)


async def _read_kazoo_queue(reader: ZnodeReader, path: str) -> list[StatusLine]:
    layout = queue_layout(KAZOO, path, None)
    (names,) = await reader.children([path])
    if {ENTRIES, DELAYED}.isdisjoint(names):
        return []
    first, _ = await children_of(reader.zk, layout.entries, SAMPLE_SIZE)
    if first and not any(is_entry(name) and not is_curator_entry(name) for name in first):
        return []
    status = await read_status(reader.zk, layout)
    has_items = first or status.delayed or status.aside
    if not has_items and not await _was_drained(reader, path, names):
        return []
    return [_queue_line(path, status, format_queue_counts(status), command_line("queue", path))]


async def _was_drained(reader: ZnodeReader, path: str, names: Sequence[str]) -> bool:
    """Whether the znode has only a queue's children, and both entries and locks have come and gone."""
    parents = await reader.data([join(path, ENTRIES), join(path, TAKEN)])
    has_history = all(node and not node[0] and node[1].cversion for node in parents)
    return has_history and set(names) <= set(_CHILDREN)


def _queue_line(path: str, status: QueueStatus, counts: str, command: str) -> StatusLine:
    age_ms = None if status.oldest_age is None else round(status.oldest_age * 1000)
    summary = counts if age_ms is None else f"{counts}; the oldest item is {format_age(age_ms)} old"
    state = "in use" if status.held or status.delayed else "idle"
    if status.aside:
        state = "failed"
    elif status.waiting or (age_ms is not None and not status.held):  # a delayed item may be overdue
        state = "waiting"
    details = {
        "waiting": status.waiting,
        "held": status.held,
        "delayed": status.delayed,
        "dead": status.aside,
        "oldest_age_ms": age_ms,
    }
    return StatusLine(state, QUEUE, path, summary, details, command)


KAZOO_QUEUES: Final = Finder(_read_kazoo_queue, _kazoo_candidate, records=_CHILDREN)


# -- Curator's layout -----------------------------------------------------------------------------------


def _curator_candidate(path: str, names: Sequence[str]) -> str | None:
    if names and path.endswith(f"-{DELAYED}"):
        return path.removesuffix(f"-{DELAYED}")
    return path if any(map(is_curator_entry, names)) else None


async def _read_curator_queue(reader: ZnodeReader, path: str) -> list[StatusLine]:
    layout = queue_layout(CURATOR, path, None)
    if not await _has_framed_entry(reader, layout):
        first_delayed, _ = await children_of(reader.zk, layout.delayed, 1)
        if not any(map(is_delayed, first_delayed)):
            return []
    status = await read_status(reader.zk, layout)
    counts = f"{status.waiting} waiting or held, {status.delayed} delayed"
    return [_queue_line(path, status, counts, command_line("queue", path, "--layout", "curator"))]


async def _has_framed_entry(reader: ZnodeReader, layout: QueueLayout) -> bool:
    """Read the last entry that still exists, because consumers delete the first ones."""
    (names,) = await reader.children([layout.entries])
    for name in filter(is_curator_entry, reversed(names)):
        (node,) = await reader.data([join(layout.entries, name)])
        if node is not None:
            return layout.is_framed(node[0])
        if join(layout.entries, name) in reader.hidden:
            break
    return False


def _lock_path_candidate(path: str, names: Sequence[str]) -> str | None:
    if names and path.endswith(f"-{DEAD_LETTERS}"):
        return path.removesuffix(f"-{DEAD_LETTERS}")
    return _curator_candidate(path, names)


async def _read_lock_path(reader: ZnodeReader, path: str) -> list[StatusLine]:
    layout = queue_layout(CURATOR, path, path)
    assert layout.dead_letters is not None
    names, aside = await reader.children([path, layout.dead_letters])
    locks = list(filter(is_curator_entry, names))
    held = 0 if await filter_persistent(reader.zk, path, locks[-SAMPLE_SIZE:]) else len(locks)
    dead = sum(map(is_dead_letter, aside))
    if not held and not dead:
        return []
    summary = f"{held} held, {counted(dead, 'dead letter')}"
    command = curator_queue_command(lock_path=path)
    state = "failed" if dead else "in use"
    return [StatusLine(state, "queue locks", path, summary, {"held": held, "dead": dead}, command)]


CURATOR_QUEUES: Final = Finder(_read_curator_queue, _curator_candidate, has_siblings=True)
LOCK_PATHS: Final = Finder(_read_lock_path, _lock_path_candidate, has_siblings=True)
