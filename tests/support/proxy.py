"""A proxy between a client and its server that can lose requests, replies and connections.

Synopsis::

    async with open_proxy(hosts) as proxy:
        async with coord.connect(proxy.hosts) as zk:
            proxy.swallow_reply(Op.CREATE2)  # the request arrives, but the reply is lost
"""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from coord.wire.records import ACK_PROBE_PATH, Xid


@dataclass(eq=False)
class _Connection:
    client: trio.SocketStream
    server: trio.SocketStream
    drop_xid: int | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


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

    async def serve(self, task_status: trio.TaskStatus[None]) -> None:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.hosts = f"127.0.0.1:{listeners[0].socket.getsockname()[1]}{self._chroot}"
        task_status.started()
        await trio.serve_listeners(self._forward, listeners)

    async def _forward(self, client: trio.SocketStream) -> None:
        await self._open.wait()
        try:
            server = await trio.open_tcp_stream(*self._target)
        except OSError:
            await client.aclose()
            return
        connection = _Connection(client, server)
        self._connections.add(connection)
        try:
            async with server, client:
                with connection.scope:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._pump, connection, client, server, self._sent)
                        nursery.start_soon(self._pump, connection, server, client, self._answered)
        except* (trio.BrokenResourceError, trio.ClosedResourceError):
            pass
        finally:
            self._connections.discard(connection)

    async def _pump(
        self,
        connection: _Connection,
        source: trio.SocketStream,
        sink: trio.SocketStream,
        should_forward: Callable[[_Connection, bytes], bool],
    ) -> None:
        """Forward complete frames until `should_forward` rejects one."""
        buffer, is_handshake = b"", True
        async for data in source:
            buffer += data
            while len(buffer) >= 4 and len(buffer) >= 4 + (size := struct.unpack_from(">i", buffer)[0]):
                frame, buffer = buffer[: 4 + size], buffer[4 + size :]
                if not is_handshake and not should_forward(connection, frame[4:]):
                    return
                if not is_handshake and should_forward == self._sent:
                    await self._hold_if_selected(frame)
                is_handshake = False
                await sink.send_all(frame)
        connection.scope.cancel()

    async def _hold_if_selected(self, frame: bytes) -> None:
        (op,) = struct.unpack_from(">i", frame, 8)
        if op == self._held_op:
            self._held_op = None
            self._held.set()
            await self._pass.wait()

    def _sent(self, connection: _Connection, frame: bytes) -> bool:
        xid, op = struct.unpack_from(">ii", frame)
        if ACK_PROBE_PATH.encode() in frame:
            return True  # a request that the client makes once per session, by itself
        if op == self._drop_request_op:
            self._drop_request_op = None
            self.lost.set()
            connection.scope.cancel()
            return False
        self.requests.append(op)
        if op == self._drop_reply_op:
            self._drop_reply_op, connection.drop_xid = None, xid
        return True

    def _answered(self, connection: _Connection, frame: bytes) -> bool:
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
        await nursery.start(proxy.serve)
        yield proxy
        nursery.cancel_scope.cancel()
