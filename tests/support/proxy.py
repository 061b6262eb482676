"""A proxy between a client and its server that can lose requests, replies and connections.

A multi that begins with a createContainer counts as `Op.CREATE_CONTAINER`. A test can thus tell the request
that creates a recipe's path from the recipe's other transactions.

The requests that the client makes by itself are forwarded, but are never counted, held or lost. They announce
its name, identify the server, and check the session's liveness on Apache ZooKeeper.

Synopsis::

    async with open_proxy(hosts) as proxy:
        async with coord.connect(proxy.hosts) as zk:
            proxy.swallow_reply(Op.CREATE2)  # the request arrives, but the reply is lost
"""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

import trio

from coord.client.protocol.liveness import NOOP_WRITE
from coord.wire.client_names import ANNOUNCEMENT_PREFIX
from coord.wire.jute import pack_int
from coord.wire.records import ACK_PROBE_PATH, Op, Xid
from tests.support.forwarding import HOST, Direction, forward, listen


@dataclass(eq=False)
class _Connection:
    drop_xid: int | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class _FilteredFrames(Direction):
    """Forwards the handshake, and then complete frames until `should_forward` rejects one's body."""

    def __init__(self, source: trio.SocketStream, should_forward: Callable[[bytes], Awaitable[bool]]) -> None:
        super().__init__(source)
        self._should_forward = should_forward
        self._in_handshake = True

    async def receive(self) -> bytes:
        frame = await self.receive_frame()
        if self._in_handshake or not frame:
            self._in_handshake = False
            return frame
        return frame if await self._should_forward(frame[4:]) else b""


def _is_background_request(op: int, body: bytes) -> bool:
    is_liveness_write = op == Op.MULTI and body == NOOP_WRITE
    return is_liveness_write or ACK_PROBE_PATH.encode() in body or ANNOUNCEMENT_PREFIX in body


class Proxy:
    """A proxy; clients connect to `hosts`."""

    def __init__(self, target: str, nursery: trio.Nursery) -> None:
        address, slash, chroot = target.partition("/")
        host, _, port = address.rpartition(":")
        self._target = host, int(port)
        self._chroot = slash + chroot
        self._nursery = nursery
        self._connections: set[_Connection] = set()
        self._drop_reply_op: int | None = None
        self._drop_request_op: int | None = None
        self._block_after_drop = False
        self._held_op: int | None = None
        self._held_at: int | None = None
        self._held = self._pass = trio.Event()
        self._open = trio.Event()
        self._open.set()
        self.hosts = ""
        self.lost = trio.Event()
        """Set when the selected request or reply has been dropped."""
        self.requests: list[int] = []
        """The opcodes of all forwarded requests."""
        self.events = 0
        """The number of forwarded watch events."""
        self.reply_bytes = 0
        """The total size of the replies and events."""

    def swallow_reply(self, op: int, *, then_closed: bool = False) -> None:
        """Lose the reply to the next request `op`, and its connection. With `then_closed`, refuse new
        connections, too."""
        self._drop_reply_op = op
        self._block_after_drop = then_closed
        self.lost = trio.Event()

    def hold(self, op: int) -> trio.Event:
        """Hold back the next request `op` until `let_pass`. The returned event is set when it has arrived."""
        self._held_op, self._held, self._pass = op, trio.Event(), trio.Event()
        return self._held

    def hold_after(self, count: int) -> trio.Event:
        """Like `hold`, for the request that follows `count` others, whatever its opcode."""
        self._held_at = len(self.requests) + count + 1
        self._held = trio.Event()
        self._pass = trio.Event()
        return self._held

    def let_pass(self) -> None:
        self._pass.set()

    def lose_request(self, op: int) -> None:
        """Lose the next request `op` and its connection. To its sender, this looks like a lost reply."""
        self._drop_request_op = op
        self.lost = trio.Event()

    def block_new_connections(self) -> None:
        """Refuse new connections until `reopen`. Existing ones stay."""
        self._open = trio.Event()

    def close(self) -> None:
        """Cut all connections, and refuse new ones until `reopen`."""
        self.block_new_connections()
        self.cut()

    def reopen(self) -> None:
        self._open.set()

    def heal(self) -> None:
        """Cancel all pending faults, and allow connections."""
        self._drop_reply_op, self._drop_request_op, self._block_after_drop = None, None, False
        self.reopen()

    def cut(self) -> None:
        for connection in list(self._connections):
            connection.scope.cancel()

    async def start(self) -> None:
        port = await listen(self._nursery, self._forward)
        self.hosts = f"{HOST}:{port}{self._chroot}"

    async def _forward(self, client: trio.SocketStream) -> None:
        await self._open.wait()
        server = await trio.open_tcp_stream(*self._target)
        connection = _Connection()
        requests = _FilteredFrames(client, partial(self._sent, connection))
        replies = _FilteredFrames(server, partial(self._answered, connection))
        self._connections.add(connection)
        try:
            with connection.scope:
                await forward(requests, replies)
        finally:
            self._connections.discard(connection)

    async def _hold_if_selected(self, op: int) -> None:
        if op == self._held_op or len(self.requests) == self._held_at:
            self._held_op = self._held_at = None
            self._held.set()
            await self._pass.wait()

    async def _sent(self, connection: _Connection, frame: bytes) -> bool:
        xid, op = struct.unpack_from(">ii", frame)
        if _is_background_request(op, frame[8:]):
            return True
        if op == Op.MULTI and frame.startswith(pack_int(Op.CREATE_CONTAINER), 8):
            op = Op.CREATE_CONTAINER
        if op == self._drop_request_op:
            self._drop_request_op = None
            self.lost.set()
            connection.scope.cancel()
            return False
        self.requests.append(op)
        if op == self._drop_reply_op:
            self._drop_reply_op, connection.drop_xid = None, xid
        await self._hold_if_selected(op)
        return True

    async def _answered(self, connection: _Connection, frame: bytes) -> bool:
        (xid,) = struct.unpack_from(">i", frame)
        self.events += xid == Xid.NOTIFICATION
        self.reply_bytes += len(frame)
        if xid != connection.drop_xid:
            return True
        if self._block_after_drop:
            self.block_new_connections()
        self.lost.set()
        connection.scope.cancel()
        return False


@asynccontextmanager
async def open_proxy(target: str) -> AsyncIterator[Proxy]:
    async with trio.open_nursery() as nursery:
        proxy = Proxy(target, nursery)
        await proxy.start()
        yield proxy
        nursery.cancel_scope.cancel()
