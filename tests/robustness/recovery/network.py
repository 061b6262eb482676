"""A network of several hosts inside one process, which needs no privileges.

Each host has its own address in 127.0.0.0/8. The standard library's socket functions are patched so that code
that runs `on` a host binds to that address and connects from it, and so that names resolve through `records`.
No connection leaves the network.

Synopsis::

    network = Network()
    host = network.add_host("zk1.test")
    with network.installed(), host.current():
        ...  # a server that listens on 0.0.0.0:3888 listens on host.address only
"""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cache
from ipaddress import ip_address
from itertools import count

import pytest
import trio

from tests.support.servers import free_ports

SERVICE_NAME = "zk.test"
"""Resolves to the addresses of all hosts."""
CLIENT_PORT, PEER_PORT, ELECTION_PORT = 2181, 2888, 3888

current_host: ContextVar[Host | None] = ContextVar("current_host", default=None)


@cache
def _real_ports() -> dict[int, int]:
    """The default ports may be in use on this machine, so each is mapped to a port of this process."""
    return dict(zip((CLIENT_PORT, PEER_PORT, ELECTION_PORT), free_ports(3), strict=True))


@dataclass
class Host:
    name: str
    address: str
    log: list[str] = field(default_factory=list)

    @contextmanager
    def current(self) -> Iterator[None]:
        """Run the block, and the tasks that it starts, on this host."""
        token = current_host.set(self)
        try:
            yield
        finally:
            current_host.reset(token)


class Network(trio.abc.HostnameResolver):
    def __init__(self) -> None:
        self.hosts: list[Host] = []
        self.records: dict[str, list[str]] = {}
        self.dns_is_up = True
        self._addresses = (f"127.0.2.{number}" for number in count(1))
        self._system_getaddrinfo = socket.getaddrinfo

    def add_host(self, name: str) -> Host:
        self.hosts.append(Host(name, self.new_address()))
        self.update_dns()
        return self.hosts[-1]

    def new_address(self) -> str:
        return next(self._addresses)

    def update_dns(self) -> None:
        self.records = {host.name: [host.address] for host in self.hosts}
        self.records[SERVICE_NAME] = [host.address for host in self.hosts]

    def resolve(self, host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 (as in socket)
        """`socket.getaddrinfo` with this network's DNS."""
        name = host.decode() if isinstance(host, bytes) else host
        if name is None or flags & socket.AI_NUMERICHOST or _is_address(name):
            addresses = [name]
        elif not self.dns_is_up:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        elif not (addresses := self.records.get(name)):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        flags |= socket.AI_NUMERICHOST
        found = [self._system_getaddrinfo(ip, port, family, type, proto, flags) for ip in addresses]
        return [entry for entries in found for entry in entries]

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 (as in socket)
        await trio.lowlevel.checkpoint()
        return self.resolve(host, port, family, type, proto, flags)

    async def getnameinfo(self, sockaddr, flags):
        return socket.getnameinfo(sockaddr, flags | socket.NI_NUMERICHOST)

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Route all IP sockets of this process through the network. Call it inside `trio.run`."""
        ports, system_bind, system_connect = _real_ports(), socket.socket.bind, socket.socket.connect

        def bind(sock: socket.socket, address) -> None:
            host = current_host.get()
            if host is not None and sock.family != socket.AF_UNIX:
                ip = self.resolve(address[0] or "0.0.0.0", 0)[0][4][0]
                if ip not in ("0.0.0.0", host.address):
                    raise _os_error(errno.EADDRNOTAVAIL)
                address = host.address, ports.get(address[1], address[1])
            system_bind(sock, address)

        def connect(sock: socket.socket, address) -> None:
            if sock.family != socket.AF_UNIX:
                ip = self.resolve(address[0], 0)[0][4][0]
                if address[1] not in ports or all(host.address != ip for host in self.hosts):
                    raise _os_error(errno.EHOSTUNREACH)
                if (host := current_host.get()) is not None and not sock.getsockname()[1]:
                    system_bind(sock, (host.address, 0))
                address = ip, ports[address[1]]
            system_connect(sock, address)

        trio.socket.set_custom_hostname_resolver(self)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(socket.socket, "bind", bind)
            patch.setattr(socket.socket, "connect", connect)
            patch.setattr(socket, "getaddrinfo", self.resolve)
            patch.setattr(socket, "has_dualstack_ipv6", lambda: False)
            yield


def _is_address(name: str) -> bool:
    try:
        ip_address(name)
    except ValueError:
        return False
    return True


def _os_error(number: int) -> OSError:
    return OSError(number, os.strerror(number))
