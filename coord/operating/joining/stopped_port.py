"""The client port of a joined member that has stopped serving. It only tells `coord members` the reason."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio

from coord.config import Config
from coord.internal.listening import listen
from coord.internal.logs import one_line
from coord.operating.monitoring.four_letter_words import NOT_SERVING
from coord.wire.server_status import STOPPED_FIELD

_WORDS: Final = ("srvr", "stat", "mntr")
_REQUEST_SECONDS: Final = 2.0


async def report_stop(config: Config, reason: str) -> None:
    """Answer the status commands until cancelled, and close any other connection. Return at once if there is
    no plaintext port, or if it is in use."""
    words = {word.encode() for word in _WORDS if config.allows_four_letter(word)}
    response = f"{NOT_SERVING}{STOPPED_FIELD}: {one_line(reason)}\n".encode()

    async def handle(stream: trio.SocketStream) -> None:
        with trio.move_on_after(_REQUEST_SECONDS), suppress(trio.BrokenResourceError):
            if bytes(await stream.receive_some(1024))[:4] in words:
                await stream.send_all(response)

    if config.client_port > 0:
        with suppress(OSError):
            listening = listen(config.client_port_address, config.client_port)
            await trio.serve_listeners(
                handle, [trio.SocketListener(trio.socket.from_stdlib_socket(listening))]
            )
