"""Parses connection strings, resolves host names, and chooses the next server that the client tries.

A connection string lists hosts (``a:2181,b:2181/chroot``), names a DNS SRV record (``dns-srv://name/chroot``),
or names the data directory of a server on this machine (``local:/directory#/chroot``).

`HostProvider` works in *rounds*. A round tries every address of every host once, in an order that is random
per client, so that clients spread over the servers. A failed round is followed by exponential backoff.

- Preferred hosts come first in each round, and share a short time limit. One that has exceeded it, or that
  may be read-only, is tried again at the end of the round.
- A series of short connections is followed by backoff, too. This slows down every loop that retries after a
  lost connection or an expired session.
- All names are resolved again for each round, concurrently, so that a slow lookup does not delay the others.
- Each name has at most one lookup in flight, so that threads do not pile up if the resolver hangs.
- If a lookup fails or is slow, a client that has a session tries the name's last known addresses. These are
  *unconfirmed*: they may belong to another ensemble by now, so they serve only to resume the session.
"""

from __future__ import annotations

import logging
import os
import re
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from importlib.util import find_spec
from math import inf
from random import Random
from typing import Final, NamedTuple

import trio

from coord.client.local import local_server
from coord.errors import BadArguments, LocalServerFailed, how_to_install
from coord.internal.local_directory import CannotServe
from coord.internal.thread_group import ThreadGroup

logger = logging.getLogger("coord.client")

DEFAULT_PORT: Final = 2181
PAUSE_SECONDS_FIRST: Final = 0.05  # the backoff after the first failed round
PAUSE_SECONDS_MAX: Final = 2.0
SHORT_CONNECTION_SECONDS: Final = 1.0
SHORT_CONNECTIONS_WITHOUT_BACKOFF: Final = 4
"""During a failover or a rolling restart, a few connections in a row may be short."""
SHORT_CONNECTIONS_BEFORE_WARNING: Final = 10
RECONNECT_PAUSE_MAX: Final = 1 / 10
"""The longest backoff after a connection, as a fraction of the session timeout, which it must not use up."""
SLOW_LOOKUP_SECONDS: Final = 0.1
"""If a host's name takes longer to resolve, the hosts after it are tried first."""
LOOKUP_TIMEOUT_SECONDS: Final = 5.0
"""If no lookup has finished, a round ends after this time."""
PREFERRED_SECONDS: Final = 1.0
"""How long the preferred hosts together may delay the others."""
PREFERRED_SHARE_MAX: Final = 1 / 6
"""A further limit, as a fraction of the session timeout. It is half the time that is left for a failover."""


SRV_PORT: Final = 0
LOCAL_PORT: Final = -1
SRV_PREFIX: Final = "dns-srv://"

_HOST = re.compile(r"(?:\[(?P<v6>[0-9A-Fa-f:.%\w]+)\]|(?P<name>[^\s:\[\]]+))(?::(?P<port>\d{1,5}))?")

_WITH_PORT = re.compile(r":\d+$")

_lookup_threads: Final = ThreadGroup("lookups")


class Host(NamedTuple):
    name: str
    port: int
    """A TCP port, `SRV_PORT` if `name` is an SRV record, or `LOCAL_PORT` if `name` is a data directory."""

    def __str__(self) -> str:
        if self.port == LOCAL_PORT:
            return f"{local_server.PREFIX}{self.name}"
        if self.port == SRV_PORT:
            return self.name
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"


class Address(NamedTuple):
    """A host as written in the connection string, and one of its addresses."""

    host: Host
    ip: str  # empty if the name is not resolved
    is_confirmed: bool = True  # false if the address is known only from an earlier lookup

    def __str__(self) -> str:
        if not self.is_confirmed:
            return f"{self.host} (last known address {self.ip})"
        is_plain = self.ip in ("", self.host.name) or self.host.port in (SRV_PORT, LOCAL_PORT)
        return str(self.host) if is_plain else f"{self.host} ({self.ip})"


OpenStream = Callable[[Address], Awaitable[trio.abc.Stream]]
Hosts = str | bytes | os.PathLike[str] | Iterable[str]


def connect_string(hosts: Hosts) -> str:
    """Convert `hosts` to a connection string in which a directory is absolute. Raises `BadArguments`."""
    if isinstance(hosts, str | os.PathLike):
        return local_server.resolve(hosts)
    if isinstance(hosts, bytes):
        with suppress(UnicodeDecodeError):
            return local_server.resolve(hosts.decode())
    elif isinstance(hosts, Iterable):
        items = list(hosts)
        if all(isinstance(item, str) for item in items):
            return local_server.resolve(",".join(items))
    raise BadArguments(
        f"hosts must be a string such as 'host:2181,host:2181', a list of strings or a Path, got {hosts!r}"
    )


def parse_connect_string(text: str) -> tuple[list[Host], str]:
    """Return the hosts and the chroot ("" for none). Raises `BadArguments`, which names the invalid part."""
    if text.lstrip().startswith(SRV_PREFIX):
        return _parse_srv(text)
    if local := local_server.parse_local(text):
        return [Host(local[0], LOCAL_PORT)], local[1]
    names, slash, chroot = text.strip().partition("/")
    _reject_repeated_chroot(text, names, chroot)
    hosts = [_parse_host(part.strip(), text) for part in names.split(",") if part.strip()]
    if not hosts:
        raise BadArguments(f"the connection string {text!r} has no host")
    return hosts, (slash + chroot).rstrip("/")


def parse_preferred(prefer: Hosts | None, text: str) -> list[Host]:
    """Return the hosts that `prefer` names in the connection string `text`. Raises `BadArguments`."""
    if prefer is None:
        return []
    try:
        names = connect_string(prefer)
        preferred, preferred_chroot = parse_connect_string(names) if names.strip() else ([], "")
    except BadArguments as error:
        raise BadArguments(f"prefer must have the format of a connection string: {error}") from None
    hosts, chroot = parse_connect_string(text)
    for host in preferred:
        if host not in hosts or host.port in (SRV_PORT, LOCAL_PORT):
            raise BadArguments(
                f"prefer must name servers that the connection string {text!r} lists as host:port, "
                f"got {str(host)!r}: use the same name and port in both"
            )
    if preferred_chroot not in ("", chroot):
        raise BadArguments(
            f"prefer must have the chroot of {text!r} or none, got {preferred_chroot!r}: remove the chroot"
        )
    return list(dict.fromkeys(preferred))


async def servers_in(text: str) -> list[Host]:
    """Return the hosts of a connection string or of its SRV records. Raises `BadArguments` or `OSError`."""
    hosts, _ = parse_connect_string(text)
    if hosts[0].port != SRV_PORT:
        return hosts
    return sorted(Host(*server) for server in await _look_up_srv(hosts[0].name))


async def ensure_local_server(text: str) -> None:
    """Start the server of a ``local:`` connection string if necessary. Raises `LocalServerFailed`."""
    local = local_server.parse_local(text)
    if local is None:
        return
    try:
        stream = await local_server.open_stream(local[0])
    except CannotServe as error:
        raise LocalServerFailed(str(error)) from None
    except OSError:
        return  # the connector retries, and logs the reason
    await trio.aclose_forcefully(stream)


def _parse_srv(text: str) -> tuple[list[Host], str]:
    """Parse ``dns-srv://_zookeeper._tcp.example.com/chroot``, as ZooKeeper 3.10 does."""
    name, slash, chroot = text.strip().removeprefix(SRV_PREFIX).partition("/")
    if find_spec("dns") is None:
        raise BadArguments(f"{text!r} needs dnspython: {how_to_install('dns')}")
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)+\.?", name):
        example = f"{SRV_PREFIX}_zookeeper._tcp.example.com"
        raise BadArguments(f"the connection string must name an SRV record, as in {example}, got {text!r}")
    return [Host(name, SRV_PORT)], (slash + chroot).rstrip("/")


def _reject_repeated_chroot(text: str, names: str, chroot: str) -> None:
    """Reject ``a:1/app,b:1/app``. ZooKeeper's clients treat everything from the first slash as the chroot. If
    coord read the string differently, two programs could hold the same lock.

    A znode name may contain a comma. The text after a comma therefore counts as a host only if it has a port
    or repeats the chroot.
    """
    first, *others = (part.strip().rstrip("/") for part in chroot.split(","))
    for name, _, path in (other.partition("/") for other in others):
        if _WITH_PORT.search(name) or (name and path == first):
            raise BadArguments(
                f"the connection string {text!r} has a chroot before its last host; write it once, "
                f"at the end: {names.strip()},{name}/{first}"
            )


def _parse_host(part: str, text: str) -> Host:
    match = _HOST.fullmatch(part)
    port = int(match["port"] or DEFAULT_PORT) if match else 0
    if match is None or not 0 < port < 65536:
        why = "must be host:port or [IPv6 address]:port"
        if part.startswith(local_server.PREFIX):
            why += "; for a local server, use local:/directory or local:./directory"
        raise BadArguments(f"{part!r} in the connection string {text!r} {why}")
    name = match["v6"] or match["name"]
    if "" in name.removesuffix(".").split("."):
        raise BadArguments(
            f"{part!r} in the connection string {text!r} is not a valid host name: it has an empty label"
        )
    return Host(name, port)


class _Lookup:
    __slots__ = ("addresses", "failure", "finished", "slow_at")

    def __init__(self, slow_at: float) -> None:
        self.slow_at = slow_at  # after this time, other hosts are tried first
        self.finished = False
        self.addresses: list[Address] = []
        self.failure = "the host name is not resolved yet"  # the reason while `addresses` is empty


class HostProvider:
    """Yields the addresses to try, in rounds, like `StaticHostProvider` in ZooKeeper's Java client."""

    def __init__(self, hosts: list[Host], random: Random, preferred: Iterable[Host] = ()) -> None:
        distinct = list(dict.fromkeys(hosts))
        self.hosts = random.sample(distinct, len(distinct))
        """In the order of trying; a tried host moves to the end."""
        self.preferred = list(preferred)
        self.accepts_read_only = False
        self._limited: list[Host] = []  # the preferred hosts that share the time until `_limited_until`
        self._limited_until = -inf
        self._to_retry: list[Host] = []  # those that get another attempt at the end of the round
        self.resumes_at = -inf  # when the next round starts; inf during a round
        self._random = random
        self._lookups: dict[Host, _Lookup] = {}
        self._known: dict[Host, list[Address]] = {}  # the result of each name's last successful lookup
        self._srv_targets: dict[Host, list[Host]] = {}  # the same for SRV records
        self._untried_fallbacks: list[Host] = []  # their known addresses are tried if their lookups are slow
        self._attempt: tuple[Address, trio.CancelScope] | None = None  # the latest connection attempt
        self._warned_hosts: set[Host] = set()  # hosts for which a warning was logged
        self._lookup_finished = trio.Event()  # set when any lookup has ended
        self._untried: list[Host] = []  # still to be tried in this round
        self._round_deadline = inf  # when this round ends if no name is resolved
        self._next_addresses: list[Address] = []  # further addresses of the current host
        self._failed_rounds = 0  # rounds without a connection
        self._connected_at: float | None = None  # set from a handshake until the next call of `next`
        self._short_connections = 0  # consecutive ones
        self._session_timeout = inf

    async def next(self, nursery: trio.Nursery, *, has_session: bool = False) -> Address | None:
        """Return the next address to try, or None at the end of a failed round. The call after that waits for
        the backoff first. Names are resolved in the background, in `nursery`. Only a client that
        `has_session` gets unconfirmed addresses."""
        if self._attempt is not None:
            self._plan_retry(*self._attempt)
        if self._connected_at is not None:
            duration = trio.current_time() - self._connected_at
            self._connected_at = None
            await trio.sleep(self._pause_after_connection(duration))
        while (address := self._pop_address(has_session)) is None:
            now = trio.current_time()
            if now >= self.resumes_at:
                self._begin_round(nursery, now)
            host = next((host for host in self._untried if self._is_candidate(host, now)), None)
            if host is not None:
                await self._select_host(host)
            elif self.resumes_at < inf:  # in the backoff between two rounds
                await self._wait_for_lookup(self.resumes_at)
            elif self._untried_fallbacks:
                self._fall_back(self._untried_fallbacks.pop(0))
            elif self._to_retry:
                self._untried += [host for host in self._to_retry if host not in self._untried]
                self._end_limit()
            elif now < self._round_deadline:
                await self._wait_for_slow_lookups(now, has_session)
            else:
                self.resumes_at = now + self._backoff()
                return None
        return address

    def begin_attempt(self, address: Address, timeout: trio.CancelScope) -> None:
        """Record a connection attempt. Its `timeout` expires early if a lookup finds that the host has moved,
        because an abandoned address often does not answer at all."""
        self._attempt = address, timeout
        now = trio.current_time()
        if self.has_priority(address) and now < self._limited_until:
            waiting = [*self._untried, *(other.host for other in self._next_addresses)]
            shares = 1 + sum(host in self._limited for host in waiting)
            timeout.deadline = min(timeout.deadline, now + (self._limited_until - now) / shares)

    def replace(self, hosts: list[Host]) -> None:
        """Use these hosts from now on, and try them at once."""
        distinct = list(dict.fromkeys(hosts))
        self.hosts = self._random.sample(distinct, len(distinct))
        self.preferred = [host for host in self.preferred if host in distinct]
        self._end_limit()
        self._lookups = {host: lookup for host, lookup in self._lookups.items() if host in distinct}
        self._srv_targets = {host: targets for host, targets in self._srv_targets.items() if host in distinct}
        self._forget_removed_hosts()
        self._untried.clear()
        self._next_addresses.clear()
        self.resumes_at = -inf
        self._lookup_finished.set()

    def may_include(self, host: Host) -> bool:
        """Whether `host` is in the list. Always True for an SRV record, whose hosts are not stored."""
        return host in self.hosts or self.hosts[0].port == SRV_PORT

    def succeeded(self, session_timeout: float = inf) -> None:
        """Record that the last address worked. If its connection breaks, the other hosts are tried next."""
        self.resumes_at = -inf
        self._failed_rounds = 0
        self._end_limit()
        self._untried.clear()
        self._next_addresses.clear()
        self._connected_at = trio.current_time()
        self._session_timeout = session_timeout

    def try_next(self, address: Address) -> None:
        """Try this address next."""
        self._next_addresses.append(address)

    def move(self, target: Address, *, fallback: Address) -> None:
        """Try `target` next, without a pause and with the time limit of a preferred host, then `fallback`."""
        self._connected_at = None
        self._short_connections = 0
        self._next_addresses = [address for address in (fallback, target) if address.host in self.hosts]
        self._limited = [target.host]
        self._limited_until = trio.current_time() + self.preferred_seconds

    def has_priority(self, address: Address) -> bool:
        """Whether `address` is being tried ahead of the others. Its server must then have a quorum."""
        return address.host in self._limited

    @property
    def preferred_seconds(self) -> float:
        """How long the client waits for preferred hosts before it tries another one."""
        return min(PREFERRED_SECONDS, self._session_timeout * PREFERRED_SHARE_MAX)

    def unresolved(self) -> list[tuple[Address, str]]:
        """Return the hosts without an address, each with the reason."""
        lookups = self._lookups.items()
        return [(Address(host, ""), lookup.failure) for host, lookup in lookups if not lookup.addresses]

    def jitter(self) -> float:
        """Return a factor for pauses, from 0.5 to 1, so that clients do not retry in step."""
        return self._random.uniform(0.5, 1.0)

    async def resolve(self, host: Host) -> list[Address]:
        """Return the host's addresses, in random order. Raises `OSError` or `UnicodeError`."""
        if host.port == LOCAL_PORT:
            return [Address(host, host.name)]
        if host.port == SRV_PORT:
            self._srv_targets[host] = [Host(*server) for server in await _look_up_srv(host.name)]
            self._forget_removed_hosts()
            return await self._resolve_all(self._srv_targets[host])
        try:
            ips = await _look_up_ips(host)
        except RuntimeError as error:  # trio could not start the thread for the lookup
            raise OSError(str(error)) from error
        self._random.shuffle(ips)
        addresses = [Address(host, ip) for ip in ips]
        self._known[host] = addresses
        if self._attempt is not None and self._is_outdated(self._attempt[0]):
            self._attempt[1].deadline = -inf
        return addresses

    async def _resolve_all(self, servers: list[Host]) -> list[Address]:
        """Return all addresses that resolve, in random order. Raises like `resolve` if there are none."""
        addresses: list[Address] = []
        failures: list[OSError | UnicodeError] = []

        async def add(server: Host) -> None:
            try:
                addresses.extend(await self.resolve(server))
            except (OSError, UnicodeError) as error:
                failures.append(error)

        async with trio.open_nursery() as nursery:
            for server in servers:
                nursery.start_soon(add, server)
        if not addresses:
            raise failures[0]
        self._random.shuffle(addresses)
        return addresses

    # -- rounds ---------------------------------------------------------------------------------------

    def _begin_round(self, nursery: trio.Nursery, now: float) -> None:
        self.resumes_at = inf
        self._round_deadline = now + LOOKUP_TIMEOUT_SECONDS
        # A slow lookup may have succeeded just after the last round. Its result must still be tried.
        unused = {host for host in self._untried if self._lookups[host].addresses}
        self._begin_limit(now)
        self._untried = self._limited + [host for host in self.hosts if host not in self._limited]
        self._untried_fallbacks = self._untried.copy()
        for host in self.hosts:
            if host not in self._lookups or (self._lookups[host].finished and host not in unused):
                seconds = self.preferred_seconds / 2 if host in self._limited else SLOW_LOOKUP_SECONDS
                self._lookups[host] = _Lookup(now + seconds)
                nursery.start_soon(self._look_up, host, self._lookups[host])

    def _begin_limit(self, now: float) -> None:
        """Choose the hosts that come first in this round. A server that has just ended a short connection
        does not, because it might do that again and again."""
        self._end_limit()
        is_flapping = self._short_connections and not self._failed_rounds
        flapping = self._attempt[0].host if is_flapping and self._attempt else None
        self._limited = [host for host in self.preferred if host != flapping]
        self._random.shuffle(self._limited)
        self._limited_until = now + self.preferred_seconds

    def _end_limit(self) -> None:
        self._limited = []
        self._to_retry = []

    def _plan_retry(self, address: Address, timeout: trio.CancelScope) -> None:
        may_succeed_later = timeout.cancelled_caught or self.accepts_read_only
        if may_succeed_later and self.has_priority(address) and address.host not in self._to_retry:
            self._to_retry.append(address.host)

    def _is_candidate(self, host: Host, now: float) -> bool:
        lookup = self._lookups[host]
        return lookup.finished or now < lookup.slow_at

    async def _select_host(self, host: Host) -> None:
        """Queue the host's addresses, or else wait until its lookup finishes or counts as slow."""
        lookup = self._lookups[host]
        if not lookup.finished:
            await self._wait_for_lookup(lookup.slow_at)
            return
        self._untried.remove(host)
        self._move_to_end(host)
        self._round_deadline = -inf  # one lookup has finished, so do not wait for slow ones
        resolved = {address.host for address in lookup.addresses}
        unconfirmed = [address for address in self._last_known(host) if address.host not in resolved]
        self._next_addresses = unconfirmed + lookup.addresses

    def _move_to_end(self, host: Host) -> None:
        self.hosts.remove(host)
        self.hosts.append(host)

    def _pop_address(self, has_session: bool) -> Address | None:
        while self._next_addresses:
            address = self._next_addresses.pop()
            if address.is_confirmed or (has_session and not self._is_outdated(address)):
                return address
        return None

    def _backoff(self) -> float:
        """Return the seconds until the next round, which grow exponentially and have jitter."""
        longest = _longest_pause(self._failed_rounds)
        self._failed_rounds += 1
        return longest * self.jitter()

    def _pause_after_connection(self, duration: float) -> float:
        """Return the seconds to wait after a connection that has lasted for `duration` seconds."""
        self._short_connections = self._short_connections + 1 if duration < SHORT_CONNECTION_SECONDS else 0
        if self._short_connections == SHORT_CONNECTIONS_BEFORE_WARNING:
            logger.warning(
                "connections keep ending within a second, so the client reconnects more slowly; the server's "
                "log may give the reason"
            )
        doublings = self._short_connections - SHORT_CONNECTIONS_WITHOUT_BACKOFF
        if doublings <= 0:
            # Add jitter, because all clients of a stopped server reconnect at the same moment.
            return self._random.uniform(0, PAUSE_SECONDS_FIRST)
        longest = min(_longest_pause(doublings), self._session_timeout * RECONNECT_PAUSE_MAX)
        return longest * self.jitter()

    # -- last known addresses -------------------------------------------------------------------------

    def _last_known(self, host: Host) -> list[Address]:
        """Return the addresses that earlier lookups have found, as unconfirmed addresses."""
        targets = self._srv_targets.get(host, [host])
        known = [address for target in targets for address in self._known.get(target, ())]
        return [address._replace(is_confirmed=False) for address in known]

    def _is_outdated(self, address: Address) -> bool:
        """Whether `address` is unconfirmed, and a later lookup has not returned it."""
        known = self._known.get(address.host, ())
        return not address.is_confirmed and Address(address.host, address.ip) not in known

    def _fall_back(self, host: Host) -> None:
        """Queue the last known addresses if the host's lookup is slow. The host keeps its turn in the round,
        so that the result of the lookup is tried, too."""
        if host in self._untried and (known := self._last_known(host)):
            self._random.shuffle(known)
            self._next_addresses = known
            self._move_to_end(host)

    async def _wait_for_slow_lookups(self, now: float, has_session: bool) -> None:
        """Wait until a lookup finishes, the round ends, or the last known addresses are due again."""
        if has_session and any(map(self._last_known, self._untried)):
            await self._wait_for_lookup(min(self._round_deadline, now + self._backoff()))
            self._untried_fallbacks = self._untried.copy()
        else:
            await self._wait_for_lookup(self._round_deadline)

    def _forget_removed_hosts(self) -> None:
        current = {target for host in self.hosts for target in self._srv_targets.get(host, [host])}
        self._known = {host: addresses for host, addresses in self._known.items() if host in current}

    # -- names ----------------------------------------------------------------------------------------

    async def _wait_for_lookup(self, deadline: float) -> None:
        self._lookup_finished = trio.Event()
        with trio.move_on_at(deadline):
            await self._lookup_finished.wait()

    async def _look_up(self, host: Host, lookup: _Lookup) -> None:
        try:
            lookup.addresses = await self.resolve(host)
            self._warned_hosts.discard(host)
        except (OSError, UnicodeError) as error:
            lookup.failure = f"cannot resolve the host name: {error}"
            if host not in self._warned_hosts:
                self._warned_hosts.add(host)
                logger.warning("host not resolved: %s (%s)", host.name, error)
        finally:
            lookup.finished = True
            self._lookup_finished.set()


def _longest_pause(doublings: int) -> float:
    return min(PAUSE_SECONDS_MAX, PAUSE_SECONDS_FIRST * float(1 << min(doublings, 16)))


async def open_stream(address: Address) -> trio.SocketStream:
    """Open a connection without TLS. Raises `OSError`."""
    if address.host.port == LOCAL_PORT:
        return await local_server.open_stream(address.host.name)
    try:
        return await trio.open_tcp_stream(address.ip, address.host.port)
    except OSError as error:
        raise _unwrap_connect_error(error) from None


def _unwrap_connect_error(error: OSError) -> OSError:
    """Return the first underlying error. trio raises a group, with one error for each address."""
    group = error.__cause__
    first = group.exceptions[0] if isinstance(group, ExceptionGroup) else error
    return (
        OSError(first.errno, os.strerror(first.errno))
        if isinstance(first, OSError) and first.errno and not isinstance(first, socket.gaierror)
        else error
    )


async def _look_up_ips(host: Host) -> list[str]:
    """Resolve a name as `trio.socket.getaddrinfo` does, but without the default thread limiter."""
    look_up = partial(trio.socket.getaddrinfo, host.name, host.port, type=socket.SOCK_STREAM)
    if _is_ip(host.name) or _has_custom_resolver():  # trio starts no thread for these
        entries = await look_up()
    elif host.name.isascii():
        name = host.name.encode()
        entries = await _lookup_threads.run(
            partial(socket.getaddrinfo, name, host.port, 0, socket.SOCK_STREAM)
        )
    else:  # Only trio encodes the name by IDNA 2008. A separate run has its own default limiter.
        entries = await _lookup_threads.run(partial(trio.run, look_up))
    return list(dict.fromkeys(str(entry[4][0]) for entry in entries))


def _is_ip(name: str) -> bool:
    try:
        socket.getaddrinfo(name.encode(), None, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        return False
    return True


def _has_custom_resolver() -> bool:
    resolver = trio.socket.set_custom_hostname_resolver(None)  # trio has no function that only reads it
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


async def _look_up_srv(name: str) -> list[tuple[str, int]]:
    """Return the hosts and ports in an SRV record, at least one. Raises `OSError`. The system's search
    domains apply, so ``_client._tcp.coord`` is enough in Kubernetes."""
    from dns.asyncresolver import resolve  # optional (the extra "dns"), and slow to import
    from dns.exception import DNSException

    try:
        answer = await resolve(name, "SRV", search=True)
    except DNSException as error:
        raise OSError(f"no SRV records: {error}") from None
    servers = [(str(record.target).rstrip("."), record.port) for record in answer]
    if usable := [(host, port) for host, port in servers if host and port]:
        return usable
    raise OSError("the SRV records do not name any server")  # the target is "." (RFC 2782)
