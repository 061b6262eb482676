"""Resolves the host names of members, so that members still reach each other while the name service is down.

Every connection begins with a lookup, and a successful lookup always decides where the connection goes. If
the lookup fails or is slow, the member is tried at its *last known addresses*. Another server may have taken
such an address, but the handshake rejects it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import trio

from coord.internal.listening import is_ip_address
from coord.internal.logs import fields
from coord.internal.lookups import Lookups
from coord.limits import MEMBER_CONNECT_SECONDS
from coord.replica.log_throttle import LogThrottle
from coord.server.backoff import Backoff
from coord.server.network.member_sockets import (
    CONNECT_ERRORS,
    RESOLVE_SECONDS,
    addresses_of,
    describe_connect_error,
)

log = logging.getLogger("coord.peers")

SLOW_LOOKUP_SECONDS: Final = 0.5
"""How long a lookup may take before the last known addresses are used."""


class Resolver:
    """Resolves the names of members, with at most one lookup per name at a time."""

    def __init__(self) -> None:
        self._lookups = Lookups(addresses_of, CONNECT_ERRORS)
        self.backoff = Backoff(RESOLVE_SECONDS, RESOLVE_SECONDS)
        """The pause between two rounds of `look_up_in_advance`."""

    def last_result(self, host: str) -> list[str]:
        """Return the addresses from the latest successful lookup, or an empty list."""
        return self._lookups.last_result(host)

    async def look_up(self, host: str, *, has_fallback: bool = False) -> list[str]:
        """Return the host's current addresses. Raises one of `CONNECT_ERRORS`. A caller that `has_fallback`
        waits only until the lookup counts as slow."""
        lookup = self._lookups.start(host, SLOW_LOOKUP_SECONDS)
        deadline = trio.current_time() + MEMBER_CONNECT_SECONDS
        if has_fallback:
            deadline = lookup.slow_at
        with trio.fail_at(deadline):
            await lookup.done.wait()
        if lookup.error is not None:
            raise lookup.error
        return self.last_result(host)

    async def current_or_last(self, host: str) -> list[str]:
        """Return the host's current addresses or, if the lookup fails or is slow, the last result."""
        with suppress(*CONNECT_ERRORS):
            await self.look_up(host, has_fallback=bool(self.last_result(host)))
        return self.last_result(host)

    async def look_up_in_advance(self, hosts: Callable[[], Iterable[str]]) -> None:
        """Resolve each of `hosts()` until it has a result. Runs forever.

        Two members that were added at different times may never have connected to each other, but either of
        them may become the leader while the name service is down.
        """
        while True:
            for host in hosts():
                if not (is_ip_address(host) or self.last_result(host)):
                    self._lookups.start(host, SLOW_LOOKUP_SECONDS)
            await self.backoff.pause()


class MemberNames:
    """Chooses the IP addresses at which to try a member that is listed by name."""

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
        self._reached: dict[tuple[int, str], str] = {}
        """By member id and host name, the address of the last successful outgoing handshake."""
        self._rejected: dict[int, str] = {}
        """By member id, the address of the last outgoing handshake, if it failed."""
        self._throttle = LogThrottle()

    async def addresses(self, member: int, host: str, source: str | None) -> list[str]:
        """Return the addresses to try, in order. `source` is the address from which the member last
        connected. Raises `OSError` if the lookup fails and no address is known."""
        if is_ip_address(host):
            return [host]
        try:
            return await self._resolver.look_up(
                host, has_fallback=bool(self._last_known(member, host, source))
            )
        except CONNECT_ERRORS as error:
            reason = describe_connect_error(error)
        known = self._last_known(member, host, source)
        if not known:
            raise OSError(f"the lookup of {host} failed: {reason}")
        if (more := self._throttle.admit(host, trio.current_time() * 1000)) is not None:
            log.warning(
                "the lookup of a member's name failed, so its last known address is used",
                extra=fields(member=member, name=host, address=known[0], reason=reason, **more),
            )
        return known

    def record_success(self, member: int, host: str, address: str) -> None:
        self._reached[member, host] = address
        self._rejected.pop(member, None)

    def record_rejection(self, member: int, address: str) -> None:
        """Try the address last from now on, so that a foreign peer there does not hide the member."""
        self._rejected[member] = address

    def _last_known(self, member: int, host: str, source: str | None) -> list[str]:
        """The result of the last lookup comes first, because the member may have moved since it was last
        reached. The source comes last, because NAT may have changed it."""
        known = [*self._resolver.last_result(host), self._reached.get((member, host)), source]
        distinct = dict.fromkeys(address for address in known if address and is_ip_address(address))
        return sorted(distinct, key=lambda address: address == self._rejected.get(member))
