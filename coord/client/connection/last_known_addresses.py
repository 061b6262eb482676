"""Decides when the client tries the addresses of earlier lookups, because a lookup has failed or is slow.

- These addresses are *unconfirmed*: they may belong to another ensemble by now, so they serve only to resume
  a session.
- An unconfirmed address never delays a confirmed one. It comes after them, its attempt ends when a lookup
  finds another address to try, and it uses the backoff before the next round if any name has resolved.
- A confirmed server may be silent, so the unconfirmed addresses are also probed in the background. One at
  which a server answers gets a whole attempt, before the confirmed hosts that have already failed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from math import inf
from random import Random
from typing import Final, TypeAlias

import trio

from coord.client.connection.host_resolver import HostResolver
from coord.client.connection.hosts import Address, Host
from coord.internal.doubling_pause import DoublingPause
from coord.internal.tasks import gather

Probe: TypeAlias = Callable[[Address], Awaitable[bool]]
"""Returns whether a server at the address serves clients."""

FALLBACK_SHARE: Final = 3 / 4
"""The fraction of a backoff that unconfirmed addresses may use. The connector queries zxids in the rest."""
PROBE_PAUSE_FIRST: Final = 0.1
PROBE_PAUSE_MAX: Final = 1.0
"""The longest pause between two probes of a host's unconfirmed addresses."""
PROBE_SECONDS: Final = 2.0


@dataclass
class _Search:
    """What the client has learned since its last connection."""

    failed: set[Host] = field(default_factory=set)
    """The host of that connection, and those of the confirmed addresses that have failed since."""
    probes: dict[Host, trio.CancelScope] = field(default_factory=dict)
    answering: list[Address] = field(default_factory=list)
    """The unconfirmed addresses that have passed a probe, and have not been tried since."""
    has_answered: set[Address] = field(default_factory=set)

    def cancel_probes(self) -> None:
        for scope in self.probes.values():
            scope.cancel()


class LastKnownAddresses:
    """The unconfirmed addresses of a `HostProvider`. When one of them first passes a probe, `on_first_answer`
    gets the hosts that have failed since the last connection."""

    def __init__(
        self, resolver: HostResolver, random: Random, on_first_answer: Callable[[set[Host]], None]
    ) -> None:
        self.deadline = inf
        """When the attempts of this round must end. It is finite once they are using the backoff."""
        self.backoff_ends_at = inf
        self._resolver = resolver
        self._random = random
        self._on_first_answer = on_first_answer
        self._hosts: list[Host] = []  # still to be tried in this round
        self._addresses: list[Address] = []  # further addresses of the current host
        self._search = _Search()

    # -- turns in a round -----------------------------------------------------------------------------

    def begin_round(self, hosts: list[Host]) -> None:
        self.replace_hosts(hosts)
        self._addresses = []
        self.cancel_backoff()

    def replace_hosts(self, hosts: list[Host]) -> None:
        self._hosts = hosts.copy()

    def add_hosts(self, hosts: list[Host]) -> None:
        self._hosts += hosts

    def waiting_hosts(self) -> list[Host]:
        return [*self._hosts, *(address.host for address in self._addresses)]

    def cancel_backoff(self) -> None:
        self.deadline = inf
        self.backoff_ends_at = inf

    def pop_next(self, now: float, order: list[Host], draw_backoff: Callable[[], float]) -> Address | None:
        """Return the next address, or None if no address or no time is left in this round. A host that gets
        its turn moves to the end of `order`, the list of all hosts."""
        while now < self.deadline and (self._addresses or self._hosts):
            if not self._addresses:
                self._queue_next_host(order)
            elif not self._resolver.is_outdated(address := self._addresses.pop()):
                if self._resolver.has_confirmed_address and self.deadline == inf:
                    self._begin_backoff(now, draw_backoff())
                return address
        return None

    def _queue_next_host(self, order: list[Host]) -> None:
        """Queue the next host's unconfirmed addresses. If its lookup is slow, the host keeps its turn in the
        round, so that the result of the lookup is tried, too."""
        # The backoff may suffice for only one attempt, so a preferred host must not always come first.
        host = min(self._hosts, key=order.index) if self._resolver.has_confirmed_address else self._hosts[0]
        self._hosts.remove(host)
        if known := self._unconfirmed(host):
            self._random.shuffle(known)
            self._addresses = known
            order.remove(host)
            order.append(host)

    def _begin_backoff(self, now: float, seconds: float) -> None:
        self.deadline = now + seconds * FALLBACK_SHARE
        self.backoff_ends_at = now + seconds

    def _unconfirmed(self, host: Host) -> list[Address]:
        """Return the host's last known addresses that its latest lookup does not replace."""
        resolved = {address.host for address in self._resolver.lookups.latest[host].addresses}
        return [address for address in self._resolver.last_known(host) if address.host not in resolved]

    # -- probes in the background ---------------------------------------------------------------------

    def start_probes(self, hosts: list[Host], probe: Probe, nursery: trio.Nursery) -> None:
        for host in hosts:
            if host not in self._search.probes and self._resolver.last_known(host):
                self._search.probes[host] = trio.CancelScope()
                nursery.start_soon(self._keep_probing, host, probe, self._search.probes[host])

    def note_failure(self, host: Host) -> None:
        """Record that a confirmed address of `host` has failed."""
        self._search.failed.add(host)

    def has_answered(self, address: Address) -> bool:
        return address in self._search.has_answered

    def pop_answering(self) -> Address | None:
        """Return an address that has passed a probe, unless a confirmed one has yet to fail."""
        lookups = self._resolver.lookups.latest.values()
        confirmed = {other.host for lookup in lookups for other in lookup.addresses}
        while self._search.answering and confirmed <= self._search.failed:
            address = self._search.answering.pop(0)
            if not self._resolver.is_outdated(address):
                return address
        return None

    def end_search(self) -> None:
        """Cancel the probes, and forget their results."""
        self._search.cancel_probes()
        self._search = _Search()

    async def _keep_probing(self, host: Host, probe: Probe, scope: trio.CancelScope) -> None:
        """Without a confirmed address, no probe is needed, because every attempt gets the whole timeout."""
        pause = DoublingPause(PROBE_PAUSE_FIRST, PROBE_PAUSE_MAX)
        with scope:
            while True:
                await trio.sleep(pause.take())
                if self._resolver.has_confirmed_address:
                    with trio.move_on_after(PROBE_SECONDS):
                        await gather(partial(self._probe_address, probe), self._unconfirmed(host))

    async def _probe_address(self, probe: Probe, address: Address) -> None:
        search = self._search
        if not await probe(address) or address in search.answering:
            return
        search.answering.append(address)
        self._resolver.wake()
        # Only the first answer ends an attempt, so that a foreign server cannot starve a slow confirmed one.
        if address not in search.has_answered:
            search.has_answered.add(address)
            self._on_first_answer(search.failed)
