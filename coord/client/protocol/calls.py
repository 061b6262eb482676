"""The data that the client's protocol state machine (`Session`) exchanges with its I/O layer (`Connector`).

A `Call` is one request together with its result. The session reports finished calls, watch events and changes
of its own state as an `Outcome`. Sans-I/O.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from itertools import count
from math import inf
from struct import Struct
from typing import Any, ClassVar, Final, NamedTuple, Self

from coord.client.protocol.limit_errors import MEMORY_EXPLANATIONS, TOO_MANY_WATCHES, explain_limits
from coord.client.protocol.watch_table import WatchEvent, WatchKind, WatchReceiver
from coord.errors import CoordError, ErrorCode, NoNode, QuotaExceeded, Unimplemented, error_of
from coord.wire.frames import pack_frame
from coord.wire.paths import parent_of
from coord.wire.records import REPLY_HEADER_BYTES, AuthPacket, Op, QuickDataclass, RequestHeader, Xid

NO_PASSWORD: Final = bytes(16)
NO_TTL: Final = "TTL znodes are disabled on the server; set extendedTypesEnabled=true in its zoo.cfg"
_FAILED_OPERATION: Final = Struct(">i").pack(Op.ERROR)  # how the reply to a failed transaction begins


class SessionState(Enum):
    """The state of a client's session and connection, as in `LiveSession.state`."""

    CONNECTED = auto()
    CONNECTED_READ_ONLY = auto()
    """The server has no quorum. Writes fail, reads may be stale, and the session may expire unnoticed."""
    SUSPENDED = auto()
    """The client is not connected. The session may or may not have expired."""
    EXPIRED = auto()
    """The session has expired, and the client is opening a new one."""
    AUTH_FAILED = auto()
    """A server refused the credentials. This state is final."""
    CLOSED = auto()
    """The client was closed. This state is final."""


class _IdAndPassword(NamedTuple):
    id: int
    password: bytes


class SessionHandle(_IdAndPassword):
    """The id and password with which another client can resume a session. The password is a secret.

    `timeout` is the timeout with which the session was opened, in seconds, or 0 if it is unknown. It is not
    part of the tuple. Apache ZooKeeper reverts to this timeout after a leader change. If it is unknown, a
    client of Apache ZooKeeper relies on the session for at most four seconds without a reply.
    """

    timeout: float

    def __new__(cls, id: int, password: bytes, timeout: float = 0) -> Self:  # noqa: A002 (a field's name)
        handle = super().__new__(cls, id, password)
        handle.timeout = timeout
        return handle

    def __repr__(self) -> str:
        """Omit the password, because a repr ends up in logs and tracebacks."""
        return f"SessionHandle(id={self.id:#x}, password=<hidden>)"


class Call:
    """A request and its result. A `finished` call has an `error`, or else a `reply` and its `zxid`.

    `path` and `operation` are the caller's own names, for error messages. Nobody waits for an `abandoned`
    call: either its caller was cancelled, or it is one of the client's internal requests.
    """

    __slots__ = (
        "abandoned",
        "body",
        "error",
        "finished",
        "is_liveness_check",
        "op",
        "operation",
        "path",
        "repeatable",
        "reply",
        "sent_at",
        "silent_connections",
        "waiter",
        "watch",
        "xid",
        "zxid",
    )  # fmt: skip

    expected_error: ClassVar[int] = 0
    """An error code that is a normal result of this kind of call, and is not reported to an observer."""

    def __init__(
        self,
        op: int,
        body: bytes,
        *,
        path: str = "",
        operation: str = "",
        repeatable: bool = False,
        watch: tuple[WatchKind, str, WatchReceiver] | None = None,
    ) -> None:
        self.op = op
        self.body = body
        self.path = path
        self.operation = operation
        self.repeatable = repeatable  # whether the request is resent if the connection breaks, as reads are
        self.watch = watch  # the kind, path and receiver of the watch that the request sets
        self.xid = 0
        self.sent_at = -inf
        self.silent_connections = 0  # how many connections in a row have fallen silent before the reply
        self.abandoned = False
        self.is_liveness_check = False
        self.finished = False
        self.reply = b""
        self.zxid = 0
        self.error: CoordError | int | None = None  # an int is an error code from the server
        self.waiter: Any = None  # the function that the connector calls when the call has finished

    @property
    def is_unsent(self) -> bool:
        """Whether the submitted call is still waiting to be sent for the first time."""
        return self.sent_at == -inf and not (self.finished or self.abandoned)

    @property
    def has_failed(self) -> bool:
        """Whether the finished call has an error, or is a transaction that was rolled back."""
        is_rolled_back = self.op == Op.MULTI and self.reply.startswith(_FAILED_OPERATION, REPLY_HEADER_BYTES)
        return is_rolled_back or self.error is not None

    def watched_path(self) -> str:
        """Return the path on which the successful call has set its `watch`, or "" if it has set none."""
        assert self.watch is not None
        return self.watch[1]


def error_in(frame: bytes, call: Call, code: int) -> CoordError | int:
    """Return the `error` for a call whose reply has the error `code`. It is that code, unless the reply or
    the request reveals a cause of `QuotaExceeded` that is not a quota."""
    if code != ErrorCode.QUOTA_EXCEEDED:
        return code
    sets_watch = call.watch is not None or call.op == Op.ADD_WATCH
    why = TOO_MANY_WATCHES if sets_watch else MEMORY_EXPLANATIONS.get(frame[REPLY_HEADER_BYTES:])
    return code if why is None else QuotaExceeded(why, path=call.path, operation=call.operation)


def reply_of(call: Call) -> bytes:
    """Return the reply frame of a finished call, with its header. Raises the error if the call failed."""
    if call.error is None:
        return call.reply
    if isinstance(call.error, int):
        raise _reply_error(call, call.error)
    raise call.error


def _reply_error(call: Call, code: int) -> CoordError:
    if code == ErrorCode.NO_NODE and call.operation == "create":
        parent = parent_of(call.path)
        missing = "the client's chroot" if parent == "/" else f"its parent {parent}"
        why = f"{missing} does not exist: create it first, or pass make_parents=True"
        return NoNode(why, path=call.path, operation=call.operation)
    error = operation_error(call.op, code, path=call.path, operation=call.operation)
    if why := explain_limits(call.op, call.body, code):
        return type(error)(why, path=call.path, operation=call.operation)
    return error


def operation_error(op: int, code: int, *, path: str, operation: str) -> CoordError:
    """Return the exception for the error `code` of the operation `op`, which may be part of a transaction."""
    if code == ErrorCode.UNIMPLEMENTED and op == Op.CREATE_TTL:
        return Unimplemented(NO_TTL, path=path, operation=operation)
    return error_of(code, path=path, operation=operation)


class WatchFired(NamedTuple):
    event: WatchEvent
    watchers: set[WatchReceiver]
    siblings: bytes = b""  # the encoded names that a coord server may append to the event of a deletion


class ConnectionOpened(NamedTuple):
    """The handshake has finished, and has opened a new session or resumed the previous one."""

    new_session: bool
    persistent_watchers: set[WatchReceiver]  # these receivers may have missed events


class SessionEnded(NamedTuple):
    """The session has expired, or authentication has failed."""

    watchers: set[WatchReceiver]  # the receivers whose one-shot watches ended with the session


class WatchesDropped(NamedTuple):
    """The server cannot restore persistent watches, so they have ended."""

    watchers: set[WatchReceiver]


Outcome = Call | WatchFired | ConnectionOpened | SessionEnded | WatchesDropped


class Credential(QuickDataclass):
    scheme: str
    auth: bytes
    call: Call | None  # finishes when the server has accepted or refused the credential

    @property
    def refusal_reason(self) -> str:
        return f"the server refused the credentials of scheme {self.scheme!r}"

    def pack(self) -> bytes:
        packet = AuthPacket(0, self.scheme, self.auth)
        return pack_frame(RequestHeader(Xid.AUTH, Op.AUTH).encode(), packet.encode())

    def still_needs(self, earlier: Credential) -> bool:
        """Whether the session must keep `earlier` when this credential is added. A duplicate is dropped, so
        that it is not sent on every connection, unless a caller is waiting for its reply."""
        same = (earlier.scheme, earlier.auth) == (self.scheme, self.auth)
        return not same or (earlier.call is not None and not earlier.call.abandoned)


FIRST_DIRECT_XID: Final = 2**30
"""The first xid of direct calls. Other requests must stay below it while a direct call is in flight."""

_pack_framed_header = Struct(">iii").pack
FRAMED_REPLY_HEADER: Final = Struct(">iiqi")  # frame length, xid, zxid, error
_FATAL_ERRORS: Final = (
    ErrorCode.SESSION_EXPIRED,
    ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH,
    ErrorCode.UNIMPLEMENTED,
)


class DirectCalls:
    """The unanswered requests that other threads have written to the socket themselves (direct send).

    They are kept apart so that only the trio thread changes the session's queues. When the reply arrives or
    the connection ends, the first thread to remove a call sets its result. `prepare` and `prepare_take`
    return C functions, which a signal handler cannot interrupt.
    """

    __slots__ = ("_calls", "_counter")

    def __init__(self) -> None:
        self._calls: dict[int, Call] = {}
        self._counter = count()

    def __bool__(self) -> bool:
        return bool(self._calls)

    def prepare(self, call: Call) -> tuple[bytes, Callable[[], object]]:
        """Return the frame to send, and a function that registers `call` as in flight."""
        call.xid = xid = FIRST_DIRECT_XID + next(self._counter) % FIRST_DIRECT_XID
        frame = _pack_framed_header(8 + len(call.body), xid, call.op) + call.body
        return frame, partial(self._calls.__setitem__, xid, call)

    def take(self, xid: int) -> Call | None:
        return self._calls.pop(xid, None)

    def reply_length(self, call: Call, data: bytes) -> int:
        """Return the length of the reply to `call` at the start of `data`, or 0 if the session must process
        the data: it is incomplete, is another frame, or has an error that can end the connection."""
        if len(data) < FRAMED_REPLY_HEADER.size:
            return 0
        length, xid, _, error = FRAMED_REPLY_HEADER.unpack_from(data)
        is_complete = FRAMED_REPLY_HEADER.size <= length + 4 <= len(data)
        return length + 4 if is_complete and xid == call.xid and error not in _FATAL_ERRORS else 0

    def prepare_take(self, call: Call, taken: list[Call | None]) -> Callable[[], object]:
        """Return a function that appends the result of `take` to `taken`."""
        return partial(taken.extend, map(self._calls.pop, (call.xid,), (None,)))

    def take_all(self) -> list[Call]:
        calls = [self.take(xid) for xid in list(self._calls)]
        return [call for call in calls if call is not None]
