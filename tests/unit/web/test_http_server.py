"""The HTTP server serves an application despite misbehaving clients, and stops when it is cancelled."""

from __future__ import annotations

import gc
import resource
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakSet

import pytest
import trio
import trio.testing
from hypercorn.protocol.h11 import H11Protocol
from hypercorn.trio.tcp_server import TCPServer
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, StreamingResponse
from starlette.routing import Route

from coord.internal.listening import listen
from coord.limits import FILES_RESERVED
from coord.security.tls_context import create_server_context
from coord.security.tls_settings import ClientAuth
from coord.web import http_server
from coord.web.http_server import serve_http
from tests.support.certificates import Authority
from tests.support.waiting import time_limit, until

LARGE = 64 * 1024 * 1024
"""more bytes than sockets take for somebody who does not read"""


async def name(request: Request) -> PlainTextResponse:
    return PlainTextResponse(request.path_params["name"])


async def large(request: Request) -> PlainTextResponse:
    return PlainTextResponse("x" * LARGE)


async def pieces(request: Request) -> StreamingResponse:
    async def numbers() -> AsyncIterator[str]:
        for number in range(3):
            await trio.lowlevel.checkpoint()
            yield f"{number}"

    return StreamingResponse(numbers(), headers={"content-length": "3"})


async def broken(request: Request) -> PlainTextResponse:
    raise ZeroDivisionError


class Patient:
    """An application that responds only when the test allows it."""

    def __init__(self) -> None:
        self.begun, self.may_end = trio.Event(), trio.Event()

    async def answer(self, request: Request) -> PlainTextResponse:
        self.begun.set()
        await self.may_end.wait()
        return PlainTextResponse("patient")


PATIENT = Patient()
PAGES = Starlette(
    routes=[
        Route("/large", large),
        Route("/broken", broken),
        Route("/pieces", pieces),
        Route("/patient", PATIENT.answer),
        # Old versions of Starlette refuse a method in a thread, during which the client cannot be evicted.
        Route("/{name}", name, methods=["GET", "POST"]),
    ]
)


@asynccontextmanager
async def served(**options: Any) -> AsyncIterator[Callable[[], Any]]:
    """Run a server, and yield a function that opens a connection to it."""
    listening = listen("127.0.0.1", 0)
    port = listening.getsockname()[1]
    with time_limit("the HTTP server answers"):
        async with trio.open_nursery() as nursery:
            await nursery.start(partial(serve_http, PAGES, listening, **options))
            yield partial(trio.open_tcp_stream, "127.0.0.1", port)
            nursery.cancel_scope.cancel()
    assert listening.fileno() == -1


def get(path: str, **headers: str) -> bytes:
    lines = [
        f"GET {path} HTTP/1.1",
        "Host: a",
        "Connection: close",
        *(f"{k}: {v}" for k, v in headers.items()),
    ]
    return "\r\n".join([*lines, "", ""]).encode()


async def answer(stream: trio.abc.Stream, request: bytes) -> bytes:
    """Return all data until the server closes the connection."""
    found = b""
    async with stream:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(request)
            while data := await stream.receive_some():
                found += data
    return found


async def test_an_application_is_served_until_it_is_cancelled() -> None:
    async with served() as connect:
        assert (await answer(await connect(), get("/a"))).endswith(b"\r\n\r\na")


async def test_a_response_in_pieces_ends_as_the_client_wishes() -> None:
    async with served() as connect:
        assert (await answer(await connect(), get("/pieces"))).endswith(b"\r\n\r\n012")
        stay = get("/pieces").replace(b"close", b"keep-alive")
        assert (await answer(await connect(), stay + get("/pieces"))).count(b"\r\n\r\n012") == 2


async def test_an_error_ends_only_its_own_connection(caplog: pytest.LogCaptureFixture) -> None:
    async with served() as connect:
        assert (await answer(await connect(), get("/broken"))).startswith(b"HTTP/1.1 500")
        assert (await answer(await connect(), b"\x00\xff\r\n\r\n")).startswith(b"HTTP/1.1 400")
        assert (await answer(await connect(), get("/a", x="y" * 17_000)[:-2])).startswith(b"HTTP/1.1 431")
        assert (await answer(await connect(), get("/a"))).endswith(b"a")
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.slow
async def test_a_client_that_does_not_read_does_not_delay_shutdown() -> None:
    async with served() as connect:
        stream = await connect()
        await stream.send_all(get("/large"))
        await stream.receive_some(1)
    await stream.aclose()


@pytest.mark.slow
async def test_silent_clients_are_disconnected() -> None:
    async with served(idle_seconds=0.05) as connect:
        silent, slow = await connect(), await connect()
        assert await answer(silent, b"") == b""
        with suppress(trio.BrokenResourceError):  # this machine is busy, and it was silent as well
            await slow.send_all(get("/large"))
        await trio.testing.wait_all_tasks_blocked(0.2)  # longer than the server has patience
        assert len(await answer(slow, b"")) < LARGE


@pytest.mark.slow
@pytest.mark.parametrize(
    "unfinished",
    [
        b"",
        b"GET /a HTTP/1.1\r\nHost: a",
        b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nx",
        get("/large"),
    ],
)
async def test_slow_clients_are_evicted(monkeypatch: pytest.MonkeyPatch, unfinished: bytes) -> None:
    monkeypatch.setattr(http_server, "CONNECTIONS_MAX", 2)
    async with served() as connect:
        slow = [await connect() for _ in range(5)]
        for client in slow:
            with suppress(trio.BrokenResourceError):
                await client.send_all(unfinished)
        for _ in range(3):
            assert (await answer(await connect(), get("/a"))).endswith(b"a")
        for client in slow:
            await client.aclose()


async def test_a_client_that_is_being_answered_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "CONNECTIONS_MAX", 1)
    async with served() as connect:
        stream = await connect()
        await stream.send_all(get("/patient"))
        await PATIENT.begun.wait()
        assert await answer(await connect(), get("/a")) == b""
        PATIENT.may_end.set()
        assert (await answer(stream, b"")).endswith(b"patient")
        assert (await answer(await connect(), get("/a"))).endswith(b"a")


async def test_nothing_is_left_of_a_connection_that_its_client_closes() -> None:
    """A server's garbage collector ignores old objects, so the parts of a connection must not form a cycle.
    It does collect cycles that arise at the end: Python 3.12 makes one of each translated socket error."""
    async with served() as connect:
        stream = await connect()
        await stream.send_all(get("/a").replace(b"close", b"keep-alive"))
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")
        gc.collect()
        parts = WeakSet(obj for obj in gc.get_objects() if isinstance(obj, (H11Protocol, TCPServer)))
        assert parts

        def are_freed() -> bool:
            gc.collect()
            return not parts

        gc.freeze()
        try:
            await stream.aclose()
            await until(are_freed, interval=0.001)
        finally:
            gc.unfreeze()


async def test_the_last_file_descriptors_are_not_for_http(monkeypatch: pytest.MonkeyPatch) -> None:
    async with served() as connect:
        monkeypatch.setattr(resource, "getrlimit", lambda kind: (FILES_RESERVED // 2, FILES_RESERVED))
        assert await answer(await connect(), get("/a")) == b""


async def test_requests_are_rate_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "READS_PER_SECOND", 20.0)
    monkeypatch.setattr(http_server, "BURST_SECONDS", 0.1)
    async with served() as connect:
        began = trio.current_time()
        for _ in range(6):
            assert (await answer(await connect(), get("/a"))).endswith(b"a")
        assert trio.current_time() - began >= 0.2


@pytest.mark.parametrize("http_too", [True, False])
async def test_one_port_speaks_http_and_https(tmp_path: Path, http_too: bool) -> None:
    authority = Authority(tmp_path)
    context = create_server_context(authority.server_settings("127.0.0.1", client_auth=ClientAuth.NONE))
    async with served(tls=lambda: context, http_too=http_too) as connect:
        trusting = ssl.create_default_context(cafile=authority.file)
        encrypted = trio.SSLStream(
            await connect(), trusting, server_hostname="127.0.0.1", https_compatible=True
        )
        assert (await answer(encrypted, get("/a"))).endswith(b"a")
        plain = await answer(await connect(), get("/a"))
        assert plain.endswith(b"a") if http_too else b"HTTP" not in plain
