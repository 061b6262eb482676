"""Runs the actions of `coord queue`. Every change is made by a method of `Queue`.

Each action first checks the paths. The recipe treats a missing queue as empty, so a wrong path would look
like a healthy queue, and a wrong lock path would let `Queue.remove` delete an item that is held.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from coord import Client, Node, NoNode
from coord.cli.job import ExitWith
from coord.cli.queues.results import DeadLetter, Holder, ItemLine, QueueReport
from coord.client.compound_operations import first_children, owner_names
from coord.recipes import KAZOO, Layout, PendingItem, Queue
from coord.recipes.queues.layout import (
    QueueLayout,
    child_path,
    is_dead_letter,
    is_delayed,
    is_entry,
    queue_layout,
)
from coord.tools.command_io import Output
from coord.tools.formats import counted
from coord.tools.locks.contenders import entry_names
from coord.tools.results import Note, Outcome
from coord.wire.records import in_hex

FAILED: Final = 1
SAMPLE_SIZE: Final = 100
"""This many children of the queue's path are listed to check that it is a queue."""


@dataclass(frozen=True)
class QueueAddress:
    """The arguments that identify a queue."""

    path: str
    layout: Layout
    lock_path: str | None

    @property
    def paths(self) -> QueueLayout:
        return queue_layout(self.layout, self.path, self.lock_path)


async def show(zk: Client, out: Output, address: QueueAddress, limit: int) -> None:
    queue = await _open(zk, out, address)
    paths = address.paths
    status = await queue.status()
    items = await _with_holders(zk, paths, await queue.pending(limit))
    held_items = None
    dead_letters = None
    if paths.taken is not None:
        held_items = await _with_holders(zk, paths, await queue.held(limit))
        nodes = await queue.aside(limit)
        dead_letters = [_dead_letter(paths, name, node) for name, node in nodes.items()]
    out(QueueReport(address.path, round(time.time() * 1000), status, items, held_items, dead_letters))


async def put_back(zk: Client, out: Output, address: QueueAddress, name: str) -> None:
    queue = await _open(zk, out, address)
    if not is_dead_letter(name):
        raise ValueError(f"expected the name of a dead letter, as `coord queue` shows it, got {name!r}")
    try:
        await queue.put_back(name)
    except NoNode:
        raise _no_dead_letter(address, name) from None
    out(Outcome(f"put {name} back into {address.path}", {"path": address.path, "put_back": 1}))


async def put_back_all(zk: Client, out: Output, address: QueueAddress) -> None:
    queue = await _open(zk, out, address)
    count = await queue.put_back_all()
    sentence = f"put {counted(count, 'dead letter')} back into {address.path}"
    out(Outcome(sentence, {"path": address.path, "put_back": count}))


async def remove(zk: Client, out: Output, address: QueueAddress, name: str) -> None:
    queue = await _open(zk, out, address)
    if is_dead_letter(name):
        if not await queue.remove_aside(name):
            raise _no_dead_letter(address, name)
    elif not is_delayed(name) and not is_entry(name):
        raise ValueError(
            f"expected the name of an item or a dead letter, as `coord queue` shows it, got {name!r}"
        )
    elif not await queue.remove(name):
        holder = await _find_holder(zk, address, name)
        if holder is None:
            raise ExitWith(
                FAILED, f"{address.path} has no waiting item {name}; `coord queue` lists its items"
            )
        raise ExitWith(
            FAILED, f"{holder.description} holds {name}; stop its process, or use --release with --force"
        )
    out(Outcome(f"removed {name} from {address.path}", {"path": address.path, "removed": name}))


async def release(zk: Client, out: Output, address: QueueAddress, name: str, session_id: int | None) -> None:
    queue = await _open(zk, out, address)
    if not is_entry(name):
        raise ValueError(f"expected the name of a held item, as `coord queue` shows it, got {name!r}")
    holder = await _find_holder(zk, address, name)
    if holder is None:
        raise ExitWith(FAILED, f"nobody holds {name} of {address.path}; `coord queue` lists the held items")
    expected = holder.session if session_id is None else session_id
    if not await queue.force_release(name, session_id=expected):
        raise ExitWith(
            FAILED, f"session {in_hex(expected)} does not hold {name}; `coord queue` shows the current holder"
        )
    out(
        Note(
            f"warning: if {holder.description} is still running, its work can overlap with that of the next "
            "holder"
        )
    )
    sentence = f"{holder.description} held {name} of {address.path}; its lock was deleted"
    out(Outcome(sentence, {"path": address.path, "released": name, "holder": holder.json()}))


async def _open(zk: Client, out: Output, address: QueueAddress) -> Queue:
    """Return the queue. Raises `ExitWith` if it or its lock path does not exist."""
    path = address.path
    paths = address.paths
    await zk.sync(path)  # a server that lags could lack a new queue
    if address.layout == KAZOO:
        if await zk.exists(paths.entries) is None and await zk.exists(paths.delayed) is None:
            raise ExitWith(
                FAILED,
                f"expected a queue at {path}, but {paths.entries} does not exist; check the path, or pass "
                "--layout curator for a queue in Curator's layout",
            )
    else:
        await _check_curator_queue(zk, out, address)
    return Queue(zk, path, layout=address.layout, lock_path=address.lock_path)


async def _check_curator_queue(zk: Client, out: Output, address: QueueAddress) -> None:
    path = address.path
    paths = address.paths
    if await zk.exists(paths.entries) is None:
        raise ExitWith(FAILED, f"expected a queue at {path}, but it does not exist; check the path")
    if await zk.exists(paths.other_layout_entries) is not None:
        raise ExitWith(FAILED, f"expected Curator's layout, but {path} has kazoo's; omit --layout")
    if paths.taken is not None and await zk.exists(paths.taken) is None:
        raise ExitWith(
            FAILED,
            f"expected a lock path at {paths.taken}, but it does not exist; check --lock-path, or omit it if "
            "no consumer has ever run",
        )
    if paths.taken == paths.entries:
        raise ExitWith(FAILED, f"expected a lock path other than the queue's path {path}; check --lock-path")
    # Any znode without children is an empty queue in this layout, and a queue may have other children.
    ((names, _),) = await first_children(zk, [(paths.entries, SAMPLE_SIZE)])
    has_lock_path = paths.taken is not None and paths.taken.startswith(child_path(paths.entries, ""))
    if names and not entry_names(names) and not has_lock_path:
        out(Note(f"warning: {path} has children that are not items of a queue; check the path"))


async def _find_holder(zk: Client, address: QueueAddress, name: str) -> Holder | None:
    """Return the holder of one item. Raises `NoAuth` if its lock may not be read."""
    taken = address.paths.taken
    assert taken is not None
    lock = child_path(taken, name)
    (owner,) = await owner_names(zk, [lock])
    try:
        _, stat = await zk.get(lock)
    except NoNode:
        return None
    return Holder(stat.ephemeral_owner, owner, stat.ctime)


async def _with_holders(zk: Client, paths: QueueLayout, items: Sequence[PendingItem]) -> list[ItemLine]:
    """Add the holder to each item that has a known one, with the name of its client."""
    if paths.taken is None:
        return [ItemLine(item, None, is_state_known=item.state == "delayed") for item in items]
    now = time.time()
    held = [item for item in items if item.state == "held"]
    owners = await owner_names(zk, [child_path(paths.taken, item.name) for item in held])
    holders = {
        item.name: Holder(item.session_id, owner, round((now - item.held_for) * 1000))
        for item, owner in zip(held, owners, strict=True)
        if item.session_id is not None and item.held_for is not None
    }
    return [ItemLine(item, holders.get(item.name)) for item in items]


def _dead_letter(paths: QueueLayout, name: str, node: Node) -> DeadLetter:
    return DeadLetter(name, paths.only_message(node.data), node.stat.ctime)


def _no_dead_letter(address: QueueAddress, name: str) -> ExitWith:
    return ExitWith(FAILED, f"{address.path} has no dead letter {name}; `coord queue` lists its dead letters")
