"""The client connects while the program holds all tokens of trio's default thread limiter."""

from __future__ import annotations

import socket

import pytest
import trio

import coord
from coord.testing import server_in_thread


@pytest.mark.parametrize(
    ("name", "encoded"), [("zk.test", b"zk.test"), ("straße.test", b"xn--strae-oqa.test")]
)
async def test_a_lookup_does_not_wait_for_the_default_thread_limiter(monkeypatch, name, encoded):
    system_getaddrinfo = socket.getaddrinfo

    def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 (as in socket)
        if host == encoded and not flags & socket.AI_NUMERICHOST:
            host = "127.0.0.1"
        return system_getaddrinfo(host, port, family, type, proto, flags | socket.AI_NUMERICHOST)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    limiter = trio.to_thread.current_default_thread_limiter()
    limiter.total_tokens = 1
    with server_in_thread() as server:
        async with limiter, coord.connect(f"{name}:{server.port}", start_timeout=10) as zk:
            assert await zk.create("/a") == "/a"
