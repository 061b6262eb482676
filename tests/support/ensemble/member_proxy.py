"""TCP proxies between the members of an ensemble, which can block or delay messages in either direction.

Synopsis::

    proxy = MemberProxy()
    async with proxy.running():
        address = await proxy.add_member(2, peer_port, election_port)  # where the others reach member 2
        proxy.cut(1, 2)  # messages from 1 no longer arrive at 2; those from 2 arrive at 1
        proxy.heal()

As in a network that drops packets, a cut does not break connections: the bytes arrive once it heals, unless
the members have timed out by then. A new connection can be opened through a cut, but one end receives
nothing.

All members reach a given member at the same address, so the proxy reads the caller's id from the handshake.
Both ends also send their addresses in the handshake. The proxy replaces them, as a NAT router does, so that
no connection can bypass it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import cbor2
import trio

from coord.wire.frames import pack_frame
from coord.wire.jute import INT
from tests.support.forwarding import HOST, Direction, forward, listen

LATE_SECONDS = 0.2
"""A slow network catches up with delays that a busy machine has caused."""


class MemberProxy:
    def __init__(self) -> None:
        self.delivered: Counter[tuple[int, int]] = Counter()
        """(source, target) -> the number of chunks delivered."""
        self._nursery: trio.Nursery | None = None
        self._open: dict[tuple[int, int], trio.Event] = {}
        self._cut: set[tuple[int, int]] = set()
        self._delays: dict[tuple[int, int], float] = {}
        self._rates: dict[tuple[int, int], float] = {}
        self._connections: dict[trio.CancelScope, tuple[int, int]] = {}
        self._addresses: dict[int, str] = {}

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as self._nursery:
            yield
            self._nursery.cancel_scope.cancel()

    async def add_member(self, member: int, *ports: int) -> str:
        """Start proxies for the member's ports, and return their address in the format of a server line."""
        assert self._nursery is not None
        address = HOST
        for port in ports:
            proxy_port = await listen(self._nursery, partial(self._forward, member, port))
            address += f":{proxy_port}"
        self._addresses[member] = address
        return address

    # -- faults ---------------------------------------------------------------------------------------

    def cut(self, source: int, target: int) -> None:
        """Messages from `source` no longer arrive at `target`."""
        if (source, target) not in self._cut:
            self._cut.add((source, target))
            self._open[source, target] = trio.Event()

    def separate(self, group: Iterable[int], others: Iterable[int]) -> None:
        """Cut both directions."""
        others = list(others)
        for member in group:
            for other in others:
                self.cut(member, other)
                self.cut(other, member)

    def delay(self, source: int, target: int, seconds: float) -> None:
        """Messages from `source` arrive at `target` this much later."""
        self._delays[source, target] = seconds

    def slow_down(self, member: int, others: Iterable[int], bytes_per_second: float) -> None:
        """Limit the speed between `one` and `others`, for each connection and direction."""
        for other in others:
            self._rates[member, other] = self._rates[other, member] = bytes_per_second

    def reset(self, member: int, other: int) -> None:
        """Close every connection between the two."""
        for scope, ends in list(self._connections.items()):
            if set(ends) == {member, other}:
                scope.cancel()

    def heal(self) -> None:
        self._cut.clear()
        self._delays.clear()
        self._rates.clear()
        for event in self._open.values():
            event.set()
        self._open.clear()

    # -- connections ----------------------------------------------------------------------------------

    async def _forward(self, callee: int, port: int, near: trio.SocketStream) -> None:
        outbound = _MemberDirection(near, self)
        handshake = await outbound.peek_frame()
        if not handshake:
            return
        _, _, _, caller, _, _ = _decode(handshake)
        with trio.CancelScope() as scope:
            self._connections[scope] = caller, callee
            try:
                inbound = _MemberDirection(await trio.open_tcp_stream(HOST, port), self)
                outbound.ends, inbound.ends = (caller, callee), (callee, caller)
                await forward(outbound, inbound)
            finally:
                del self._connections[scope]


class _MemberDirection(Direction):
    """Applies the proxy's faults to what one member sends on a connection."""

    ends: tuple[int, int]
    """The source and the target, which are known once the caller's first frame has arrived."""

    def __init__(self, source: trio.SocketStream, proxy: MemberProxy) -> None:
        super().__init__(source)
        self._proxy = proxy
        self._in_handshake = True
        self._due = 0.0  # when a slow network has carried everything so far

    async def receive(self) -> bytes:
        data = await (self._receive_handshake() if self._in_handshake else super().receive())
        if data and self.ends in self._proxy._delays:
            await trio.sleep(self._proxy._delays[self.ends])
        if data and self.ends in self._proxy._rates:
            start = max(self._due, trio.current_time() - LATE_SECONDS)
            self._due = start + len(data) / self._proxy._rates[self.ends]
            await trio.sleep_until(self._due)
        return data

    async def until_open(self) -> None:
        while self.ends in self._proxy._cut:
            await self._proxy._open[self.ends].wait()

    async def deliver(self, data: bytes, sink: trio.SocketStream) -> None:
        await super().deliver(data, sink)
        self._proxy.delivered[self.ends] += 1

    async def _receive_handshake(self) -> bytes:
        frame = await self.receive_frame()
        message = _decode(frame) if frame else None
        if not isinstance(message, dict):
            return frame
        self._in_handshake = False  # the peer info ends the handshake
        return pack_frame(cbor2.dumps({**message, "place": self._proxy._addresses[self.ends[0]]}))


def _decode(frame: bytes) -> Any:
    return cbor2.loads(frame[INT.size :])
