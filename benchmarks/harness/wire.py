"""A minimal blocking ZooKeeper client for generating load.

The benchmarks measure the server, so this client must be cheap and identical for every server. It has only
the requests that they need, and decodes only the header of a reply. It has no retries, pings, threads or
tasks.

Synopsis::

    with Connection(("127.0.0.1", 2181)) as connection:
        connection.call(create("/a", b"x"))
        connection.send([set_data("/a", bytes(100))] * 20)  # one system call
        connection.replies(20)
        for reply in connection.pipeline(requests, window=50):
            ...
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from struct import Struct
from types import TracebackType
from typing import Final, NamedTuple, Self

from coord import NoNode
from coord.wire.records import ChildrenReply, Op, Xid

HOST: Final = "127.0.0.1"
REPLY_BYTES_MAX: Final = 1 << 20
DELETES_PER_MULTI: Final = 100

Request = tuple[int, bytes]
"""The opcode and the encoded record that follows the request header."""

_INT = Struct(">i")
_CONNECT = Struct(">iiqiqi16sb")
_CONNECTED = Struct(">iiqi16s")
_HEADER = Struct(">iii")  # length, xid, opcode
_REPLY = Struct(">iqi")
_MULTI_HEADER = Struct(">ibi")
_OPEN_TO_ALL = Struct(">iii5si6s").pack(1, 31, 5, b"world", 6, b"anyone")
_MULTI_END = _MULTI_HEADER.pack(-1, 1, -1)


class ServerError(OSError):
    """The server answered with an error, or closed the connection."""


class Reply(NamedTuple):
    xid: int
    zxid: int
    err: int
    body: bytes


# -- requests -----------------------------------------------------------------------------------------


def _string(value: str) -> bytes:
    data = value.encode()
    return _INT.pack(len(data)) + data


def create(path: str, data: bytes = b"", *, ephemeral: bool = False) -> Request:
    return Op.CREATE, b"".join(
        (_string(path), _INT.pack(len(data)), data, _OPEN_TO_ALL, _INT.pack(ephemeral))
    )


def create_many(znodes: Iterable[tuple[str, bytes]], *, ephemeral: bool = False) -> Request:
    """Return a multi request that creates all of the znodes."""
    return multi(create(path, data, ephemeral=ephemeral) for path, data in znodes)


def multi(requests: Iterable[Request]) -> Request:
    return Op.MULTI, b"".join(_MULTI_HEADER.pack(op, 0, -1) + body for op, body in requests) + _MULTI_END


def set_data(path: str, data: bytes) -> Request:
    return Op.SET_DATA, b"".join((_string(path), _INT.pack(len(data)), data, _INT.pack(-1)))


def delete(path: str) -> Request:
    return Op.DELETE, _string(path) + _INT.pack(-1)


def get_data(path: str) -> Request:
    return Op.GET_DATA, _string(path) + b"\0"


def get_children(path: str) -> Request:
    return Op.GET_CHILDREN, _string(path) + b"\0"


def exists(path: str, *, watch: bool = False) -> Request:
    return Op.EXISTS, _string(path) + bytes([watch])


def sync(path: str) -> Request:
    return Op.SYNC, _string(path)


CLOSE: Final[Request] = (Op.CLOSE_SESSION, b"")


def frame(xid: int, request: Request) -> bytes:
    op, body = request
    return _HEADER.pack(len(body) + 8, xid, op) + body


PING_FRAME: Final = frame(Xid.PING, (Op.PING, b""))


class Session(NamedTuple):
    """What a client needs to resume a session."""

    id: int = 0
    password: bytes = bytes(16)


NEW_SESSION: Final = Session()


def connect_frame(timeout_ms: int, session: Session = NEW_SESSION) -> bytes:
    return _CONNECT.pack(_CONNECT.size - 4, 0, 0, timeout_ms, session.id, 16, session.password, 0)


# -- connections --------------------------------------------------------------------------------------


class ReplyParser:
    """Splits the bytes received on a connection into replies.

    The first frame is the handshake response, which sets `session`. Its id is 0 if the server rejected the
    session.
    """

    __slots__ = ("_data", "session")

    def __init__(self) -> None:
        self._data = b""
        self.session: Session | None = None

    def feed(self, data: bytes) -> list[Reply]:
        data = self._data + data if self._data else data
        replies, position, size = [], 0, len(data)
        while size - position >= 4:
            (length,) = _INT.unpack_from(data, position)
            end = position + 4 + length
            if end > size:
                break
            if self.session is not None:
                xid, zxid, err = _REPLY.unpack_from(data, position + 4)
                replies.append(Reply(xid, zxid, err, data[position + 20 : end]))
            else:
                _, timeout_ms, session_id, _, password = _CONNECTED.unpack_from(data, position + 4)
                self.session = Session(session_id, password) if timeout_ms > 0 else NEW_SESSION
            position = end
        self._data = data[position:]
        return replies


class Connection:
    """One connection with a session."""

    def __init__(
        self,
        address: tuple[str, int],
        session: Session = NEW_SESSION,
        *,
        timeout_ms: int = 30_000,
        seconds: float = 60.0,
    ) -> None:
        """Open a new session or resume `session`. `seconds` is the timeout of each socket operation.

        Raise `ServerError` if the server rejects the session, or another `OSError` if the connection fails.
        """
        self.socket = socket.create_connection(address, seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._frames = ReplyParser()
        self._ready: list[Reply] = []
        self._sent = self._answered = 0
        try:
            self.socket.sendall(connect_frame(timeout_ms, session))
            while self._frames.session is None:
                self._receive()
            self.session = self._frames.session
            if not self.session.id:
                raise ServerError("the session has expired")
        except BaseException:
            self.close()
            raise

    def send(self, requests: Sequence[Request]) -> None:
        """Send all requests in a single write."""
        frames = [frame(xid, request) for xid, request in enumerate(requests, self._sent + 1)]
        self._sent += len(frames)
        self.socket.sendall(b"".join(frames))

    def replies(self, count: int) -> list[Reply]:
        """Wait for `count` replies, and return them. Raise `ServerError` if one is an error."""
        return [self._reply() for _ in range(count)]

    def call(self, request: Request, allowed: Collection[int] = ()) -> Reply:
        """Send a request and return its reply. Raise `ServerError` for an error not in `allowed`."""
        self.send([request])
        return self._reply(allowed)

    def pipeline(self, requests: Iterable[Request], window: int) -> Iterator[Reply]:
        """Send requests, and yield their replies in order. At most `window` are pending at a time."""
        outstanding = 0
        for request in requests:
            self.send([request])
            outstanding += 1
            if outstanding == window:
                yield self._reply()
                outstanding -= 1
        for _ in range(outstanding):
            yield self._reply()

    def poll(self) -> list[Reply]:
        """Wait for data, and return the complete replies and events in them."""
        self._receive()
        ready, self._ready = self._ready, []
        return ready

    def _reply(self, allowed: Collection[int] = ()) -> Reply:
        while True:
            while not self._ready:
                self._receive()
            reply = self._ready.pop(0)
            if reply.xid >= 0:
                self._answered += 1
                if reply.xid != self._answered or (reply.err and reply.err not in allowed):
                    received = f"error code {reply.err} for xid {reply.xid}"
                    raise ServerError(f"expected success for xid {self._answered}, got {received}")
                return reply

    def _receive(self) -> None:
        data = self.socket.recv(REPLY_BYTES_MAX)
        if not data:
            raise ServerError("the server closed the connection")
        self._ready += self._frames.feed(data)

    def close_session(self) -> None:
        """Close the session and the connection. If the request fails, the session expires later."""
        with suppress(OSError):
            self.call(CLOSE)
        self.close()

    def close(self) -> None:
        """Close the connection without closing the session."""
        self.socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def delete_all_znodes(address: tuple[str, int]) -> None:
    """Delete everything except /zookeeper, so that a repeated workload finds the same tree."""
    with Connection(address) as connection:
        connection.call(sync("/"))
        _delete_descendants(connection, "")
        connection.close_session()


def _delete_descendants(connection: Connection, parent: str) -> None:
    reply = connection.call(get_children(parent or "/"), allowed=(NoNode.code,))
    if reply.err:  # the server has deleted a container
        return
    children = (f"{parent}/{name}" for name in ChildrenReply.from_bytes(reply.body).children)
    paths = [path for path in children if path != "/zookeeper"]
    for first in range(0, len(paths), DELETES_PER_MULTI):
        batch = paths[first : first + DELETES_PER_MULTI]
        results = connection.call(multi(map(delete, batch))).body
        if results.startswith(_INT.pack(Op.DELETE)):  # all of them were leaves
            continue
        for path in batch:
            _delete_descendants(connection, path)
            connection.call(delete(path), allowed=(NoNode.code,))


def serves(port: int, seconds: float = 2.0) -> bool:
    """Whether the server accepts a session. The session is closed immediately."""
    try:
        Connection((HOST, port), seconds=seconds).close_session()
    except OSError:
        return False
    return True


def four_letter_word(port: int, name: str, seconds: float = 2.0, host: str = HOST) -> str:
    """The server's answer to a four-letter word; "" if it does not answer."""
    answer = b""
    try:
        with socket.create_connection((host, port), seconds) as sock:
            sock.sendall(name.encode())
            while data := sock.recv(65536):
                answer += data
    except OSError:
        return ""
    return answer.decode("utf-8", "replace")
