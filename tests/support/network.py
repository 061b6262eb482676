"""A network of several hosts with DNS inside one process, which needs no privileges.

The standard library's socket functions are patched, so that code that runs on a host binds to that host's
addresses and connects from them, and so that names resolve through `MultiHostNetwork.records`. All traffic
stays on loopback. Connections that are open stay open when an address changes.

A host has one of two kinds of address:

- An address from `MultiHostNetwork.new_address` is a real one in 127.0.2.0/24, which Linux provides. Other
  hosts see it as the source of a connection.
- Any other address, such as 192.0.2.1, stands for 127.0.0.1, so the host needs ports of its own. Only the
  host itself sees the address as the source of a connection.

Synopsis::

    network = MultiHostNetwork()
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
from typing import NamedTuple
from weakref import WeakKeyDictionary

import pytest
import trio

from tests.support.servers import free_ports

SERVICE_NAME = "zk.test"
"""Resolves to the addresses of all hosts."""
CLIENT_PORT = 2181
PEER_PORT = 2888
ELECTION_PORT = 3888
LOOPBACK = "127.0.0.1"
_WILDCARD = "0.0.0.0"
_REAL_PREFIX = "127.0.2."
_IP_FAMILIES = (socket.AF_INET, socket.AF_INET6)

_system_bind = socket.socket.bind
_system_connect = socket.socket.connect
_system_getsockname = socket.socket.getsockname
_system_getaddrinfo = socket.getaddrinfo

current_host: ContextVar[Host | None] = ContextVar("current_host", default=None)


class Ports(NamedTuple):
    client: int
    peer: int
    election: int


_DEFAULT_PORTS = Ports(CLIENT_PORT, PEER_PORT, ELECTION_PORT)


@cache
def _shared_ports() -> Ports:
    """The default ports may be in use on this machine, so each is mapped to a port of this process."""
    return Ports(*free_ports(3))


@dataclass(eq=False)
class Host:
    name: str
    addresses: list[str]
    ports: Ports
    """The real ports for which the default ports stand."""
    hosts_file: dict[str, list[str]] = field(default_factory=dict)
    """The host's /etc/hosts."""
    log: list[str] = field(default_factory=list)

    @property
    def address(self) -> str:
        """The first address, which is the source of connections to other hosts."""
        return self.addresses[0]

    @property
    def real_address(self) -> str:
        return self.address if self.address.startswith(_REAL_PREFIX) else LOOPBACK

    @contextmanager
    def current(self) -> Iterator[None]:
        """Run the block, and the tasks that it starts, on this host."""
        token = current_host.set(self)
        try:
            yield
        finally:
            current_host.reset(token)

    def has(self, ip: str) -> bool:
        return ip in self.addresses or _is_host_local(ip)

    def source_for(self, ip: str) -> str:
        if _is_host_local(ip):
            return LOOPBACK
        return ip if ip in self.addresses else self.address


class MultiHostNetwork(trio.abc.HostnameResolver):
    def __init__(self) -> None:
        self.hosts: list[Host] = []
        self.records: dict[str, list[str]] = {}
        self.dns_is_up = True
        self.blocked: set[str] = set()
        """The addresses that only their own host can reach."""
        self.forwarded: dict[str, Host] = {}
        """NAT: addresses that lead other hosts to a host which does not have them itself."""
        self.is_flat = False
        """Whether all hosts share one loopback interface, where only their ports tell them apart."""
        self.contacts: set[tuple[Host, Host]] = set()
        """The source and the target of each attempt to connect."""
        self._addresses = (f"{_REAL_PREFIX}{number}" for number in count(1))
        self._sources: WeakKeyDictionary[socket.socket, str] = WeakKeyDictionary()

    def add_host(self, name: str, address: str | None = None, ports: Ports | None = None) -> Host:
        """Add a host, and enter it into DNS. A host with a given `address` also needs `ports`."""
        self.hosts.append(Host(name, [address or self.new_address()], ports or _shared_ports()))
        self.update_dns()
        return self.hosts[-1]

    def new_address(self) -> str:
        return next(self._addresses)

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Route all IP sockets of this process through the network. Call it inside `trio.run`."""
        resolver = trio.socket.set_custom_hostname_resolver(self)
        try:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(socket.socket, "bind", lambda sock, address: self._bind(sock, address))
                patch.setattr(socket.socket, "connect", lambda sock, address: self._connect(sock, address))
                patch.setattr(socket.socket, "getsockname", lambda sock: self._getsockname(sock))
                patch.setattr(socket, "getaddrinfo", self.resolve)
                patch.setattr(socket, "has_dualstack_ipv6", lambda: False)
                yield
        finally:
            trio.socket.set_custom_hostname_resolver(resolver)

    # -- DNS ------------------------------------------------------------------------------------------

    def update_dns(self) -> None:
        """Replace all records with each host's last address."""
        self.records = {host.name: [host.addresses[-1]] for host in self.hosts}
        self.records[SERVICE_NAME] = [host.addresses[-1] for host in self.hosts]

    def resolve(self, host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 (as in socket)
        """`socket.getaddrinfo` with this network's DNS."""
        name = host.decode() if isinstance(host, bytes) else host
        is_numeric = name is None or flags & socket.AI_NUMERICHOST or _is_address(name)
        addresses = [name] if is_numeric else self._look_up(name)
        flags |= socket.AI_NUMERICHOST
        found = [_system_getaddrinfo(ip, port, family, type, proto, flags) for ip in addresses]
        return [entry for entries in found for entry in entries]

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 (as in socket)
        await trio.lowlevel.checkpoint()
        return self.resolve(host, port, family, type, proto, flags)

    async def getnameinfo(self, sockaddr, flags):
        return socket.getnameinfo(sockaddr, flags | socket.NI_NUMERICHOST)

    def _look_up(self, name: str) -> list[str]:
        host = current_host.get()
        if host is not None and name in host.hosts_file:
            return host.hosts_file[name]
        if name == "localhost":
            return [LOOPBACK]
        if not self.dns_is_up:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if not self.records.get(name):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.records[name]

    def _ip_of(self, name: str) -> str:
        return name if _is_address(name) else self._look_up(name)[0]

    # -- sockets --------------------------------------------------------------------------------------

    def _bind(self, sock: socket.socket, address) -> None:
        host = current_host.get()
        if host is not None and sock.family in _IP_FAMILIES:
            ip, port = self._ip_of(address[0] or _WILDCARD), address[1]
            if ip != _WILDCARD and not host.has(ip):
                raise _os_error(errno.EADDRNOTAVAIL)
            if port in _DEFAULT_PORTS:
                port = host.ports[_DEFAULT_PORTS.index(port)]
            address = host.real_address, port
        _system_bind(sock, address)

    def _connect(self, sock: socket.socket, address) -> None:
        if sock.family not in _IP_FAMILIES:
            _system_connect(sock, address)
            return
        host, ip = current_host.get(), self._ip_of(address[0])
        if host is not None:
            self._sources[sock] = host.source_for(ip)
            if sock.type == socket.SOCK_DGRAM:  # coord connects these only to learn the source address
                return
        real_address = self._route(host, ip, address[1])
        if host is not None and not _system_getsockname(sock)[1]:
            _system_bind(sock, (host.real_address, 0))
        _system_connect(sock, real_address)

    def _getsockname(self, sock: socket.socket):
        address = _system_getsockname(sock)
        return (self._sources[sock], address[1]) if sock in self._sources else address

    def _route(self, source: Host | None, ip: str, port: int) -> tuple[str, int]:
        """Return the real address behind an address. Any host's port stands for that port of the target."""
        if _is_host_local(ip) and (source is None or self.is_flat):
            return ip, port
        if target := self._host_at(ip, source):
            if source is not None:
                self.contacts.add((source, target))
            for ports in (_DEFAULT_PORTS, *(host.ports for host in self.hosts)):
                if port in ports:
                    return target.real_address, target.ports[ports.index(port)]
        raise _os_error(errno.EHOSTUNREACH)

    def _host_at(self, ip: str, source: Host | None) -> Host | None:
        """Return the host that `source` reaches at `ip`."""
        if source is not None and source.has(ip):
            return source
        if ip in self.blocked:
            return None
        target = self.forwarded.get(ip) or next((host for host in self.hosts if host.has(ip)), None)
        return None if target is source else target


def _is_host_local(ip: str) -> bool:
    """Whether `ip` leads each host to itself."""
    return ip_address(ip).is_loopback and not ip.startswith(_REAL_PREFIX)


def _is_address(name: str) -> bool:
    try:
        ip_address(name)
    except ValueError:
        return False
    return True


def _os_error(number: int) -> OSError:
    return OSError(number, os.strerror(number))
