"""Resolves the hosts of a connection string, and remembers their last known addresses.

The lookup of an SRV record includes those of its *targets*, the hosts that it lists. It does not wait for a
slow target once another one has resolved. The slow lookup continues, and its result serves later rounds.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Iterable
from functools import partial
from random import Random
from typing import Final

import trio

from coord.client.connection.hosts import LOCAL_PORT, SRV_PORT, Address, Host, look_up_srv
from coord.internal.lookups import Lookup, Lookups
from coord.internal.thread_group import ThreadGroup

logger = logging.getLogger("coord.client")

SLOW_LOOKUP_SECONDS: Final = 0.1
"""If a host's name takes longer to resolve, the other hosts are tried first."""

_LOOKUP_ERRORS: Final = (OSError, UnicodeError)
_NOT_RESOLVED_YET: Final = "the host name is not resolved yet"

_lookup_threads: Final = ThreadGroup("lookups")


class HostResolver:
    """Resolves `hosts`. `on_result` is called after each successful lookup."""

    def __init__(self, hosts: list[Host], random: Random, on_result: Callable[[], None]) -> None:
        self.lookups = Lookups(self._query, _LOOKUP_ERRORS, self._record_end)
        self._hosts = set(hosts)
        self._random = random
        self._on_result = on_result
        self._srv_targets: dict[Host, list[Host]] = {}  # from each SRV record's last successful lookup
        self._target_lookups = Lookups(self.resolve, _LOOKUP_ERRORS, self._record_target)
        self._finished_lookups: dict[Host, Lookup[Address]] = {}  # each target's latest one in this outage
        self._omitted_targets: dict[Host, list[Host]] = {}  # those too slow for each record's last lookup
        self._warned_hosts: set[Host] = set()  # hosts for which a warning was logged
        self._changed = trio.Event()

    def replace(self, hosts: list[Host]) -> None:
        self._hosts = set(hosts)
        self._srv_targets = {host: targets for host, targets in self._srv_targets.items() if host in hosts}
        self._forget_removed_hosts()
        self._changed.set()

    async def resolve(self, host: Host) -> list[Address]:
        """Return the host's addresses, in random order. Raises `OSError` or `UnicodeError`."""
        addresses = await self.lookups.resolve(host)
        self._on_result()
        return addresses

    def begin_outage(self) -> None:
        """Record the end of a connection. Earlier lookups of SRV targets no longer confirm an address."""
        self._finished_lookups.clear()

    async def wait_for_change(self, deadline: float) -> None:
        """Wait until a background lookup ends, the hosts are replaced, or the deadline has passed."""
        self._changed = trio.Event()
        with trio.move_on_at(deadline):
            await self._changed.wait()

    def wake(self) -> None:
        """Make `wait_for_change` return."""
        self._changed.set()

    def unresolved(self) -> list[tuple[Address, str]]:
        """Return the hosts without an address, each with the reason."""
        lookups = self.lookups.latest.items()
        reasons = {host: _describe(lookup) for host, lookup in lookups if not lookup.addresses}
        for host in self._hosts:
            reasons.update(dict.fromkeys(self._omitted_targets.get(host, ()), _NOT_RESOLVED_YET))
        return [(Address(host, ""), reason) for host, reason in reasons.items()]

    def last_known(self, host: Host) -> list[Address]:
        """Return the addresses that earlier lookups have found, as unconfirmed addresses."""
        if host.port == LOCAL_PORT:
            return []
        targets = self._srv_targets.get(host, [host])
        known = [address for target in targets for address in self.lookups.last_result(target)]
        return [address._replace(is_confirmed=False) for address in known]

    def is_outdated(self, address: Address) -> bool:
        """Whether `address` is unconfirmed, and a later lookup has not returned it."""
        known = self.lookups.last_result(address.host)
        return not address.is_confirmed and Address(address.host, address.ip) not in known

    async def _query(self, host: Host) -> list[Address]:
        if host.port == LOCAL_PORT:
            return [Address(host, host.name)]
        if host.port == SRV_PORT:
            self._srv_targets[host] = [Host(*server) for server in await look_up_srv(host.name)]
            self._forget_removed_hosts()
            return await self._resolve_targets(host)
        try:
            ips = await _look_up_ips(host)
        except RuntimeError as error:  # trio could not start the thread for the lookup
            raise OSError(str(error)) from error
        self._random.shuffle(ips)
        return [Address(host, ip) for ip in ips]

    async def _resolve_targets(self, record: Host) -> list[Address]:
        """Return the targets' addresses, in random order. Raises like `resolve` if there are none."""
        targets = self._srv_targets[record]
        lookups = {target: self._target_lookups.start(target, SLOW_LOOKUP_SECONDS) for target in targets}
        await _wait_for_fast_lookups(lookups.values())
        for target in targets:
            if not lookups[target].done.is_set():  # every lookup of this target may be slow
                lookups[target] = self._finished_lookups.get(target, lookups[target])
        self._omitted_targets[record] = [target for target in targets if not lookups[target].done.is_set()]
        addresses = [address for lookup in lookups.values() for address in lookup.addresses]
        if not addresses:
            raise next(lookup.error for lookup in lookups.values() if lookup.error is not None)
        self._random.shuffle(addresses)
        return addresses

    def _record_target(self, target: Host, lookup: Lookup[Address]) -> None:
        self._finished_lookups[target] = lookup

    def _record_end(self, host: Host, lookup: Lookup[Address]) -> None:
        if lookup.error is None:
            self._warned_hosts.discard(host)
            self._on_result()
        elif host not in self._warned_hosts:
            self._warned_hosts.add(host)
            logger.warning("host not resolved: %s (%s)", host.name, lookup.error)
        self._changed.set()

    def _forget_removed_hosts(self) -> None:
        targets = [target for host in self._hosts for target in self._srv_targets.get(host, ())]
        self.lookups.retain(self._hosts.union(targets))
        self._target_lookups.retain(targets)
        self._finished_lookups = {
            target: lookup for target, lookup in self._finished_lookups.items() if target in targets
        }


async def _wait_for_fast_lookups(lookups: Iterable[Lookup[Address]]) -> None:
    """Wait until all lookups have ended, but at most `SLOW_LOOKUP_SECONDS` after the first success."""

    async def wait(lookup: Lookup[Address], scope: trio.CancelScope) -> None:
        await lookup.done.wait()
        if lookup.addresses:
            scope.deadline = min(scope.deadline, trio.current_time() + SLOW_LOOKUP_SECONDS)

    async with trio.open_nursery() as nursery:
        for lookup in lookups:
            nursery.start_soon(wait, lookup, nursery.cancel_scope)


def _describe(lookup: Lookup[Address]) -> str:
    """Return the reason why `lookup` has no address."""
    if lookup.error is None:
        return _NOT_RESOLVED_YET
    return f"cannot resolve the host name: {lookup.error}"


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
