"""Simulates hosts with their own IP addresses and names on one machine, with Linux namespaces.

`main` runs a function in a private network, in which the resolver uses the test's DNS server::

    async def play() -> None:
        async with open_network() as network:
            host = network.add_host("zk1")
            network.names["zk.test"] = [host.address]
            host.spawn(["coord", "serve", …], log=Path("zk1.log"))
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import trio

HUB: Final = IPv4Address("10.77.0.1")
DOMAINS: Final = ("default.svc.cluster.local", "svc.cluster.local", "cluster.local")
_INSIDE: Final = "COORD_TEST_NETWORK"


def can_have_namespaces() -> bool:
    program = shutil.which("unshare") if os.geteuid() == 0 and shutil.which("ip") else None
    return program is not None and not subprocess.run([program, "-nmu", "true"], check=False).returncode


def main(play: Callable[[], Awaitable[int]]) -> int:
    """Restart this program in new namespaces, and run `play` there. Return the exit status."""
    if os.environ.get(_INSIDE):
        return trio.run(play)
    if not can_have_namespaces():
        print("SKIPPED: this needs root, unshare and ip, for networks of its own")
        return 0
    again = ["unshare", "--net", "--mount", "--uts", *sys.orig_argv]
    return subprocess.run(again, env={**os.environ, _INSIDE: "1"}, check=False).returncode


def run(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True)


class Host:
    """One simulated machine. Its processes see only its own network interface and host name."""

    def __init__(self, name: str, number: int, address: IPv4Address) -> None:
        self.name = name
        self._link = f"host{number}"
        holds = f"hostname {name}; echo; exec sleep infinity"
        command = ["unshare", "--net", "--uts", "sh", "-c", holds]
        self._namespaces = subprocess.Popen(command, stdout=subprocess.PIPE)
        assert self._namespaces.stdout is not None
        self._namespaces.stdout.readline()
        peer = ("peer", "name", "eth0", "netns", self._namespaces.pid)
        run("ip", "link", "add", self._link, "type", "veth", *peer)
        run("ip", "link", "set", self._link, "master", "hub", "up")
        run(*self._inside, "ip", "link", "set", "lo", "up")
        self.address = address
        self._set_address()

    @property
    def _inside(self) -> list[str]:
        return ["nsenter", "--target", str(self._namespaces.pid), "--net", "--uts"]

    def _set_address(self) -> None:
        run(*self._inside, "ip", "address", "flush", "dev", "eth0")
        run(*self._inside, "ip", "address", "add", f"{self.address}/16", "dev", "eth0")
        run(*self._inside, "ip", "link", "set", "eth0", "up")

    def move_to(self, address: IPv4Address) -> None:
        """Give the host another address. No process may be running on it."""
        self.address = address
        self._set_address()

    def spawn(
        self, command: Sequence[object], log: Path, environment: Mapping[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        """Start a program on the host, and append its output to `log`."""
        with log.open("ab") as output:
            return subprocess.Popen(
                [*self._inside, *map(str, command)],
                env={**os.environ, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def end(self) -> None:
        self._namespaces.kill()
        self._namespaces.wait()


class NamespaceNetwork:
    def __init__(self) -> None:
        self.names: dict[str, list[IPv4Address]] = {}
        """The records of the DNS server."""
        self._hosts: list[Host] = []
        self._next_address = HUB

    def new_address(self) -> IPv4Address:
        self._next_address += 1
        return self._next_address

    def add_host(self, name: str) -> Host:
        host = Host(name, len(self._hosts), self.new_address())
        self._hosts.append(host)
        return host

    def end(self) -> None:
        for host in self._hosts:
            host.end()

    async def serve_names(self, sock: trio.socket.SocketType) -> None:
        while True:
            data, sender = await sock.recvfrom(4096)
            await sock.sendto(self._answer(dns.message.from_wire(data)).to_wire(), sender)

    def _answer(self, asked: dns.message.Message) -> dns.message.Message:
        answer = dns.message.make_response(asked)
        answer.flags |= dns.flags.RA
        question = asked.question[0]
        addresses = self.names.get(str(question.name).rstrip(".").lower())
        if not addresses:
            answer.set_rcode(dns.rcode.NXDOMAIN)
        elif question.rdtype == dns.rdatatype.A:
            answer.answer.append(dns.rrset.from_text(question.name, 1, "IN", "A", *map(str, addresses)))
        return answer


def _mount() -> None:
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "tmpfs", "none", "/run")  # For the pods' service account files.
    resolver = Path("/run/resolv.conf")
    resolver.write_text(f"nameserver {HUB}\nsearch {' '.join(DOMAINS)}\noptions ndots:5 timeout:1\n")
    run("mount", "--bind", resolver, Path("/etc/resolv.conf").resolve())


@asynccontextmanager
async def open_network() -> AsyncIterator[NamespaceNetwork]:
    """Create the network. This works only inside the function that `main` runs."""
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "hub", "type", "bridge")
    run("ip", "address", "add", f"{HUB}/16", "dev", "hub")
    run("ip", "link", "set", "hub", "up")
    _mount()
    network = NamespaceNetwork()
    with trio.socket.socket(trio.socket.AF_INET, trio.socket.SOCK_DGRAM) as sock:
        await sock.bind((str(HUB), 53))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(network.serve_names, sock)
            try:
                yield network
            finally:
                network.end()
                nursery.cancel_scope.cancel()
