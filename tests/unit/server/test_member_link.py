"""Links between members over TLS, on non-blocking sockets."""

from __future__ import annotations

import socket
from functools import partial
from pathlib import Path

import trio

from coord.security.tls_context import create_client_context, create_server_context
from coord.security.tls_layer import TlsLayer
from coord.server.network.member_connections import MemberLink
from coord.server.network.selector import SocketSelector
from coord.wire.peer_codec import Message
from coord.wire.peer_messages import Payload
from coord.zab.interfaces import Link
from tests.support.certificates import Authority
from tests.unit.server.selector_doubles import CountingIoLayer


def shaken(directory: Path) -> tuple[TlsLayer, TlsLayer]:
    """Return both ends of a TLS connection."""
    tls = Authority(directory).server_settings()
    here = TlsLayer(create_client_context(tls), server_side=False, server_hostname="localhost")
    there = TlsLayer(create_server_context(tls), server_side=True)
    here.start_handshake()
    while here.has_output:
        there.receive(here.take_output())
        here.receive(there.take_output())
    return here, there


async def test_messages_of_any_size_pass_through_small_socket_buffers(tmp_path: Path) -> None:
    sizes = [1, 16_384, 16_385, 3_000_000, 7, 500_000]
    ends, sockets, heard = shaken(tmp_path), socket.socketpair(), ([], [])
    for sock in sockets:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    with SocketSelector(CountingIoLayer(), trio.current_time) as selector:  # type: ignore[arg-type]  # needs no replica
        links = [
            MemberLink(Link(2 - side, 1), sock, selector, to_leader=side == 0, tls=tls)
            for side, (sock, tls) in enumerate(zip(sockets, ends, strict=True))
        ]

        def take(side: int, messages: list[Message]) -> None:
            heard[side].extend(len(message.data) for message in messages if isinstance(message, Payload))
            if [*heard] == [sizes, sizes]:
                sockets[0].send(b"this is not encrypted")

        async with trio.open_nursery() as nursery:
            for link in links:
                for size in sizes:
                    link.send(Payload(bytes(size)))
            nursery.start_soon(selector.run)
            async with trio.open_nursery() as running:
                for side, link in enumerate(links):
                    running.start_soon(link.run, partial(take, side))
            nursery.cancel_scope.cancel()
    assert heard == (sizes, sizes)
    assert links[1].reason == "TLS failed: a damaged record was received"
