"""Tells a reconnected cache what it has missed, or why that is unknown.

`ChangeRecorder` keeps a member's `RecentChanges` complete, and sends the notices. `resume_watch` answers an
addWatch that has a position. docs/design/resuming_caches.md has the rules.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Final

from coord.errors import ErrorCode, ProtocolError
from coord.replica.clients.context import ConnectionContext
from coord.replica.clients.watch_events import NO_ZXID, pack_event, send_acl_notices
from coord.state.missed_changes import ACL_CHANGED, SHORT_SCAN_COST, RereadCost, find_changes
from coord.state.reads import READS, Caller
from coord.state.refused import Refused
from coord.state.steps import ReadSteps
from coord.state.tree import Tree
from coord.wire.cache_resumption import (
    FIRST_REQUEST,
    NOTICE,
    REREADING,
    MissedChanges,
    Position,
    plain_add_watch_length,
)
from coord.wire.log_entry import Identities
from coord.wire.paths import QUOTA, is_within
from coord.wire.records import AddWatchMode, AddWatchRequest, Op, PathRequest
from coord.zab.history import epoch_of

SILENT_OPS: Final = frozenset(map(int, (Op.SET_ACL, Op.LAST_CHANGES)))
"""The entries that change what a client reads, but cause no event."""

_LONG_MAX: Final = 2**63 - 1


def _hash_of(value: object) -> int:
    return int.from_bytes(blake2b(repr(value).encode(), digest_size=8).digest()) & _LONG_MAX


def _hash_of_identities(identities: Identities) -> int:
    return _hash_of(sorted(map(tuple, identities)))


class ChangeRecorder:
    def __init__(self, context: ConnectionContext[Any], seed: object) -> None:
        """`seed` must differ in each run of each member. It yields the tag of the epochs that have none."""
        self._context = context
        self._own_tag = _hash_of(seed)
        self.restart()

    def restart(self) -> None:
        """Empty the history, because the state has been replaced."""
        zxid = self._context.machine.zxid
        self._own_tag = _hash_of(self._own_tag)
        self._context.recent.restart(zxid, self._tag_of(epoch_of(zxid)))

    def _tag_of(self, epoch: int) -> int:
        return self._context.peer.tag_of(epoch) & _LONG_MAX or self._own_tag

    def begin_epoch(self, first_zxid: int) -> None:
        """Call this before the first entry of an epoch is applied."""
        context = self._context
        epoch = epoch_of(first_zxid)
        tag = self._tag_of(epoch)
        context.recent.begin_epoch(epoch, tag, context.machine.zxid)
        notice = pack_event(NOTICE, "", NO_ZXID, Position(first_zxid, tag, 0).encode())
        for watcher in list(context.watches.resuming):
            watcher.event(notice)

    def note_silent_change(self, op: int, body: bytes) -> None:
        """Record an entry of `SILENT_OPS` that has succeeded."""
        context = self._context
        if op == Op.LAST_CHANGES:
            context.recent.restart(context.machine.zxid, context.recent.tag)
            return
        path = PathRequest.from_bytes(body).path
        context.recent.pending.append((ACL_CHANGED, path, context.machine.tree.nodes[path].acl))
        send_acl_notices(context.watches, path, context.watches.resuming)


def has_position(body: bytes) -> bool:
    """Whether the body of an addWatch has further fields."""
    return len(body) > plain_add_watch_length(body)


def may_need_long_scan(tree: Tree, body: bytes) -> bool:
    """Whether an addWatch with a position resumes a cache that is large enough to justify a long scan."""
    try:
        root = AddWatchRequest.from_bytes(body).path
        since = Position.from_bytes(body, plain_add_watch_length(body))
    except ProtocolError:
        return False  # `resume_watch` reports it
    resumes = since.zxid not in (FIRST_REQUEST, REREADING)
    return resumes and not RereadCost(tree, root).is_below(SHORT_SCAN_COST)


def resume_watch(context: ConnectionContext[Any], client: Caller, body: bytes) -> ReadSteps[bytes]:
    """Add a recursive watch, and return the reply with the changes below it since the request's position."""
    request = AddWatchRequest.from_bytes(body)
    since = Position.from_bytes(body, plain_add_watch_length(body))
    if request.mode != AddWatchMode.PERSISTENT_RECURSIVE:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    status = READS[Op.ADD_WATCH](context.machine, context.watches, client, body)
    context.watches.resuming.setdefault(client, set()).discard(request.path)
    context.recent.pack(context.machine.zxid)  # the batch may be only partly applied
    missed = MissedChanges("", [], [])
    if since.zxid != FIRST_REQUEST:
        missed.reread_reason = _reason_to_reread(context, client, request.path, since)
        if not missed.reread_reason:
            batches = context.recent.batches_after(since.zxid)
            missed = yield from find_changes(context.machine.tree, client, request.path, batches)
        if missed.reread_reason:
            context.totals.watch_rereads += 1
        else:
            context.totals.watch_resumptions += 1
    now = Position(context.machine.zxid, context.recent.tag, _hash_of_identities(client.identities))
    return status + now.encode() + missed.encode()


def _reason_to_reread(context: ConnectionContext[Any], client: Caller, root: str, since: Position) -> str:
    """Return why the history cannot show what has changed since the position, or ""."""
    if since.zxid == REREADING:
        return "the client has decided to reread"
    if since.zxid < context.recent.start:
        return "the server's history of changes does not reach back far enough"
    if not context.recent.has_zxid(since.zxid, since.tag, context.machine.zxid):
        return "the server may have been restored or replaced"
    if since.identities != _hash_of_identities(client.identities):
        return "the client's credentials or its address have changed"
    if context.machine.tree.quotas and (is_within(QUOTA, root) or is_within(root, QUOTA)):
        return "the statistics of quotas change without events"
    return ""
