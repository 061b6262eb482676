"""Checks the members' state machines against a reference model that applies the committed history.

The model is the naive one of `tests/unit/state`, which shares no code with `coord.state`. It provides the
expected result of each entry, and the znodes that the entry changes. The checker raises `Violation` as soon
as one of these invariants is broken:

- All members apply the same batches, and have the same digest and the same sessions after each batch.
- Every ephemeral znode belongs to a live session.
- A session's writes appear in the history at most once and in the order sent, and only if they were sent.
- No write appears in the history after a later sync of its session was answered, even on another connection.
- After a session is resumed, each earlier write is visible to its first read, or never takes effect.
- No write of a session succeeds after its client was told that the session has ended.
- A session expires only after its client's lease on it has run out.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Any, Generic, NamedTuple, TypeVar

from coord import OPEN_ACL
from coord.errors import ErrorCode
from coord.state.feature_levels import IMPLICIT_PARENTS, OPTION_COUNTS
from coord.state.machine import Machine
from coord.wire.implicit_parents import unpack_parents
from coord.wire.jute import Reader
from coord.wire.log_entry import Batch
from coord.wire.records import (
    MULTI_WRITE_OPS,
    REQUEST_OF,
    CreateRequest,
    CreateSessionRequest,
    EventType,
    Op,
    operations_of,
)
from coord.zab.history import is_successor
from tests.robustness.histories.linearizability import State
from tests.robustness.simulation.consensus_checker import require
from tests.robustness.simulation.trace import format_zxid
from tests.support.backlog import with_own_backlog
from tests.unit.state.reference_model import ReferenceModel, Rejected

CLIENT_WRITES = frozenset({Op.CREATE, Op.DELETE, Op.SET_DATA, Op.MULTI, Op.CLOSE_SESSION})

Change = tuple[int, EventType, str]
"""A zxid, the type of the change, and its path."""
Result = str | int | None | list[tuple[int, str | int | None]]
"""The result of an operation: the path of a new znode, the version after a write, or, for a multi, the
(error, result) of each part.
"""


class Entry(NamedTuple):
    session_id: int
    number: int
    op: int
    body: bytes
    error: int
    result: Result


class StateChecker:
    def __init__(self, now: Callable[[], float], lease_end: Callable[[int], float]) -> None:
        """`now` returns the time in ticks. `lease_end` returns when the client's lease on a session ends."""
        self.entries: dict[int, Entry] = {}
        self.changes: list[Change] = []
        self.expired: dict[int, float] = {}
        """The sessions that ended without being closed by their client, and when that was first applied."""
        self.counts: Counter[str] = Counter()
        self.request_sessions: dict[int, int] = {}
        """Maps a request number to its session, because the history does not record local sessions."""
        self.over: dict[int, int] = {}
        """The sessions whose end was reported to their client, with the newest zxid at that moment."""
        self.model = ReferenceModel()
        self.last_zxid = 0
        self._created: set[int] = set()
        self._now = now
        self._lease_end = lease_end
        self._batches: dict[int, Batch] = {}
        self._digests: dict[int, int] = {}
        self._sessions: dict[int, dict[int, int]] = {0: {}}
        self._sent: dict[int, list[tuple[int, bytes]]] = defaultdict(list)
        self._reached: Counter[int] = Counter()
        self._write_zxids: dict[int, list[int]] = defaultdict(list)  # by session id
        self._uncompared = 0  # the index in `changes` at which the last batch begins
        self._data: _Versions[State] = _Versions()
        self._children: _Versions[list[str]] = _Versions()
        self._child_watch_zxids: dict[str, list[int]] = defaultdict(list)

    # -- queries ----------------------------------------------------------------------------------------

    def data(self, path: str, zxid: int) -> State | None:
        """Return the znode's state at `zxid`, or None if it did not exist."""
        return self._data.at(path, zxid)

    def children(self, path: str, zxid: int) -> list[str] | None:
        return self._children.at(path, zxid)

    def next_change(self, path: str, of_children: bool, after: int) -> int | None:
        """Return the zxid of the first change after `after` that fires a data watch or a child watch."""
        moments = self._child_watch_zxids[path] if of_children else self._data.moments[path]
        index = bisect_right(moments, after)
        return moments[index] if index < len(moments) else None

    def knows(self, session_id: int) -> bool:
        """Whether the log has created the session."""
        return session_id in self._created

    def index_after(self, zxid: int) -> int:
        """Return the index of the first entry of `changes` after `zxid`."""
        return bisect_right(self.changes, zxid, key=itemgetter(0))

    # -- events that members and clients report ---------------------------------------------------------

    def sent(self, session_id: int, op: int, body: bytes) -> None:
        """Record that a client sends a write."""
        self._sent[session_id].append((op, body))

    def count_sent(self, session_id: int) -> int:
        return len(self._sent[session_id])

    def synced(self, session_id: int, count: int) -> None:
        """Record the reply to a sync that followed the session's first `count` writes."""
        self._reached[session_id] = max(self._reached[session_id], count)

    def check_first_read(self, session_id: int, count: int, zxid: int) -> None:
        """Check a connection's first read, which saw the state at `zxid`. The session sent `count` writes on
        earlier connections. None of them may follow `zxid` in the history, now or later."""
        zxids, reached = self._write_zxids[session_id], self._reached[session_id]
        self._reached[session_id] = count
        for unseen in zxids[bisect_right(zxids, zxid) :]:
            entry = self.entries[unseen]
            self._check_order(unseen, session_id, entry.op, entry.body)
        self._reached[session_id] = max(self._reached[session_id], reached)

    def begun(self, member: int, batch: Batch) -> None:
        """Record that a member begins to apply a batch. Its clients may receive events before it finishes."""
        known = self._batches.get(batch.first_zxid)
        if known is None:
            first = format_zxid(batch.first_zxid)
            require(
                is_successor(self.last_zxid, batch.first_zxid), "%d applies %s after a gap", member, first
            )
            self._uncompared = len(self.changes)
            self._add(batch)
        else:
            require(known == batch, "%d applies another batch at %s", member, format_zxid(batch.first_zxid))

    def applied(self, member: int, batch: Batch, machine: Machine) -> None:
        self.begun(member, batch)
        if batch.last_zxid == self.last_zxid:
            self._compare({path for _, _, path in self.changes[self._uncompared :]}, machine)
        self.restored(member, machine)

    def restored(self, member: int, machine: Machine) -> None:
        """Check that a member's state is the expected one for its zxid."""
        zxid = machine.zxid
        expected = self._sessions.get(zxid)
        digest = with_own_backlog(machine).digest
        first_digest = self._digests.setdefault(zxid, digest)
        require(digest == first_digest, "%d has another state at %s", member, format_zxid(zxid))
        require(
            machine.sessions.timeouts == expected, "%d has other sessions at %s", member, format_zxid(zxid)
        )
        owners = {owner for owner, paths in machine.tree.ephemerals.items() if paths}
        require(
            owners <= machine.sessions.timeouts.keys(),
            "%d has ephemerals of a dead session at %s",
            *(member, format_zxid(zxid)),
        )

    def compare_all(self, machine: Machine) -> None:
        """Compare every znode of a machine with the model."""
        self._compare({*self.model.nodes, *machine.tree.nodes}, machine)

    # -- the model ------------------------------------------------------------------------------------

    def _compare(self, paths: Iterable[str], machine: Machine) -> None:
        for path in paths:
            model_node, node = self.model.nodes.get(path), machine.tree.nodes.get(path)
            expected = model_node and (
                model_node.data,
                model_node.version,
                model_node.owner,
                model_node.czxid,
                model_node.mzxid,
                model_node.pzxid,
                model_node.lifetime,
            )
            lifetime = machine.tree.lifetimes.get(path)
            actual = node and (
                node.data,
                node.version,
                node.owner,
                node.czxid,
                node.mzxid,
                node.pzxid,
                lifetime,
            )
            require(
                expected == actual,
                "at %s %s is %s, not %s",
                format_zxid(machine.zxid),
                path,
                actual,
                expected,
            )

    def _add(self, batch: Batch) -> None:
        model = self.model
        model.time_ms = batch.time_ms
        for zxid, session_id, number, op, identities, body in batch.entries():
            model.zxid, model.identities, model.events = zxid, identities, []
            requester = session_id or self.request_sessions.get(number, 0)
            if op in CLIENT_WRITES and number:
                self._check_order(zxid, requester, op, body)
                self._write_zxids[requester].append(zxid)
            error, result = self._effect(session_id, op, body)
            late = not error and op in CLIENT_WRITES and zxid > self.over.get(requester, zxid)
            require(not late, "at %s session %#x does something, and is over", format_zxid(zxid), requester)
            self.entries[zxid] = Entry(requester, number, op, body, error, result)
            self.counts["local writes"] += bool(number and not session_id)
            self.counts["writes"] += op in CLIENT_WRITES
            if op == Op.CLOSE_SESSION and not error and not number:
                self._session_expired(session_id)
            for type_, path in model.events:
                self._note_change(zxid, type_, path)
        self._batches[batch.first_zxid] = batch
        self.last_zxid = batch.last_zxid
        self._sessions[batch.last_zxid] = dict(model.sessions)

    def _check_order(self, zxid: int, session_id: int, op: int, body: bytes) -> None:
        sent, index = self._sent[session_id], self._reached[session_id]
        while index < len(sent) and sent[index] != (op, body):
            index += 1
        require(
            index < len(sent),
            "at %s session %#x does again, too late, or never asked for: %d %s",
            *(format_zxid(zxid), session_id, op, body),
        )
        self._reached[session_id] = index + 1

    def _session_expired(self, session_id: int) -> None:
        self.counts["sessions expired"] += 1
        self.expired[session_id] = self._now()
        early = self._lease_end(session_id) - self._now()
        require(early <= 0, "session %#x expires %.1f ticks too early", session_id, early)

    def _note_change(self, zxid: int, type_: EventType, path: str) -> None:
        self.changes.append((zxid, type_, path))
        model_node = self.model.nodes.get(path)
        if type_ != EventType.DATA_CHANGED:
            self._children.note(path, zxid, None if model_node is None else self.model.children(path))
        if type_ in (EventType.CHILDREN_CHANGED, EventType.DELETED):
            self._child_watch_zxids[path].append(zxid)
        if type_ != EventType.CHILDREN_CHANGED:
            self._data.note(
                path, zxid, None if model_node is None else State(model_node.data or b"", model_node.version)
            )

    def _effect(self, session_id: int, op: int, body: bytes) -> tuple[int, Result]:
        model = self.model
        if op in CLIENT_WRITES and session_id and session_id not in model.sessions:
            return ErrorCode.SESSION_EXPIRED, None
        try:
            match op:
                case Op.MULTI:
                    return 0, self._multi(session_id, body)
                case Op.CREATE_SESSION:
                    model.sessions[session_id] = CreateSessionRequest.from_bytes(body).timeout_ms
                    self._created.add(session_id)
                case Op.CLOSE_SESSION:
                    model.close_session(session_id)
                case Op.ERROR:
                    return Reader(body).read_int(), None
                case Op.SET_MEMBERS:
                    model.set_members(body)
                case Op.SET_OPTIONS if len(body) >= OPTION_COUNTS[IMPLICIT_PARENTS]:
                    model.enable_implicit_parents()
                case Op.SET_SECRET | Op.SET_OPTIONS | Op.NOOP:
                    pass
                case Op.CREATE:
                    return 0, self._create_alone(session_id, body)
                case _:
                    return 0, self._part(session_id, op, REQUEST_OF[op].from_bytes(body))
        except Rejected as rejection:
            return rejection.code, None
        return 0, None

    def _create_alone(self, session_id: int, body: bytes) -> str:
        create = CreateRequest.from_bytes(body)
        asked = unpack_parents(body)
        parents = asked and (asked.persistent_depth, list(OPEN_ACL))
        return self.model.create_alone(
            session_id, create.path, create.data, create.acl, create.flags, parents
        )

    def _multi(self, session_id: int, body: bytes) -> list[tuple[int, str | int | None]]:
        operations = list(operations_of(body, MULTI_WRITE_OPS))
        before = self.model.snapshot()
        results: list[tuple[int, str | int | None]] = []
        for op, request in operations:
            try:
                results.append((0, self._part(session_id, op, request)))
            except Rejected as rejection:
                self.model.restore(before)
                untried = len(operations) - len(results) - 1
                failed = (int(ErrorCode.RUNTIME_INCONSISTENCY), None)
                return [*((0, None) for _ in results), (int(rejection.code), None), *[failed] * untried]
        return results

    def _part(self, session_id: int, op: int, request: Any) -> str | int | None:
        model = self.model
        match op:
            case Op.CREATE:
                return model.create(session_id, request.path, request.data, request.acl, request.flags)
            case Op.DELETE:
                model.delete(request.path, request.version)
            case Op.SET_DATA:
                return model.set_data(request.path, request.data, request.version).version
            case Op.CHECK:
                model.check(request.path, request.version)
            case _:
                raise AssertionError(f"no client here asks for {op}")
        return None


S = TypeVar("S")


class _Versions(Generic[S]):
    """The successive states of each znode, indexed by zxid."""

    def __init__(self) -> None:
        self.moments: dict[str, list[int]] = defaultdict(list)
        self._states: dict[str, list[S | None]] = defaultdict(list)

    def note(self, path: str, zxid: int, state: S | None) -> None:
        self.moments[path].append(zxid)
        self._states[path].append(state)

    def at(self, path: str, zxid: int) -> S | None:
        index = bisect_right(self.moments[path], zxid)
        return self._states[path][index - 1] if index else None
