"""Host name resolvers that a test controls."""

from __future__ import annotations

import socket
from typing import Any

import trio


class Names(trio.abc.HostnameResolver):
    """The names ``zk-1`` to ``zk-3``, all of them at 127.0.0.1 at first."""

    def __init__(self) -> None:
        self.addresses = {f"zk-{member_id}": "127.0.0.1" for member_id in (1, 2, 3)}
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host: Any, port: Any, *_: object) -> Any:
        name = host.decode() if isinstance(host, bytes) else host
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (self.addresses[name], int(port)))]

    async def getnameinfo(self, *_: object) -> Any:
        raise NotImplementedError("these tests make no reverse lookups")


class Resolver(trio.abc.HostnameResolver):
    """Resolves each name to 127.0.0.1 after the given number of seconds. Names without a number do not
    exist."""

    def __init__(self, **seconds: float) -> None:
        self.seconds = seconds
        self.asked: list[str] = []
        self.asking = 0
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host: Any, *_: object) -> Any:
        name = host.decode() if isinstance(host, bytes) else host
        self.asked.append(name)
        if name not in self.seconds:
            raise socket.gaierror(socket.EAI_NONAME, "no such name")
        self.asking += 1
        try:
            await trio.sleep(self.seconds[name])
        finally:
            self.asking -= 1
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 2181))]

    async def getnameinfo(self, *_: object) -> Any:
        raise NotImplementedError("these tests make no reverse lookups")
