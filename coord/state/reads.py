"""The read operations. Each member answers them from its own state, without the log, and registers watches.

`READS` maps each opcode to a function that returns the reply's body, or raises `Refused` and nothing else. A
read of a znode checks that it exists (NO_NODE), and then the READ permission (NO_AUTH). A failed read sets no
watch, except for exists on a missing znode, which is how a client waits for its creation. As in ZooKeeper,
the empty path means the root.

Some reads can take up to a second. For these, `LONG_READS` has an estimate of the *cost* (one unit is about
one simple request), and a generator that executes the read in steps and yields the cost of each. The reply
still reflects a single state, except for getAllChildrenNumber, as in ZooKeeper.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from copy import copy
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from coord.errors import ErrorCode, ProtocolError
from coord.limits import (
    ACL_ENTRIES_PER_COST,
    CHEAP_COST_MAX,
    CHILD_BYTES_PER_COST,
    MULTI_OPERATIONS_MAX,
    MULTI_READ_REPLY_BYTES_MAX,
    PATH_BYTES_MAX,
    PATHS_PER_COST,
    REPLY_BYTES_PER_COST,
    REQUEST_BYTES_PER_COST,
    STEP_COST,
)
from coord.state.acl import without_legacy_ids
from coord.state.machine import Machine
from coord.state.name_lists import LongBody, LongList, join_parts, list_names, pack_names
from coord.state.node import Node
from coord.state.quotas import usage_data
from coord.state.refused import LimitExceeded, Refused
from coord.state.selection import SELECTED_MAX
from coord.state.steps import READ_STEP, STEP, ReadSteps, run_to_completion
from coord.state.tree import Tree
from coord.state.watches import Watcher, Watches
from coord.wire.fast_server import unpack_path_watch
from coord.wire.jute import pack_buffer, pack_int, pack_ustring, pack_vector
from coord.wire.paths import ROOT, join, parent_of
from coord.wire.records import (
    MULTI_END,
    MULTI_READ_OPS,
    AddWatchMode,
    AddWatchRequest,
    CheckWatchesRequest,
    ChildrenPageRequest,
    ChildrenSelectionRequest,
    ChildSelector,
    ErrorReply,
    EventType,
    GetACLReply,
    GetEphemeralsRequest,
    Id,
    NumberReply,
    Op,
    PathRequest,
    Perms,
    SetWatches2Request,
    WatcherType,
    WhoAmIReply,
    operations_of,
    pack_multi_header,
)

__all__ = ["READS", "Caller", "Refused", "ends_of_siblings", "set_watches"]

_READ = int(Perms.READ)

_CHILD_BYTES: Final = 64
"""The cost of listing a child, in bytes, in addition to the length of its parent's path."""
_PART_HEADER_BYTES: Final = 9
"""The header of an operation in a multiRead: opcode, end flag and error."""
_PART_BYTES: Final = 32
"""The size of an operation in a multiRead with a short path."""
_PAGE_BYTES: Final = 13
"""The size of a request for a first page, without the bytes of its path."""
_SORTED_PER_COST: Final = 2
"""The number of children that one cost unit sorts into an index."""
_SELECTORS: Final = frozenset(map(int, ChildSelector))
_ENDS: Final = int(ChildSelector.ENDS)
_NEWEST: Final = int(ChildSelector.NEWEST)
_ENDS_LENGTH_MAX: Final = 4096
"""The limit for the total length of the paths that an event lists."""
_LAST_PAGE: Final = pack_buffer(b"")
_DATA_HEADER: Final = pack_multi_header(Op.GET_DATA, 0)
_CHILDREN_HEADER: Final = pack_multi_header(Op.GET_CHILDREN, 0)


class Caller(Watcher, Protocol):
    """The client's connection, which is also the watcher."""

    @property
    def session_id(self) -> int: ...


Read = Callable[[Machine, Watches[Any], Caller, bytes], bytes]


def _readable(tree: Tree, caller: Caller, path: str) -> Node:
    """Return the node at `path`. Raises `Refused` if it is missing or the client may not read it."""
    node = tree.nodes.get(path)
    if node is None:
        raise Refused(ErrorCode.NO_NODE)
    if not node.acl.anyone & _READ and not node.acl.allows(_READ, caller.identities):
        raise Refused(ErrorCode.NO_AUTH)
    # A quota's `zookeeper_stats` znode shows the current usage instead of its stored data.
    if tree.quotas and (usage := usage_data(tree.quotas, path)) is not None:
        node = copy(node)
        node.data = usage
    return node


# -- reads that may leave a watch -----------------------------------------------------------------------


def _exists(machine: Machine, watches: Watches[Any], caller: Caller, path: str, watch: bool) -> bytes:
    if "\0" in path:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    try:
        node = _readable(machine.tree, caller, path)
    except Refused as refused:
        # A path above the length limit can never be created, so it needs no watch.
        if watch and refused.code is ErrorCode.NO_NODE and len(path) <= PATH_BYTES_MAX:
            watches.add_exists(path, caller)
        raise
    if watch:
        watches.add_exists(path, caller)
    return node.pack_stat()


def _get_data(machine: Machine, watches: Watches[Any], caller: Caller, path: str, watch: bool) -> bytes:
    node = _readable(machine.tree, caller, path)
    if watch:
        watches.add_data(path, caller)
    return pack_buffer(node.data) + node.pack_stat()


def _get_children(machine: Machine, watches: Watches[Any], caller: Caller, path: str, watch: bool) -> bytes:
    _readable(machine.tree, caller, path)
    if watch:
        watches.add_child(path, caller)
    return machine.tree.pack_children(path)


def _get_children2(machine: Machine, watches: Watches[Any], caller: Caller, path: str, watch: bool) -> bytes:
    node = _readable(machine.tree, caller, path)
    return _get_children(machine, watches, caller, path, watch) + node.pack_stat()


def _get_children_page(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
    """Return one page of the children, and a cursor for the next page (a coord extension)."""
    request = ChildrenPageRequest.from_bytes(body)
    tree = machine.tree
    path = request.path or ROOT
    node = _readable(tree, caller, path)
    if request.limit <= 0:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    children, position = tree.paginator.page(path, machine.zxid, request.limit, request.position or b"")
    if request.watch:
        watches.add_child(path, caller)
    return pack_names(path, children) + node.pack_stat() + pack_buffer(position)


def _select_children(
    machine: Machine, watches: Watches[Any], caller: Caller, body: bytes
) -> ReadSteps[bytes]:
    """Return the few children that a lock or a queue needs (a coord extension)."""
    request = ChildrenSelectionRequest.from_bytes(body)
    tree = machine.tree
    path = request.path or ROOT
    selector = request.selector
    if selector not in _SELECTORS:
        return _get_children2(machine, watches, caller, path, request.watch) + _LAST_PAGE
    if request.count < 0:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    while not tree.child_indexes.prepare(node := _readable(tree, caller, path), selector):
        yield STEP // _SORTED_PER_COST
    children = tree.child_indexes.select(node, selector, request.count, join(path, request.name))
    if request.watch:
        watches.add_child(path, caller)
    if selector in (ChildSelector.NEIGHBORS, ChildSelector.NEWEST):
        watches.contenders.add(caller)
    reply = pack_names(path, children) + node.pack_stat() + _LAST_PAGE
    if selector == _NEWEST and request.name:
        reply += _watch_newest(tree, watches, caller, node, join(path, request.name))
    return reply


def _watch_newest(tree: Tree, watches: Watches[Any], caller: Caller, parent: Node, prefix: str) -> bytes:
    """Set a data watch on the child that the parent's last change created, if the caller owns it and its path
    starts with `prefix`. Return the encoded path, or b"" if no watch was set."""
    path = next(reversed(parent.children or ()), "")
    if not path.startswith(prefix):
        return b""
    try:
        child = _readable(tree, caller, path)
        if child.czxid != parent.pzxid or child.owner != caller.session_id:
            return b""
        watches.add_data(path, caller)
    except Refused:  # the caller may not read the child, or has too many watches
        return b""
    return pack_ustring(path)


def ends_of_siblings(tree: Tree, deleted: str) -> bytes:
    """Encode the selection `ENDS` of a deleted znode's parent, for the event of the deletion. Return b"" if
    the znode had no sequence number, if some client may not read the parent, or if the list is not cheap."""
    path = parent_of(deleted)
    indexes = tree.child_indexes
    node = tree.nodes.get(path)
    if node is None or not node.acl.anyone & _READ or not deleted[-1].isdigit():
        return b""
    if indexes.backlog(node, _ENDS) > CHEAP_COST_MAX:
        return b""
    indexes.prepare(node, _ENDS)  # the backlog fits into one step
    children = indexes.select(node, _ENDS)
    is_short = len(children) <= SELECTED_MAX and sum(map(len, children)) <= _ENDS_LENGTH_MAX
    return pack_names(path, children) if is_short else b""


def _cached_read(
    op: Op,
    answer: Callable[[Machine, Watches[Any], Caller, str, bool], bytes],
) -> Read:
    """Wrap `answer`: decode the path and watch flag, and cache replies that are the same for all callers."""
    head = pack_int(op)

    def read(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
        try:
            path, watch = unpack_path_watch(body)
        except ProtocolError:
            raise Refused(ErrorCode.MARSHALLING_ERROR) from None
        path = path or ROOT
        reply = answer(machine, watches, caller, path, watch)
        tree = machine.tree
        node = tree.nodes[path]
        if not watch and node.acl.anyone & _READ and not (tree.quotas and usage_data(tree.quotas, path)):
            tree.response_cache.put(node, head + body, reply)
        return reply

    return read


def _asks_for_all(body: bytes) -> bool:
    """Whether a getChildren2 has only a path (4 + length bytes) and a watch flag, and so is not paged."""
    return len(body) <= 5 or len(body) <= 5 + int.from_bytes(body[:4])


def _asks_for_selection(body: bytes) -> bool:
    """Whether a getChildren2 has more fields after those of a first page, whose position is empty."""
    end = int.from_bytes(body[:4]) + _PAGE_BYTES
    return len(body) > end and body[end - 4 : end] == _LAST_PAGE


def _all_or_some(all_children: Read, page: Read, selection: Read) -> Read:
    def read(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
        if _asks_for_all(body):
            answer = all_children
        elif _asks_for_selection(body):
            answer = selection
        else:
            answer = page
        return answer(machine, watches, caller, body)

    return read


# -- other reads ----------------------------------------------------------------------------------------


def _get_acl(machine: Machine, _watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
    """Return the ACL to a caller with READ or ADMIN. Without ADMIN, the hashes of digest ids are hidden."""
    node = machine.tree.nodes.get(PathRequest.from_bytes(body).path or ROOT)
    if node is None:
        raise Refused(ErrorCode.NO_NODE)
    if not node.acl.allows(Perms.READ | Perms.ADMIN, caller.identities):
        raise Refused(ErrorCode.NO_AUTH)
    acl = node.acl
    if acl.allows(Perms.ADMIN, caller.identities):  # a list may have thousands of entries
        return pack_int(len(acl.entries)) + acl.encoded + node.pack_stat()
    return GetACLReply(acl.redacted(), node.stat()).encode()


def _count_descendants(
    machine: Machine, _watches: Watches[Any], caller: Caller, body: bytes
) -> ReadSteps[bytes]:
    path = PathRequest.from_bytes(body).path or ROOT
    _readable(machine.tree, caller, path)
    count = yield from machine.tree.count_descendants(path)
    return NumberReply(count).encode()


def _get_ephemerals(
    machine: Machine, _watches: Watches[Any], caller: Caller, body: bytes
) -> ReadSteps[bytes]:
    """List the ephemeral znodes of the client's session. The prefix may end in the middle of a name."""
    prefix = (GetEphemeralsRequest.from_bytes(body).prefix or "").strip()
    own = tuple(machine.tree.ephemerals.get(caller.session_id, ()))
    packed = list[bytes]()
    for first in range(0, len(own), READ_STEP):
        paths = own[first : first + READ_STEP]
        packed += [pack_ustring(path) for path in paths if path.startswith(prefix)]
        yield len(paths) // PATHS_PER_COST
    return pack_vector(packed)


def _who_am_i(_machine: Machine, _watches: Watches[Any], caller: Caller, _body: bytes) -> bytes:
    """List the scheme and user of each identity, without the hashes of digest ids."""
    identities = without_legacy_ids(caller.identities)
    return WhoAmIReply(
        [Id(s, name.partition(":")[0] if s == "digest" else name) for s, name in identities]
    ).encode()


def _multi_read(
    machine: Machine, watches: Watches[Any], caller: Caller, body: bytes
) -> ReadSteps[bytes | LongBody]:
    """Execute getData and getChildren operations on one state. Each fails separately, and sets no watch.

    The whole request fails with BAD_ARGUMENTS if it has too many operations or the reply would be too large.
    (ZooKeeper runs out of memory in that case.)
    """
    operations: list[tuple[int, Any]] = []
    for operation in operations_of(body, MULTI_READ_OPS):
        operations.append(operation)
        if not len(operations) % READ_STEP:
            yield STEP_COST
    parts: list[bytes | LongList] = []
    size = 0
    cost = len(operations)
    for count, (op, request) in enumerate(operations, 1):  # without a yield, so that all see the same state
        path = request.path or ROOT
        try:
            if op == Op.GET_DATA:
                parts += _DATA_HEADER, _get_data(machine, watches, caller, path, False)
            else:
                node = _readable(machine.tree, caller, path)
                parts += _CHILDREN_HEADER, list_names(path, node.children or ())
        except Refused as refused:
            parts += pack_multi_header(Op.ERROR, refused.code), pack_int(refused.code)
        size += len(parts[-1])
        if op == Op.GET_CHILDREN:
            cost += _children_cost(machine.tree.nodes.get(path), len(request.path))
        if size > MULTI_READ_REPLY_BYTES_MAX or count > MULTI_OPERATIONS_MAX:
            yield cost + size // REPLY_BYTES_PER_COST
            is_long = count > MULTI_OPERATIONS_MAX
            raise LimitExceeded("MULTI_OPERATIONS_MAX" if is_long else "MULTI_READ_REPLY_BYTES_MAX")
    yield cost
    return join_parts([*parts, MULTI_END])


def _multi_read_at_once(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
    reply = run_to_completion(_multi_read(machine, watches, caller, body))
    return reply if isinstance(reply, bytes) else b"".join(reply)


def _check_watches(_machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
    path, type_ = _path_and_watcher_type(body)
    if not watches.has(path, type_, caller):
        raise Refused(ErrorCode.NO_WATCHER)
    return b""


def _remove_watches(_machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
    path, type_ = _path_and_watcher_type(body)
    if not watches.remove(path, type_, caller):
        raise Refused(ErrorCode.NO_WATCHER)
    return b""


def _path_and_watcher_type(body: bytes) -> tuple[str, WatcherType]:
    request = CheckWatchesRequest.from_bytes(body)
    try:
        return request.path, WatcherType(request.type)
    except ValueError:  # ZooKeeper fails to decode the request, too
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None


def _add_watch(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
    """Add a persistent watch. The znode need not exist, and READ is checked only for each event."""
    request = AddWatchRequest.from_bytes(body)
    try:
        mode = AddWatchMode(request.mode)
    except ValueError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    if len(request.path) > PATH_BYTES_MAX and request.path not in machine.tree.nodes:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    watches.add_persistent(request.path, caller, recursive=mode is AddWatchMode.PERSISTENT_RECURSIVE)
    return ErrorReply(0).encode()


def _rejecting_malformed(answer: Read) -> Read:
    def read(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> bytes:
        try:
            return answer(machine, watches, caller, body)
        except ProtocolError:
            raise Refused(ErrorCode.MARSHALLING_ERROR) from None

    return read


def _without_pauses(answer: Callable[[Machine, Watches[Any], Caller, bytes], ReadSteps[bytes]]) -> Read:
    return _rejecting_malformed(
        lambda machine, watches, caller, body: run_to_completion(answer(machine, watches, caller, body))
    )


READS: Final[dict[int, Read]] = {
    Op.EXISTS: _cached_read(Op.EXISTS, _exists),
    Op.GET_DATA: _cached_read(Op.GET_DATA, _get_data),
    Op.GET_CHILDREN: _cached_read(Op.GET_CHILDREN, _get_children),
    Op.GET_CHILDREN2: _all_or_some(
        _cached_read(Op.GET_CHILDREN2, _get_children2),
        _rejecting_malformed(_get_children_page),
        _without_pauses(_select_children),
    ),
    Op.GET_ACL: _rejecting_malformed(_get_acl),
    Op.GET_ALL_CHILDREN_NUMBER: _without_pauses(_count_descendants),
    Op.GET_EPHEMERALS: _without_pauses(_get_ephemerals),
    Op.WHO_AM_I: _rejecting_malformed(_who_am_i),
    Op.MULTI_READ: _rejecting_malformed(_multi_read_at_once),
    Op.CHECK_WATCHES: _rejecting_malformed(_check_watches),
    Op.REMOVE_WATCHES: _rejecting_malformed(_remove_watches),
    Op.ADD_WATCH: _rejecting_malformed(_add_watch),
}


# -- reads that take long -------------------------------------------------------------------------------


class LongRead(NamedTuple):
    estimate: Callable[[Machine, Caller, bytes], int]
    """Returns the approximate cost of a request. It is cheap and never raises."""
    answer: Callable[[Machine, Watches[Any], Caller, bytes], ReadSteps[bytes | LongBody]]
    """Executes the read, or raises `Refused` or `ProtocolError`. Without a yield, `estimate` is its cost."""


def node_in(tree: Tree, body: bytes) -> Node | None:
    """Return the znode whose path is the first field of the request's body, if it exists."""
    size = int.from_bytes(body[:4])
    return tree.nodes.get(body[4 : 4 + size].decode(errors="replace") or ROOT)


def _children_cost(node: Node | None, path_length: int) -> int:
    if node is None or node.children is None:
        return 0
    return len(node.children) * (_CHILD_BYTES + path_length) // CHILD_BYTES_PER_COST


def _estimate_children(machine: Machine, _caller: Caller, body: bytes) -> int:
    return _children_cost(node_in(machine.tree, body), len(body))


def _estimate_selection(machine: Machine, body: bytes) -> int:
    node = node_in(machine.tree, body)
    at = int.from_bytes(body[:4]) + _PAGE_BYTES
    if node is None or node.children is None:
        return 0
    selector = int.from_bytes(body[at : at + 4])
    count = int.from_bytes(body[at + 4 : at + 8])
    listed = min(count, len(node.children)) if selector in _SELECTORS else len(node.children)
    backlog = machine.tree.child_indexes.backlog(node, selector)
    return backlog // _SORTED_PER_COST + listed * (_CHILD_BYTES + len(body)) // CHILD_BYTES_PER_COST


def _estimate_children2(machine: Machine, caller: Caller, body: bytes) -> int:
    """The cost of a page is proportional to its size. A page of a long list is never cheap, though: the list
    may have to be copied first, and the page may exceed the requested size."""
    if _asks_for_selection(body):
        return _estimate_selection(machine, body)
    cost = _estimate_children(machine, caller, body)
    if _asks_for_all(body):
        return cost
    limit_at = 5 + int.from_bytes(body[:4])
    return min(cost, STEP_COST // 4 + int.from_bytes(body[limit_at : limit_at + 4]) // PATHS_PER_COST)


def _estimate_acl(machine: Machine, _caller: Caller, body: bytes) -> int:
    node = node_in(machine.tree, body)
    return 0 if node is None else len(node.acl.entries) // ACL_ENTRIES_PER_COST


def _estimate_descendants(machine: Machine, _caller: Caller, body: bytes) -> int:
    """The size of a subtree is unknown, so the estimate is an upper bound."""
    node = node_in(machine.tree, body)
    nodes = machine.tree.nodes
    return 0 if node is None or not node.children or node is nodes[ROOT] else len(nodes) // PATHS_PER_COST


def _estimate_ephemerals(machine: Machine, caller: Caller, _body: bytes) -> int:
    return len(machine.tree.ephemerals.get(caller.session_id, ())) // PATHS_PER_COST


def _estimate_multi_read(machine: Machine, _caller: Caller, body: bytes) -> int:
    """Add up the operations' costs. A large request cannot be cheap, so only its size is considered."""
    if len(body) > CHEAP_COST_MAX * REQUEST_BYTES_PER_COST:
        return len(body) // _PART_BYTES
    cost = position = 0
    while position + _PART_HEADER_BYTES < len(body) and not body[position + 4]:  # the end flag
        start = position + _PART_HEADER_BYTES
        length = int.from_bytes(body[start : start + 4])
        node = node_in(machine.tree, body[start : start + 4 + length])
        if body[position + 3] == Op.GET_CHILDREN:  # the opcode's low byte
            cost += _children_cost(node, length)
        elif node is not None and node.data:
            cost += len(node.data) // REPLY_BYTES_PER_COST
        cost += 1
        position = start + 4 + length + 1
    return cost


def _in_one_step(op: Op) -> Callable[[Machine, Watches[Any], Caller, bytes], ReadSteps[bytes]]:
    def answer(machine: Machine, watches: Watches[Any], caller: Caller, body: bytes) -> ReadSteps[bytes]:
        yield from ()
        return READS[op](machine, watches, caller, body)

    return answer


def _list_children(
    op: Op, machine: Machine, watches: Watches[Any], caller: Caller, body: bytes
) -> ReadSteps[bytes | LongBody]:
    """Execute a getChildren, or a getChildren2 for all children."""
    yield from ()
    path, watch = unpack_path_watch(body)
    path = path or ROOT
    node = _readable(machine.tree, caller, path)
    if watch:
        watches.add_child(path, caller)
    stat = node.pack_stat() if op == Op.GET_CHILDREN2 else b""
    return join_parts([list_names(path, node.children or ()), stat])


def _children2_in_steps(
    machine: Machine, watches: Watches[Any], caller: Caller, body: bytes
) -> ReadSteps[bytes | LongBody]:
    if _asks_for_all(body):
        return _list_children(Op.GET_CHILDREN2, machine, watches, caller, body)
    answer = _select_children if _asks_for_selection(body) else _in_one_step(Op.GET_CHILDREN2)
    return answer(machine, watches, caller, body)


LONG_READS: Final[dict[int, LongRead]] = {
    Op.GET_CHILDREN: LongRead(_estimate_children, partial(_list_children, Op.GET_CHILDREN)),
    Op.GET_CHILDREN2: LongRead(_estimate_children2, _children2_in_steps),
    Op.GET_ACL: LongRead(_estimate_acl, _in_one_step(Op.GET_ACL)),
    Op.GET_ALL_CHILDREN_NUMBER: LongRead(_estimate_descendants, _count_descendants),
    Op.GET_EPHEMERALS: LongRead(_estimate_ephemerals, _get_ephemerals),
    Op.MULTI_READ: LongRead(_estimate_multi_read, _multi_read),
}


# -- reconnecting clients ------------------------------------------------------------------------------


def set_watches(
    machine: Machine, watches: Watches[Any], caller: Caller, request: SetWatches2Request
) -> Iterator[tuple[int, list[tuple[EventType, str]]]]:
    """Restore a client's watches after a reconnect. Each step yields its cost and the missed events.

    If a znode has changed after `relative_zxid`, the last zxid that the client saw, the client gets an event;
    otherwise its watch is set again. Persistent watches are restored without events. If the client may not
    read a changed znode, the event is omitted and the watch is dropped, as if it had fired. A deleted znode's
    ACL is unknown, so every client gets that event; exists would also reveal the deletion. As in ZooKeeper, a
    deleted znode with both a data watch and a child watch produces two events.
    """
    nodes, since = machine.tree.nodes, request.relative_zxid

    def data(node: Node | None) -> EventType | None:
        if node is None:
            return EventType.DELETED
        if node.mzxid > since:
            return EventType.DATA_CHANGED
        return None

    def exist(node: Node | None) -> EventType | None:
        return None if node is None else EventType.CREATED

    def child(node: Node | None) -> EventType | None:
        if node is None:
            return EventType.DELETED
        if node.pzxid > since:
            return EventType.CHILDREN_CHANGED
        return None

    for paths, missed_event in (request.data, data), (request.exist, exist), (request.child, child):
        for first in range(0, len(paths), STEP):
            missed: list[tuple[EventType, str]] = []
            unchanged: list[str] = []
            for path in paths[first : first + STEP]:
                node = nodes.get(path)
                if (type_ := missed_event(node)) is None:
                    if node is not None or len(path) <= PATH_BYTES_MAX:  # a longer path can never be created
                        unchanged.append(path)
                elif node is None or node.acl.allows(_READ, caller.identities):
                    missed.append((type_, path))
            watches.add_many(
                unchanged, WatcherType.CHILDREN if missed_event is child else WatcherType.DATA, caller
            )
            yield 1 + (min(STEP, len(paths) - first) + len(missed)) // PATHS_PER_COST, missed
    for paths, recursive in (request.persistent, False), (request.persistent_recursive, True):
        for first in range(0, len(paths), STEP):
            for path in paths[first : first + STEP]:
                watches.add_persistent(path, caller, recursive)
            yield 1 + min(STEP, len(paths) - first) // PATHS_PER_COST, []
