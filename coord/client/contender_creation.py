"""Creates a contender's znode in one round trip, together with its parent, a list and a watch.

The requests are pipelined, and a server applies them in order. None of them has to wait for the reply to
another, as docs/design/recipes.md ("Round trips of a lock") explains.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

import trio

from coord.client.connection.connector import reply_of
from coord.client.deletion_watch import DeletionWatch
from coord.client.operations import Operations
from coord.client.protocol.calls import Call
from coord.client.protocol.requests import CreateOptions, create_request
from coord.client.protocol.watch_table import WatchEvent, WatchKind
from coord.errors import ErrorCode, RequestFailed
from coord.wire.fast_client import pack_path_watch, pack_selection, read_selection, read_stat
from coord.wire.jute import Reader
from coord.wire.paths import ROOT, parent_of
from coord.wire.records import ACL, REPLY_HEADER_BYTES, ChildSelector, Op, Stat

RECENT_SECONDS: Final = 0.1
"""For this long after a client has created a contender, it assumes that the parent still exists."""
REMEMBERED_PATHS_MAX: Final = 1000


class _ParentHints:
    """What a client has learned about the parents of its contenders. A wrong hint costs one round trip."""

    def __init__(self) -> None:
        self._used_at: dict[str, float] = {}
        self._denied: set[str] = set()  # the znodes below which the client may not create a container

    def is_create_useless(self, parent: str) -> bool:
        is_recent = trio.current_time() - self._used_at.get(parent, -inf) < RECENT_SECONDS
        return is_recent or parent_of(parent) in self._denied

    def record(self, parent: str, container: Call | None) -> None:
        """Record that `parent` exists. `container` is the request that has tried to create it, if any."""
        if len(self._used_at) + len(self._denied) >= REMEMBERED_PATHS_MAX:
            self._used_at.clear()
            self._denied.clear()
        self._used_at[parent] = trio.current_time()
        if container is not None and container.error == ErrorCode.NO_AUTH:
            self._denied.add(parent_of(parent))


_hints: Final = WeakKeyDictionary[Operations, _ParentHints]()


def _hints_of(client: Operations) -> _ParentHints:
    return _hints.get(client) or _hints.setdefault(client, _ParentHints())


class NewContender(NamedTuple):
    path: str
    stat: Stat
    names: list[str] | None
    """The selection `NEIGHBORS` right after the create. None if it is unknown or out of date."""
    deletion_watch: DeletionWatch | None
    """None unless the server has set the watch."""


class _ListCall(Call):
    """A `NEWEST` selection. It may set a watch on a child, whose name only the reply reveals."""

    __slots__ = ("listing",)

    listing: tuple[list[str], Stat, str]

    def watched_path(self) -> str:
        self.listing = read_selection(self.reply, REPLY_HEADER_BYTES)
        return self.listing[2]


class _EarlyEvents:
    """Receives the new znode's events until the contender's task runs again."""

    has_fired = False

    def fired(self, _event: WatchEvent, _siblings: bytes, /) -> None:
        self.has_fired = True

    def session_ended(self) -> None:
        self.has_fired = True

    def resynced(self) -> None:
        """Do nothing, because this is not a persistent watch."""


def should_create_early(client: Operations, parent: str) -> bool:
    """Whether to send the create for `parent` before knowing that it is missing. That costs a coord server no
    fsync, but another server may need one."""
    return not (client._connector.is_foreign_server or _hints_of(client).is_create_useless(parent))


async def create_and_list(
    client: Operations,
    prefix: str,
    data: bytes,
    *,
    acl: Sequence[ACL] | None,
    with_parent: bool = False,
    with_watch: bool = False,
) -> NewContender:
    """Create an ephemeral sequential znode, and list its neighbors. Raises like `Client.create`.

    `with_parent` first tries to create the parent as a container, and ignores the outcome. `with_watch` asks
    the server to watch the new znode.
    """
    connector, parent = client._connector, parent_of(prefix)
    create = client._create_call(
        prefix, data, CreateOptions(acl, ephemeral=True, sequential=True), with_stat=True
    )
    container = _container_call(client, parent, acl) if with_parent and parent != ROOT else None
    early_events = _EarlyEvents()
    list_call = _list_call(client, prefix, early_events if with_watch else None)
    await trio.lowlevel.checkpoint_if_cancelled()
    if container is not None:
        connector.submit(container, more_follow=True)
    connector.submit(create, more_follow=True)
    connector.submit(list_call)
    try:
        reader = Reader(await connector.wait(create), REPLY_HEADER_BYTES)
        server_path = reader.read_string()
        stat = read_stat(reader.data, reader.position)
        _hints_of(client).record(parent, container)
        names, watched_path = await _listing_at(client, list_call, stat.czxid)
        path = client._chroot.to_client_path(server_path)
        if early_events.has_fired:
            return NewContender(path, stat, None, None)
        is_watched = watched_path == server_path
        deletion_watch = DeletionWatch(client, path, stat.czxid, is_set=True) if is_watched else None
        return NewContender(path, stat, names, deletion_watch)
    except BaseException:
        connector.abandon(list_call)
        if container is not None:
            connector.abandon(container)
        raise
    finally:
        connector.watches.drop(early_events)


def _container_call(client: Operations, path: str, acl: Sequence[ACL] | None) -> Call:
    op, request = create_request(client._chroot, path, b"", CreateOptions(acl, container=True))
    call = Call(op, request.encode(), path=path, operation="create")
    call.abandoned = True  # no caller waits for it
    return call


def _list_call(client: Operations, prefix: str, receiver: _EarlyEvents | None) -> _ListCall:
    parent = parent_of(prefix)
    server_path = client._chroot.to_server_path(parent)
    name = "" if receiver is None else prefix.rpartition("/")[2]
    body = pack_path_watch(server_path, False) + pack_selection(ChildSelector.NEWEST, 0, name)
    watch = None if receiver is None else (WatchKind.DATA, client._chroot.to_server_path(prefix), receiver)
    return _ListCall(Op.GET_CHILDREN2, body, path=parent, operation="children", repeatable=True, watch=watch)


async def _listing_at(client: Operations, call: _ListCall, czxid: int) -> tuple[list[str] | None, str]:
    """Return the names, and the path of the watched child or "". If the parent's pzxid is not `czxid`, a
    child was created or deleted after the contender, and neither result is valid."""
    try:  # all replies usually arrive together
        frame = reply_of(call) if call.finished else await client._connector.wait(call)
    except RequestFailed:
        return None, ""
    names, stat, watched_path = call.listing if call.watch else read_selection(frame, REPLY_HEADER_BYTES)
    return (names, watched_path) if names and stat.pzxid == czxid else (None, "")
