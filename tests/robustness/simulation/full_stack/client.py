"""A simulated client: the production core (`coord.client.protocol.session`) with a random workload.

It replaces the client's I/O layer (`coord.client.connection.connector`): it connects, feeds bytes and time to
the core, and resumes its session at another member. Every frame first passes through a `WatchChecker`, and
every reply is compared with the `StateChecker`'s history:

- An acknowledged write is in the history at the zxid of its reply, with the reported result.
- A read returns the state at the zxid of its reply.
- A linearizable read is no older than what any member had applied when the read began.
- The first read of a resumed session needs no sync to see each earlier write that ever takes effect.

Reads and writes of the register znodes are also recorded as `Operation`s for a linearizability check.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final

from coord.client.protocol.calls import Call, ConnectionOpened, SessionEnded, WatchFired
from coord.client.protocol.requests import OPEN_ACL
from coord.client.protocol.session import Session
from coord.client.protocol.watch_table import WatchEvent, WatchKind
from coord.errors import CoordError, ErrorCode, ProtocolError
from coord.replica.clients.session_tracker import is_local
from coord.wire import records
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.implicit_parents import ParentsRequest, with_parents
from coord.wire.records import (
    REPLY_HEADER_BYTES,
    AddWatchMode,
    AddWatchRequest,
    CheckVersionRequest,
    ChildrenReply,
    CreateMode,
    CreateRequest,
    DeleteRequest,
    GetDataReply,
    Op,
    PathReply,
    PathRequest,
    PathWatchRequest,
    Record,
    SetDataRequest,
    StatReply,
    decode_multi_reply,
    encode_multi,
)
from tests.robustness.histories.linearizability import ANY, Kind, Operation, State
from tests.robustness.simulation.consensus_checker import require
from tests.robustness.simulation.full_stack.state_checker import Result
from tests.robustness.simulation.full_stack.watch_checker import WatchChecker
from tests.robustness.simulation.network import Endpoint
from tests.robustness.simulation.process import Process
from tests.robustness.simulation.trace import format_zxid

if TYPE_CHECKING:
    from tests.robustness.simulation.full_stack.ensemble import Ensemble

SECONDS_PER_TICK = 0.05
TICK = 2.0
REGISTERS: Final = ("/r0", "/r1", "/r2")
PARENTS: Final = ("/q", "/e")
FLAGS: Final = ("/f0", "/f1")
KEYS: Final = ("/k/0", "/k/1", "/k/2")
"""The znodes below which the clients create implicit parents."""
CALLS_MAX = 12
EPHEMERALS_MAX = 4

OnAcknowledged = Callable[[Call, int, Result], None]
"""A callback for an acknowledged write, which receives the call, its error and its result."""


class Client(Process):
    """A client on the simulated network (a `Host`). `timeout` is the session timeout in seconds."""

    def __init__(self, ensemble: Ensemble, client_id: int, timeout: float) -> None:
        super().__init__(ensemble.timeline)
        self.id = client_id
        self.up = True
        self.timeout = timeout
        self.clock_rate = 1.0
        self.silent = False
        """Whether the client has stopped sending requests. It still keeps its session alive."""
        self.wrote_at = self.read_at = -inf
        """When the newest answered write, and the newest answered linearizable read, were submitted."""
        self.events = 0
        self.core: Session
        self.watch_checker: WatchChecker
        self._ensemble = ensemble
        self._random = ensemble.random
        self._state_checker = ensemble.state_checker
        self._end: Endpoint | None = None
        self._connecting = False
        self._closed_session_id = 0
        """The last session that the client has asked to close. That request can outlive its connection."""
        self._preferred_member = 0
        """The member to connect to next, or 0 for any member."""
        self._member_incarnation = 0
        """The incarnation of the member that the client is connected to."""
        self._unsent: deque[Call] = deque()
        self._frames = FrameBuffer(1 << 20)
        self._handshake_until = 0.0
        self._values = 0
        self._calls = 0
        self._versions: dict[str, int] = {}
        self._own: list[str] = []
        self._acknowledged_zxid = 0
        self._session_id = 0
        self._earlier_writes = 0
        """How many writes the session sent on earlier connections, or 0 once a read has been answered."""
        self._reset_core()

    def _reset_core(self) -> None:
        """Replace the client core with a new one that has no session."""
        self.core = Session(self.timeout)
        self.core.set_client_name(b"client:%d" % self.id)
        self.watch_checker = WatchChecker(self.id, self._state_checker)
        self._unsent.clear()
        self._calls = 0
        self._watches_all = self._closing = False
        self._versions.clear()
        self._own.clear()

    @property
    def now(self) -> float:
        """Seconds on this client's own clock."""
        return self._ensemble.now * SECONDS_PER_TICK / self.clock_rate

    @property
    def lease_valid_until(self) -> float:
        """When the client's lease on its session ends, in ticks of the ensemble."""
        return self.core.lease.valid_until * self.clock_rate / SECONDS_PER_TICK

    @property
    def end(self) -> Endpoint | None:
        """The client's end of its connection, if it has one."""
        return self._end

    @property
    def is_idle(self) -> bool:
        return not self._calls

    def note(self, text: str, *values: object) -> None:
        self._ensemble.note(self.id, text, *values)

    # -- lifecycle --------------------------------------------------------------------------------------

    def start(self) -> None:
        self._later(self._random.uniform(0, 20), self._connect)
        self._later(self._random.random() * TICK, self._tick)
        self._later(self._random.uniform(0, 40), self._act)

    def vanish(self) -> None:
        """Stop without closing the connection or the session, which must then expire."""
        self.note("vanishes, session %#x", self.core.id)
        self.up = False
        self.incarnation += 1
        if self._end is not None:
            self._ensemble.network.vanish(self._end)
            self._end = None
        self._end_calls()

    def pause(self, ticks: float) -> None:
        self.note("is stopped for %.1f ticks", ticks)
        self._pause(ticks)

    # -- connections ----------------------------------------------------------------------------------

    def _connect(self) -> None:
        if self._end is None and not self._connecting:
            self._connecting = True
            anybody = self._random.choice(list(self._ensemble.members))
            self._ensemble.network.connect(
                self, self._ensemble.full_member(self._preferred_member or anybody).port
            )

    def accepted(self, end: Endpoint) -> None:
        raise AssertionError("nobody calls a client")

    def connected(self, end: Endpoint | None) -> None:
        self._connecting = False
        if end is None:
            self._preferred_member = 0
            self._connect_soon()
            return
        seen = format_zxid(self.core.last_zxid)
        self.note("-> %d  connects, session %#x, has seen %s", end.link.member, self.core.id, seen)
        self._end = end
        self._member_incarnation = self._ensemble.full_member(end.link.member).incarnation
        self._frames = FrameBuffer(1 << 20)
        self._handshake_until = self.now + self.timeout / 3
        self.core.attach(self.now)
        self.watch_checker.attached()
        self._send()

    def _connect_soon(self) -> None:
        self._later(self._random.choice([0.5, 2, 6]) * self._random.random(), self._connect)

    def disconnected(self, end: Endpoint) -> None:
        if end is self._end:
            self._drop("closed by the member")

    def hang_up(self, end: Endpoint | None) -> None:
        """Disconnect, if `end` is still the current connection."""
        if self._end is not None and self._end is end:
            self._drop("it wants to go elsewhere")

    def write_and_hang_up(self) -> None:
        """Send a write, and disconnect soon afterwards, even if the reply has not arrived."""
        if self.core.connected and self._calls < CALLS_MAX and not (self.silent or self._closing):
            self.create_sequential()
            self._send()
            self._later(self._random.random(), partial(self.hang_up, self._end))

    def visit(self, member: int) -> None:
        """Reconnect to `member`, and read as soon as it serves the session."""
        if self.up:
            self._preferred_member = member
            self.hang_up(self._end)
            self._connect()

    def go_anywhere(self) -> None:
        """Stop preferring a particular member, which may never serve."""
        self._preferred_member = 0

    def _drop(self, why: str) -> None:
        end, self._end = self._end, None
        assert end is not None
        self.note("<> %d  no connection any more: %s", end.link.member, why)
        lives_on = self._ensemble.full_member(end.link.member).incarnation == self._member_incarnation
        if self.core.connected and lives_on and self.core.id != self._closed_session_id:
            self._ensemble.check_disconnect(self.id, end.link.member)
        self._ensemble.network.close(end)
        self.core.detach()
        self._take_outcomes()
        self._connect_soon()

    def receive_part(self, end: Endpoint) -> None:
        raise AssertionError("no way to a client is narrow")

    def _announcement_xid(self) -> int | None:
        call = self.core.oldest_in_flight
        return call.xid if call is not None and call.operation == "announcement" else None

    def receive(self, end: Endpoint, data: bytes) -> None:
        if end is not self._end:
            return
        self._frames.receive(data)
        for frame in list(self._frames.frames()):
            if self._end is not end:
                return
            if self.core.connected:
                self.watch_checker.frame(frame, self._announcement_xid())
            try:
                self.core.receive(pack_frame(frame), self.now)
            except CoordError as error:
                require(not isinstance(error, ProtocolError), "%d does not understand: %s", self.id, error)
                self._take_outcomes()
                self._drop(f"{type(error).__name__} {error}")
                return
            self._take_outcomes()
        self._send()

    def _tick(self) -> None:
        self._later(TICK, self._tick)
        if self._end is not None:
            try:
                if not self.core.connected and self.now > self._handshake_until:
                    raise CoordError("no answer to the handshake")
                self.core.tick(self.now)
            except CoordError as error:
                self._drop(str(error))
        self._send()

    def _send(self) -> None:
        while self._end is not None and self.core.has_outgoing:
            data = self.core.outgoing(self.now)
            if self.core.connected:
                self.watch_checker.sent(data)
            self._ensemble.network.send(self._end, data)
        while self._unsent and (self._unsent[0].xid or self._unsent[0].finished):
            call = self._unsent.popleft()
            if call.xid:
                self._state_checker.sent(self.core.id, call.op, call.body)
        self._check_lease()

    def _check_lease(self) -> None:
        over = self._state_checker.expired.get(self.core.id, inf)
        early = self.lease_valid_until - over
        require(
            early <= 0,
            "%d counts on session %#x for %.1f ticks after it expired",
            *(self.id, self.core.id, early),
        )

    def _take_outcomes(self) -> None:
        for happened in self.core.take_outcomes():
            match happened:
                case Call():
                    self._calls -= 1
                    happened.waiter(happened)
                case WatchFired(event):
                    self.events += 1
                    self.note("<-    %s %s at %s", event.type.name, event.path, format_zxid(event.zxid))
                case ConnectionOpened(new):
                    self.note("has %s session %#x", "a new" if new else "resumed", self.core.id)
                    self._ensemble.counts["sessions opened" if new else "sessions resumed"] += 1
                    self._session_id = self.core.id
                    self._earlier_writes = self._state_checker.count_sent(self.core.id)
                    if new:
                        self._acknowledged_zxid = 0
                    if self._preferred_member and not self.silent:
                        self.read()
                    elif not (new or self.silent or self._closing):
                        self.read_without_sync()  # as kazoo and Curator do after a lost reply
                    self._preferred_member = 0
                case SessionEnded():
                    self.note("learns that its session is over")
                    self._state_checker.over[self._session_id] = self._state_checker.last_zxid
                    self.watch_checker.session_over()
                    self._own.clear()

    # -- the Watcher protocol (the watch checker reads events from the frames instead) ------------------

    def fired(self, event: WatchEvent, siblings: bytes = b"") -> None: ...
    def session_ended(self) -> None: ...
    def resynced(self) -> None: ...

    # -- requests -------------------------------------------------------------------------------------

    def _submit(
        self,
        op: Op,
        request: Record | None,
        done: Callable[[Call], None],
        *,
        watch: tuple[WatchKind, str] | None = None,
        body: bytes = b"",
        writes: bool = False,
    ) -> None:
        arms = None if watch is None else (*watch, self)
        body = body if request is None else request.encode()
        call = Call(op, body, repeatable=not writes, watch=arms)
        call.waiter = done
        self._calls += 1
        if writes:
            self._unsent.append(call)
        self.core.submit(call)

    def _write(
        self, op: Op, request: Record | None, then: OnAcknowledged | None = None, body: bytes = b""
    ) -> None:
        self._submit(
            op, request, partial(self._check_write, self._ensemble.now, then), body=body, writes=True
        )

    def _check_write(self, called: float, then: OnAcknowledged | None, call: Call) -> None:
        error = call.error
        self.note("<-    %s: %s", Op(call.op).name, "ok" if error is None else repr(error))
        if isinstance(error, CoordError):
            self._ensemble.counts["writes of unknown outcome"] += bool(call.xid)
            self._closing = False
            return
        self._ensemble.counts["writes acknowledged"] += 1
        if (
            call.op == Op.CLOSE_SESSION
            and is_local(self.core.id)
            and not self._state_checker.knows(self.core.id)
        ):
            self._closed(call, 0, None)
            return
        entry = self._state_checker.entries.get(call.zxid)
        require(
            entry is not None and entry.session_id == self.core.id,
            "%d is told of a write at %s that is not there",
            *(self.id, format_zxid(call.zxid)),
        )
        assert entry is not None
        here = self.id, format_zxid(call.zxid)
        require((entry.op, entry.body) == (call.op, call.body), "%d: another write is at %s", *here)
        require(call.zxid > self._acknowledged_zxid, "%d: its writes are out of order at %s", *here)
        self._acknowledged_zxid = call.zxid
        reported = _result_of(call)
        expected = entry.error, None if entry.error else entry.result
        require(
            reported == expected,
            "%d is told of its write at %s: %s, but it did %s",
            *here,
            reported,
            expected,
        )
        self.wrote_at = max(self.wrote_at, called)
        if then is not None:
            then(call, *reported)

    def _read(
        self, op: Op, path: str, *, watch: WatchKind | None = None, horizon: int = 0, called: float = inf
    ) -> None:
        request = PathWatchRequest(path, watch is not None)
        done = partial(self._check_read, path, watch, horizon, called)
        self._submit(op, request, done, watch=None if watch is None else (watch, path))

    def _check_read(
        self, path: str, watch: WatchKind | None, horizon: int, called: float, call: Call
    ) -> None:
        if isinstance(call.error, CoordError):
            return
        zxid, error = call.zxid, call.error or 0
        expected: object = self._state_checker.data(path, zxid)
        if call.op == Op.GET_CHILDREN:
            expected = self._state_checker.children(path, zxid)
        elif call.op == Op.EXISTS and isinstance(expected, State):
            expected = expected.version
        seen = _seen_by(call)
        self._note_version(path, seen)
        require(
            seen == expected,
            "%d reads %s of %s at %s: %s",
            *(self.id, seen, path, format_zxid(zxid), expected),
        )
        require(
            zxid >= horizon,
            "%d reads the past: %s after %s",
            *(self.id, format_zxid(zxid), format_zxid(horizon)),
        )
        if self._earlier_writes:
            self._state_checker.check_first_read(self.core.id, self._earlier_writes, zxid)
            self._earlier_writes = 0
        if watch is not None:
            self._armed(call, path, watch, error)
        self._ensemble.counts["reads"] += 1
        if called < inf:
            self._ensemble.counts["linearizable reads"] += 1
            self.read_at = max(self.read_at, called)
            if isinstance(seen, State):
                operation = Operation(path, self.id, Kind.READ, called, self._ensemble.now, result=seen)
                self._ensemble.operations.append(operation)

    def _note_version(self, path: str, seen: object) -> None:
        if isinstance(seen, State):
            self._versions[path] = seen.version

    def _armed(self, call: Call, path: str, watch: WatchKind, error: int) -> None:
        if error == 0:
            self.watch_checker.armed(watch, path, call.zxid)
        elif error == ErrorCode.NO_NODE and call.op == Op.EXISTS:
            self.watch_checker.armed(WatchKind.EXISTS, path, call.zxid)

    # -- workload ---------------------------------------------------------------------------------------

    def _act(self) -> None:
        self._later(self._random.expovariate(1 / self._ensemble.think_time), self._act)
        if self.silent or self._closing:
            return
        actions = [action for action, _ in _ACTIONS]
        weights = [weight for _, weight in _ACTIONS]
        for action in self._random.choices(actions, weights, k=self._random.choice([1, 1, 1, 2, 5])):
            if self._calls < CALLS_MAX and not self._closing:
                action(self)
        self._send()

    def _value(self) -> bytes:
        self._values += 1
        return b"%d/%d" % (self.id, self._values)

    def _register(self) -> str:
        return self._random.choice(REGISTERS)

    def _create(self, path: str, mode: CreateMode, then: OnAcknowledged | None = None) -> None:
        self._write(Op.CREATE, CreateRequest(path, self._value(), list(OPEN_ACL), mode), then)

    def create_shared_nodes(self) -> None:
        """Create the znodes that all clients use."""
        for path in (*REGISTERS, *PARENTS):
            self._write(Op.CREATE, CreateRequest(path, b"", list(OPEN_ACL), CreateMode.PERSISTENT))

    def set_any(self) -> None:
        self._set(self._register(), ANY)

    def compare_and_set(self) -> None:
        path = self._register()
        self._set(path, self._versions.get(path, 0))

    def _set(self, path: str, expected: int) -> None:
        value = self._value()
        self._write(Op.SET_DATA, SetDataRequest(path, value, expected))
        self._record_operation(
            self._operation(path, value, expected), lambda call: _set_version(*_result_of(call))
        )

    def _operation(self, path: str, value: bytes, expected: int = ANY) -> Callable[..., Operation]:
        """Return a factory for the `Operation` of a write that begins now and has no result yet."""
        return partial(
            Operation, path, self.id, Kind.WRITE, self._ensemble.now, value=value, expected=expected
        )

    def _record_operation(
        self, operation: Callable[..., Operation], version_of: Callable[[Call], Any]
    ) -> None:
        """Record the write that was just submitted as a register operation, once its outcome is known."""
        call = self._unsent[-1]
        wrote = call.waiter

        def done(call: Call) -> None:
            wrote(call)
            now = self._ensemble.now
            if isinstance(call.error, CoordError):
                if call.xid:
                    self._ensemble.operations.append(operation())
                return
            made = version_of(call)
            if made == "nothing":
                return
            pending = operation()
            result = None if made is None else State(pending.value, made)
            self._note_version(pending.register, result)
            self._ensemble.operations.append(operation(returned=now, result=result))

        call.waiter = done

    def set_two(self) -> None:
        """Write two registers in a multi, which often fails because the first one's version has changed."""
        first, second = self._random.sample(REGISTERS, 2)
        version = self._versions.get(first, 0)
        values = self._value(), self._value()
        numbered = CreateRequest("/q/m", values[0], list(OPEN_ACL), CreateMode.PERSISTENT_SEQUENTIAL)
        body = encode_multi(
            [
                (Op.CREATE, numbered),
                (Op.CHECK, CheckVersionRequest(first, version)),
                (Op.SET_DATA, SetDataRequest(second, values[1], ANY)),
                (Op.SET_DATA, SetDataRequest(first, values[0], version)),
            ]
        )
        self._write(Op.MULTI, None, body=body)
        self._record_operation(self._operation(first, values[0], version), _multi_version)
        self._record_operation(self._operation(second, values[1]), _multi_second)

    def read_without_sync(self) -> None:
        self._read(Op.GET_DATA, self._register(), watch=self._random.choice([None, WatchKind.DATA]))

    def read(self) -> None:
        """Perform a linearizable read: a sync, immediately followed by the read."""
        path = self._register()
        synced = partial(self._record_sync, self.core.id, self._state_checker.count_sent(self.core.id))
        self._submit(Op.SYNC, PathRequest(path), synced)
        self._read(Op.GET_DATA, path, horizon=self._state_checker.last_zxid, called=self._ensemble.now)

    def _record_sync(self, session_id: int, earlier_writes: int, call: Call) -> None:
        if call.error is None and session_id == self.core.id:
            self._state_checker.synced(session_id, earlier_writes)

    def read_unless_done(self, since: float) -> None:
        """Start a linearizable read, if this client is idle and has completed none since `since`."""
        if self.read_at < since and self.is_idle and not self._closing:
            self.read()
            self._send()

    def check_flag(self) -> None:
        self._read(Op.EXISTS, self._random.choice(FLAGS), watch=self._random.choice([None, WatchKind.DATA]))

    def list_children(self) -> None:
        watch = self._random.choice([None, WatchKind.CHILDREN])
        self._read(Op.GET_CHILDREN, self._random.choice([*PARENTS, *FLAGS]), watch=watch)

    def watch_all_below(self) -> None:
        if self._watches_all:
            return
        self._watches_all = True
        path = self._random.choice(["/", *PARENTS])
        request = AddWatchRequest(path, AddWatchMode.PERSISTENT_RECURSIVE)
        self._submit(Op.ADD_WATCH, request, partial(self._watching, path), watch=(WatchKind.RECURSIVE, path))

    def _watching(self, path: str, call: Call) -> None:
        if call.error is None:
            self.watch_checker.armed(WatchKind.RECURSIVE, path, call.zxid)

    def raise_or_lower_flag(self) -> None:
        path = self._random.choice(FLAGS)
        if self._random.random() < 0.5:
            self._create(path, CreateMode.PERSISTENT)
        else:
            self._write(Op.DELETE, DeleteRequest(path, ANY))

    def create_sequential(self) -> None:
        self._create("/q/n", CreateMode.PERSISTENT_SEQUENTIAL, self._record_created)

    @property
    def _may_create_ephemeral(self) -> bool:
        stays_local = self._ensemble.config.local_sessions_enabled and self.id % 3 > 0
        return len(self._own) < EPHEMERALS_MAX and not stays_local

    def create_ephemeral(self) -> None:
        if self._may_create_ephemeral:
            self._create("/e/n", CreateMode.EPHEMERAL_SEQUENTIAL, self._record_created)

    def create_with_parents(self) -> None:
        if self._may_create_ephemeral:
            path = f"{self._random.choice(KEYS)}/lock/n"
            create = CreateRequest(path, self._value(), list(OPEN_ACL), CreateMode.EPHEMERAL_SEQUENTIAL)
            body = with_parents(create.encode(), ParentsRequest(1, records.OPEN_ACL))
            self._write(Op.CREATE, None, self._record_contender, body=body)

    def _record_contender(self, call: Call, error: int, result: Result) -> None:
        """Its number may repeat, because the clients also delete its parent. The model checks the number."""
        if isinstance(result, str):
            self._own.append(result)

    def claim_or_delete_parent(self) -> None:
        path = self._random.choice(KEYS) + self._random.choice(["", "/lock"])
        requests = [
            (Op.SET_DATA, SetDataRequest(path, self._value(), ANY)),
            (Op.CREATE, CreateRequest(path, self._value(), list(OPEN_ACL), CreateMode.PERSISTENT)),
            (Op.DELETE, DeleteRequest(path, ANY)),
        ]
        self._write(*self._random.choice(requests))

    def _record_created(self, call: Call, error: int, result: Result) -> None:
        if isinstance(result, str):
            self._own.append(result)
            self._ensemble.named(call.zxid, result)

    def delete_own(self) -> None:
        if self._own:
            self._write(Op.DELETE, DeleteRequest(self._own.pop(0), ANY))

    def close_session(self) -> None:
        if self.core.connected and self._random.random() < 0.2:
            self.note("closes its session")
            self._closing = True
            self._closed_session_id = self.core.id
            self._write(Op.CLOSE_SESSION, None, self._closed)

    def _closed(self, call: Call, error: int, result: Result) -> None:
        """Continue with a new client core after an orderly close."""
        self._ensemble.counts["sessions closed"] += 1
        self._leave()

    def abandon_session(self) -> None:
        """Abandon the session, which must then expire, and start a new one."""
        self.note("gives up session %#x", self.core.id)
        self._leave()

    def _leave(self) -> None:
        end, self._end = self._end, None
        if end is not None:
            self._ensemble.network.close(end)
        self._end_calls()
        self._reset_core()
        self._connect_soon()

    def _end_calls(self) -> None:
        """Fail all pending calls. The outcome of those that were sent stays unknown."""
        self.core.detach()
        for call in (*self.core.take_outcomes(), *self.core.take_calls()):
            if isinstance(call, Call):
                call.error = call.error or CoordError("the client is gone")
                call.waiter(call)


_ACTIONS: Final[list[tuple[Callable[[Client], None], float]]] = [
    (Client.set_any, 6),
    (Client.compare_and_set, 4),
    (Client.set_two, 2),
    (Client.read_without_sync, 4),
    (Client.read, 4),
    (Client.check_flag, 1.5),
    (Client.list_children, 1.5),
    (Client.watch_all_below, 0.5),
    (Client.raise_or_lower_flag, 2),
    (Client.create_sequential, 2),
    (Client.create_ephemeral, 2),
    (Client.create_with_parents, 1),
    (Client.claim_or_delete_parent, 1),
    (Client.delete_own, 1),
    (Client.close_session, 0.3),
]


# -- decoding replies -----------------------------------------------------------------------------------


def _result_of(call: Call) -> tuple[int, Result]:
    """Return the error code and the `Result` of a write."""
    if call.error:
        assert isinstance(call.error, int)
        return call.error, None
    match call.op:
        case Op.CREATE:
            return 0, PathReply.from_bytes(call.reply, REPLY_HEADER_BYTES).path
        case Op.SET_DATA:
            return 0, StatReply.from_bytes(call.reply, REPLY_HEADER_BYTES).stat.version
        case Op.MULTI:
            return 0, [_part_of(*part) for part in decode_multi_reply(call.reply, REPLY_HEADER_BYTES)]
    return 0, None


def _part_of(op: int, error: int, reply: Any) -> tuple[int, str | int | None]:
    match op:
        case Op.CREATE:
            return error, reply.path
        case Op.SET_DATA:
            return error, reply.stat.version
    return error, None


def _set_version(error: int, result: Result) -> object:
    """Return the version that a setData produced, None after a version conflict, or "nothing" otherwise."""
    if error in (0, ErrorCode.BAD_VERSION):
        return result
    return "nothing"


def _multi_version(call: Call) -> object:
    """Return the outcome for the register whose version the multi checks, in the form of `_set_version`."""
    if call.error:
        return "nothing"
    _, parts = _result_of(call)
    assert isinstance(parts, list)
    errors = [error for error, _ in parts]
    if errors[1] == ErrorCode.BAD_VERSION:
        return None
    return "nothing" if any(errors) else parts[3][1]


def _multi_second(call: Call) -> object:
    """Return the outcome for the multi's other register, which a failed multi does not write."""
    if call.error:
        return "nothing"
    _, parts = _result_of(call)
    assert isinstance(parts, list)
    return "nothing" if any(error for error, _ in parts) else parts[2][1]


def _seen_by(call: Call) -> State | int | list[str] | None:
    """Return what a read saw, or None if the znode did not exist."""
    if call.error:
        return None
    if call.op == Op.GET_CHILDREN:
        return sorted(ChildrenReply.from_bytes(call.reply, REPLY_HEADER_BYTES).children)
    if call.op == Op.EXISTS:
        return StatReply.from_bytes(call.reply, REPLY_HEADER_BYTES).stat.version
    reply = GetDataReply.from_bytes(call.reply, REPLY_HEADER_BYTES)
    return State(reply.data or b"", reply.stat.version)
