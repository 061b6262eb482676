"""Carries the requests of the replicated log over TCP. A connection has one request and one reply."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from coord.recipes import Listener

from .cluster_client import Json, RequestFailed

NETWORK_ERRORS = (OSError, trio.BrokenResourceError, ValueError)
"""ValueError reports incomplete JSON from a process that has died."""


async def send(endpoint: Listener, request: Json) -> Json:
    """Return the reply of the broker at `endpoint`. Raises `RequestFailed`."""
    try:
        async with await trio.open_tcp_stream(endpoint.host, endpoint.port) as stream:
            await _write(stream, request)
            reply = await _read(stream)
    except NETWORK_ERRORS as error:
        raise RequestFailed(f"the request to {endpoint.endpoint} has failed: {error}") from error
    if "error" in reply:
        raise RequestFailed(reply["error"])
    return reply


async def answer(handle: Callable[[Json], Awaitable[Json]], stream: trio.SocketStream) -> None:
    """Answer the request on one connection."""
    with suppress(*NETWORK_ERRORS):  # the sender repeats its request
        try:
            reply = await handle(await _read(stream))
        except RequestFailed as error:
            reply = {"error": str(error)}
        await _write(stream, reply)


async def _write(stream: trio.SocketStream, content: Json) -> None:
    await stream.send_all(json.dumps(content).encode())
    await stream.send_eof()


async def _read(stream: trio.SocketStream) -> Json:
    content: Json = json.loads(b"".join([chunk async for chunk in stream]))
    return content
