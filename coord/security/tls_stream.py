"""`TlsStream`: TLS over a trio stream, for the client and for the connections between members."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias

import trio

from coord.security.tls_layer import TlsLayer

_READ_BYTES: Final = 64 * 1024
"""How many encrypted bytes are read and decrypted between two checkpoints."""

OnAnswer: TypeAlias = Callable[[], None]
"""Is called when the peer has answered a step of a handshake, so that the caller can renew a time limit."""


def ignore_answer() -> None:
    """The default `OnAnswer`, which does nothing."""


class TlsStream(trio.abc.Stream):
    """It differs from `trio.SSLStream` in two ways:

    - A read returns all records that have arrived. A peer may send a record for each small message, and a
      program with a busy event loop would fall behind if it handled only one in each iteration.
    - It exposes its TLS state, so that the server's socket loop can take over the connection.

    The stream may end without a close_notify alert. Frames have a length prefix, so a truncation cannot go
    unnoticed.
    """

    def __init__(self, transport: trio.abc.Stream, layer: TlsLayer) -> None:
        self.transport = transport
        self.layer = layer
        self.received = b""
        """Decrypted bytes that have not been read yet."""
        self._sending = trio.Lock()

    async def do_handshake(self, on_answer: OnAnswer = ignore_answer) -> None:
        """Raises `trio.BrokenResourceError` with a readable reason."""
        self.layer.start_handshake()
        await self._flush()
        await self._receive()
        on_answer()
        while not self.layer.established:  # TLS 1.2 needs a second round trip
            await self._receive()
        on_answer()

    async def _receive(self) -> None:
        data = await self.transport.receive_some(_READ_BYTES)
        if not data:
            self.layer.peer_closed = True
            if not self.layer.established:
                raise trio.BrokenResourceError("the peer closed the connection during the TLS handshake")
            return
        try:
            self.received += self.layer.receive(bytes(data))
        except ssl.SSLError as error:
            with suppress(trio.BrokenResourceError):  # the peer may not wait for the alert
                await self._answer()
            raise trio.BrokenResourceError(self.layer.explain(error)) from error
        await self._answer()

    async def _answer(self) -> None:
        """Send the TLS layer's response to the received records. A read must not wait for a blocked send,
        because the peer may be waiting for that read. The next send then takes the response along."""
        if self.layer.has_output and not self._sending.locked():
            await self._flush()

    async def _flush(self) -> None:
        async with self._sending:
            if self.layer.has_output:
                await self.transport.send_all(self.layer.take_output())

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        while not self.received and not self.layer.peer_closed:
            await self._receive()
        taken = self.received[:max_bytes]
        self.received = self.received[len(taken) :]
        return taken

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        try:
            self.layer.send(memoryview(data))
        except ssl.SSLError as error:  # the last received record was invalid
            raise trio.BrokenResourceError(self.layer.explain(error)) from error
        await self._flush()

    async def wait_send_all_might_not_block(self) -> None:
        await self.transport.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self.transport.aclose()
