"""Chooses the server to connect to: parses the connect string, resolves names, and pauses between rounds.

Each address of a host is tried separately. The order is random, so that clients spread over the servers.

- Each round tries every host. Names are resolved again for each round, all at the same time, so that a name
  that resolves slowly does not delay the others.
- Each name has at most one lookup under way, so that threads do not pile up if the resolver hangs.

Synopsis::

    hosts, chroot = parse_connect_string("a:2181,b:2181/app")
    addresses = Addresses(hosts, Random())
    async with trio.open_nursery() as nursery:
        while (address := await addresses.next(nursery)) is not None:
            ...  # to be tried
            addresses.succeeded()
        # None: the round is over, and nothing worked; the next one begins after a pause (with jitter)
"""

from __future__ import annotations

import logging
import os
import re
import socket
from collections.abc import Iterable
from contextlib import suppress
from math import inf
from random import Random
from typing import Final, NamedTuple

import trio

from coord.client import local_server, srv_records
from coord.errors import BadArguments, LocalServerFailed, how_to_install
from coord.local_folder import CannotServe

logger = logging.getLogger("coord.client")

DEFAULT_PORT: Final = 2181
PAUSE_SECONDS_FIRST: Final = 0.05
PAUSE_SECONDS_MAX: Final = 2.0
PROMPT_SECONDS: Final = 0.1
"""A name that takes longer to resolve loses its place in the order."""
NAMES_SECONDS: Final = 5.0
"""A round ends after this time if no name is resolved."""


IN_SRV_RECORDS: Final = 0
IN_FOLDER: Final = -1

_HOST = re.compile(r"(?:\[(?P<v6>[0-9A-Fa-f:.%\w]+)\]|(?P<name>[^\s:\[\]]+))(?::(?P<port>\d{1,5}))?")

_WITH_PORT = re.compile(r":\d+$")


class Host(NamedTuple):
    name: str
    port: int
    """or `IN_SRV_RECORDS`: the name has records with hosts and ports; or `IN_FOLDER`: the name is that of a
    data folder, whose server is on this machine"""

    def __str__(self) -> str:
        """As it is written in a connect string."""
        if self.port == IN_FOLDER:
            return f"{local_server.PREFIX}{self.name}"
        if self.port == IN_SRV_RECORDS:
            return self.name
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"


class Address(NamedTuple):
    """A host as written in the connect string, and one of its addresses."""

    host: Host
    ip: str
    """"" if the name is not resolved"""

    def __str__(self) -> str:
        known = self.ip in ("", self.host.name) or self.host.port in (IN_SRV_RECORDS, IN_FOLDER)
        return str(self.host) if known else f"{self.host} ({self.ip})"


def connect_string(hosts: str | bytes | Iterable[str]) -> str:
    """The connect string for what settings have: text, bytes, or a list of ``host:port``. Raises
    `BadArguments`."""
    if isinstance(hosts, str):
        return hosts
    if isinstance(hosts, bytes):
        with suppress(UnicodeDecodeError):
            return hosts.decode()
    elif isinstance(hosts, Iterable):
        several = list(hosts)
        if all(isinstance(one, str) for one in several):
            return ",".join(several)
    raise BadArguments(
        f"hosts must be a string such as 'host:2181,host:2181' or a list of strings, got {hosts!r}"
    )


def parse_connect_string(text: str) -> tuple[list[Host], str]:
    """``"a:2181,b,[::1]:2182/chroot"`` -> the hosts and the chroot ("" for none); the port defaults to 2181.
    ``"local:/folder#/chroot"`` is the server of a data folder.

    Raises `BadArguments`, which names the wrong part.
    """
    if text.lstrip().startswith(srv_records.PREFIX):
        return _parse_srv(text)
    if local := local_server.folder_in(text):
        return [Host(local[0], IN_FOLDER)], local[1]
    names, slash, chroot = text.strip().partition("/")
    _refuse_other_chroots(text, names, chroot)
    hosts = [_parse_host(part.strip(), text) for part in names.split(",") if part.strip()]
    if not hosts:
        raise BadArguments(f"the connection string {text!r} has no host")
    return hosts, (slash + chroot).rstrip("/")


async def servers_in(text: str) -> list[Host]:
    """Return the hosts in a connect string, or in the SRV records that it names. Raises `BadArguments` or
    `OSError`."""
    hosts, _ = parse_connect_string(text)
    if hosts[0].port != IN_SRV_RECORDS:
        return hosts
    return sorted(Host(*server) for server in await srv_records.servers_of(hosts[0].name))


async def ensure_servers(text: str) -> None:
    """Start the server that ``local:`` stands for, if there is none. Raises `LocalServerFailed`."""
    local = local_server.folder_in(text)
    if local is None:
        return
    try:
        stream = await local_server.open_stream(local[0])
    except CannotServe as error:
        raise LocalServerFailed(str(error)) from None
    except OSError:
        return  # the client tries again, and says why
    await trio.aclose_forcefully(stream)


def _parse_srv(text: str) -> tuple[list[Host], str]:
    """``dns-srv://_zookeeper._tcp.example.com/chroot``, as in ZooKeeper 3.10."""
    name, slash, chroot = text.strip().removeprefix(srv_records.PREFIX).partition("/")
    if not srv_records.is_possible():
        raise BadArguments(f"{text!r} needs dnspython: {how_to_install('dns')}")
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)+\.?", name):
        example = f"{srv_records.PREFIX}_zookeeper._tcp.example.com"
        raise BadArguments(f"the connection string must name an SRV record, as in {example}, got {text!r}")
    return [Host(name, IN_SRV_RECORDS)], (slash + chroot).rstrip("/")


def _refuse_other_chroots(text: str, names: str, chroot: str) -> None:
    """Refuse ``a:1/app,b:1/app``. ZooKeeper's clients take all from the first slash on for the chroot, so two
    programs that read it differently could hold the same lock.

    The name of a znode may have a comma. What follows one in the chroot is a host only if it has a port, or
    the same chroot again.
    """
    first, *others = (part.strip().rstrip("/") for part in chroot.split(","))
    for name, _, path in (other.partition("/") for other in others):
        if _WITH_PORT.search(name) or (name and path == first):
            raise BadArguments(
                f"the connection string {text!r} has a chroot before its last host; write it once, "
                "at the end: "
                f"{names.strip()},{name}/{first}"
            )


def _parse_host(part: str, text: str) -> Host:
    match = _HOST.fullmatch(part)
    port = int(match["port"] or DEFAULT_PORT) if match else 0
    if match is None or not 0 < port < 65536:
        why = "must be host:port or [IPv6 address]:port"
        if part.startswith(local_server.PREFIX):
            why += "; for an embedded server, use local:/directory with an absolute path"
        raise BadArguments(f"{part!r} in the connection string {text!r} {why}")
    name = match["v6"] or match["name"]
    if "" in name.removesuffix(".").split("."):
        raise BadArguments(
            f"{part!r} in the connection string {text!r} is not a valid host name: it has an empty label"
        )
    return Host(name, port)


class _Lookup:
    """The lookup of a host's addresses."""

    __slots__ = ("addresses", "answered", "late_at", "why")

    def __init__(self, late_at: float) -> None:
        self.late_at = late_at
        """when the host loses its place in the order"""
        self.answered = False
        self.addresses: list[Address] = []
        self.why = "the host name is not resolved yet"
        """the reason why there are no addresses"""


class Addresses:
    """The addresses of all hosts, in rounds. Each client has its own order of hosts, so that clients spread
    over the servers."""

    def __init__(self, hosts: list[Host], random: Random) -> None:
        distinct = list(dict.fromkeys(hosts))
        self.hosts = random.sample(distinct, len(distinct))
        """in the order in which they are tried: the one tried last is at the end"""
        self.resumes_at = -inf
        """when the next round starts; inf during a round"""
        self._random = random
        self._lookups: dict[Host, _Lookup] = {}
        self._nameless: set[Host] = set()  # hosts for which a warning was logged
        self._answer = trio.Event()  # set when any lookup has ended
        self._due: list[Host] = []  # still to be tried in this round
        self._had_enough_at = inf  # when this round ends if no name is resolved
        self._waiting: list[Address] = []  # further addresses of the current host
        self._rounds = 0  # rounds without a connection
        self._again = False  # true after a successful attempt

    async def next(self, nursery: trio.Nursery) -> Address | None:
        """Return the next address to try, or None at the end of a round without success. The call after that
        pauses first.

        Names are resolved in `nursery`, in the background.
        """
        if self._again:
            # When a server stops, all its clients reconnect at this moment.
            self._again = False
            await trio.sleep(self._random.uniform(0, PAUSE_SECONDS_FIRST))
        while not self._waiting:
            now = trio.current_time()
            if now >= self.resumes_at:
                self._begin_round(nursery, now)
            host = next((host for host in self._due if self._may_come(host, now)), None)
            if host is not None:
                await self._have_turn(host)
            elif self.resumes_at < inf:
                await self._answered(self.resumes_at)
            elif now < self._had_enough_at:
                await self._answered(self._had_enough_at)
            else:
                self.resumes_at = now + self._pause()
                return None
        return self._waiting.pop()

    def replace(self, hosts: list[Host]) -> None:
        """Use these hosts from now on, and try them at once."""
        distinct = list(dict.fromkeys(hosts))
        self.hosts = self._random.sample(distinct, len(distinct))
        self._lookups = {host: lookup for host, lookup in self._lookups.items() if host in distinct}
        self._due.clear()
        self._waiting.clear()
        self.resumes_at = -inf
        self._answer.set()

    def include(self, host: Host) -> bool:
        """Whether `host` is one of the hosts. (With SRV records that is unknown, so it may be.)"""
        return host in self.hosts or self.hosts[0].port == IN_SRV_RECORDS

    def succeeded(self) -> None:
        """The last address worked. If this connection breaks, the other hosts are tried next, almost without
        a pause."""
        self.resumes_at = -inf
        self._rounds = 0
        self._due.clear()
        self._waiting.clear()
        self._again = True

    def prefer(self, address: Address) -> None:
        """Try this address next."""
        self._waiting.append(address)

    def unresolved(self) -> list[tuple[Address, str]]:
        """Return the hosts without an address, each with the reason."""
        lookups = self._lookups.items()
        return [(Address(host, ""), lookup.why) for host, lookup in lookups if not lookup.addresses]

    def jitter(self) -> float:
        """Return a factor for pauses, from 0.5 to 1, so that clients do not retry in step."""
        return self._random.uniform(0.5, 1.0)

    async def resolve(self, host: Host) -> list[Address]:
        """Return the host's addresses, in random order. Raises `OSError` or `UnicodeError`."""
        if host.port == IN_FOLDER:
            return [Address(host, host.name)]
        if host.port == IN_SRV_RECORDS:
            return await self._resolve_all(await srv_records.servers_of(host.name))
        found = await trio.socket.getaddrinfo(host.name, host.port, type=socket.SOCK_STREAM)
        ips = list(dict.fromkeys(str(entry[4][0]) for entry in found))
        self._random.shuffle(ips)
        return [Address(host, ip) for ip in ips]

    async def _resolve_all(self, servers: list[tuple[str, int]]) -> list[Address]:
        """Return the addresses of all servers, in random order, without those whose names are not resolved.
        Raises like `resolve` if no name is."""
        found: list[Address] = []
        failures: list[OSError | UnicodeError] = []

        async def add(server: Host) -> None:
            try:
                found.extend(await self.resolve(server))
            except (OSError, UnicodeError) as error:
                failures.append(error)

        async with trio.open_nursery() as nursery:
            for server in servers:
                nursery.start_soon(add, Host(*server))
        if not found:
            raise failures[0]
        self._random.shuffle(found)
        return found

    # -- rounds ---------------------------------------------------------------------------------------

    def _begin_round(self, nursery: trio.Nursery, now: float) -> None:
        self.resumes_at = inf
        self._had_enough_at = now + NAMES_SECONDS
        self._due = self.hosts.copy()
        for host in self.hosts:
            if host not in self._lookups or self._lookups[host].answered:
                self._lookups[host] = _Lookup(now + PROMPT_SECONDS)
                nursery.start_soon(self._look_up, host, self._lookups[host])

    def _may_come(self, host: Host, now: float) -> bool:
        lookup = self._lookups[host]
        return lookup.answered or now < lookup.late_at

    async def _have_turn(self, host: Host) -> None:
        """Try the host if its name is resolved; otherwise wait until it is, or until it loses its place."""
        lookup = self._lookups[host]
        if not lookup.answered:
            await self._answered(lookup.late_at)
            return
        self._due.remove(host)
        self.hosts.remove(host)
        self.hosts.append(host)
        self._had_enough_at = -inf
        self._waiting = lookup.addresses.copy()

    def _pause(self) -> float:
        """Return the seconds to wait: more after each round, with a random part."""
        longest = min(PAUSE_SECONDS_MAX, PAUSE_SECONDS_FIRST * float(1 << self._rounds))
        self._rounds = min(self._rounds + 1, 16)
        return longest * self.jitter()

    # -- names ----------------------------------------------------------------------------------------

    async def _answered(self, deadline: float) -> None:
        """Wait until a lookup has ended."""
        self._answer = trio.Event()
        with trio.move_on_at(deadline):
            await self._answer.wait()

    async def _look_up(self, host: Host, lookup: _Lookup) -> None:
        try:
            lookup.addresses = await self.resolve(host)
            self._nameless.discard(host)
        except (OSError, UnicodeError) as error:
            lookup.why = f"cannot resolve the host name: {error}"
            if host not in self._nameless:
                self._nameless.add(host)
                logger.warning("host not resolved: %s (%s)", host.name, error)
        finally:
            lookup.answered = True
            self._answer.set()


async def open_stream(address: Address) -> trio.SocketStream:
    """Open a plain connection. Raises `OSError`."""
    if address.host.port == IN_FOLDER:
        return await local_server.open_stream(address.host.name)
    try:
        return await trio.open_tcp_stream(address.ip, address.host.port)
    except OSError as error:
        raise _reason(error) from None


def _reason(error: OSError) -> OSError:
    """Return the actual error. trio raises a group with one error for each address it tried, which here is
    one."""
    group = error.__cause__
    first = group.exceptions[0] if isinstance(group, ExceptionGroup) else error
    return (
        OSError(first.errno, os.strerror(first.errno))
        if isinstance(first, OSError) and first.errno and not isinstance(first, socket.gaierror)
        else error
    )
