"""`coord watch`: prints a line for each change in a subtree, using a persistent recursive watch.

- It continues after a connection loss and in a new session, and reports when changes may have been missed.
- The version, size and data are read after the event, so they may be newer than the change. They are omitted
  if the znode has been deleted by then.
"""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from math import inf
from typing import Any, Final

import trio

from coord import (
    Client,
    EventType,
    NoAuth,
    Node,
    NoNode,
    Resynced,
    SessionExpired,
    SessionState,
    WatchEvent,
)
from coord.internal.tasks import background_task, gather, unwrap_group
from coord.tools.command_io import Output
from coord.tools.formats import printable
from coord.tools.results import Note, data_json, long_json

EVENT_LABELS: Final = {
    EventType.CREATED: "created",
    EventType.DATA_CHANGED: "changed",
    EventType.DELETED: "deleted",
    EventType.CHILDREN_CHANGED: "children",
}
READ_BATCH_SIZE: Final = 500
"""The maximum number of concurrent reads."""
BACKLOG: Final = 200_000
"""The maximum number of events buffered for a slow reader. Further events are missed, which is reported."""
PREVIEW_CHARACTERS: Final = 200


@dataclass(frozen=True)
class Change:
    """An event at `path` or a change of the connection, with the znode as it was read afterwards."""

    time: float
    """The Unix time in seconds."""
    event: str
    path: str
    node: Node | None = None
    with_data: bool = False

    def text(self) -> str:
        line = f"{_clock(self.time)}  {self.event:9}  {self.path}"
        if self.node is not None:
            line += f"  version {self.node.stat.version}, {self.node.stat.data_length} bytes"
            if self.with_data:
                line += f"  {data_preview(self.node.data)}"
        return line

    def json(self) -> dict[str, Any]:
        fields: dict[str, Any] = {"time": round(self.time, 3), "event": self.event, "path": self.path}
        if self.node is not None:
            stat = self.node.stat
            fields |= {"version": stat.version, "size": stat.data_length, **long_json(mzxid=stat.mzxid)}
            if self.with_data:
                fields |= data_json(self.node.data)
        return fields


def data_preview(data: bytes | None) -> str:
    """Return the beginning of the data as printable text in one line."""
    text = (data or b"").decode("utf-8", "backslashreplace")
    return printable(text[:PREVIEW_CHARACTERS]) + ("…" if len(text) > PREVIEW_CHARACTERS else "")


def _clock(seconds: float) -> str:
    return datetime.fromtimestamp(seconds).strftime("%H:%M:%S.%f")[:-3]


async def watch_subtree(
    zk: Client, out: Output, path: str, *, with_data: bool = False, count: int | None = None
) -> int:
    """Print the changes in the subtree at `path`, until cancelled or until `count` changes are printed."""

    def print_status(status: str) -> None:
        out(Change(time.time(), status, path))

    async def report_connection() -> None:
        ready = (SessionState.CONNECTED, SessionState.CONNECTED_READ_ONLY)
        while True:
            await zk.session.state.wait_value(lambda state: state not in ready)
            print_status("no connection")
            await zk.session.state.wait_value(lambda state: state in ready)
            print_status("connected")

    remaining = inf if count is None else count
    sender, receiver = trio.open_memory_channel[WatchEvent | Resynced](BACKLOG)

    async def buffer_events() -> None:
        while True:
            await sender.send(await events.receive())
            with suppress(trio.WouldBlock):
                for _ in range(BACKLOG - sender.statistics().current_buffer_used):
                    sender.send_nowait(events.receive_nowait())

    await _warn_if_unreadable(zk, out, path)
    async with (
        zk.add_watch(path, recursive=True) as events,
        background_task(report_connection),
        background_task(buffer_events),
    ):
        print_status("watching")
        while remaining > 0:
            for change in await _read_changes(
                zk, await _next_batch(receiver, min(remaining, READ_BATCH_SIZE)), with_data=with_data
            ):
                if change is None:
                    print_status("may have missed changes")
                    continue
                out(change)
                remaining -= 1
            await out.drain()
    return 0


async def _warn_if_unreadable(zk: Client, out: Output, path: str) -> None:
    """The server accepts the watch in any case, but sends only the events of readable znodes."""
    try:
        await zk.exists(path)
    except NoAuth:
        out(Note(f"warning: you lack the READ permission on {path}; only readable znodes below it are shown"))


async def _next_batch(
    events: trio.MemoryReceiveChannel[WatchEvent | Resynced], limit: float
) -> list[WatchEvent | Resynced]:
    """Wait for an event, and return it together with those already buffered, up to `limit` in total."""
    batch = [await events.receive()]
    with suppress(trio.WouldBlock):
        while len(batch) < limit:
            batch.append(events.receive_nowait())
    return batch


async def _read_changes(
    zk: Client, events: list[WatchEvent | Resynced], *, with_data: bool
) -> list[Change | None]:
    """Read the znodes of all events concurrently, to keep up. A `Resynced` (missed events) gives None."""

    async def read(event: WatchEvent | Resynced) -> Change | None:
        if isinstance(event, Resynced):
            return None
        return await _read_change(zk, event, with_data=with_data)

    try:
        return await gather(read, events)
    except BaseExceptionGroup as group:
        raise unwrap_group(group) from None


async def _read_change(zk: Client, event: WatchEvent, *, with_data: bool) -> Change:
    label = EVENT_LABELS.get(event.type, event.type.name.lower())
    node = None
    while event.type != EventType.DELETED:
        try:
            node = Node(*await zk.get(event.path)) if with_data else await _stat(zk, event.path)
        except SessionExpired:
            continue  # the client opens another session
        except (NoNode, NoAuth):
            pass
        break
    return Change(time.time(), label, event.path, node, with_data)


async def _stat(zk: Client, path: str) -> Node | None:
    stat = await zk.exists(path)
    return None if stat is None else Node(b"", stat)
