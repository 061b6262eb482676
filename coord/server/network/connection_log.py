"""Rate-limited log messages about the connections between members.

An unreachable member is reported once, not for every attempt. While two members reject each other, both log
the reason once per minute. Unauthenticated peers that keep connecting cannot fill the disk with messages.
"""

from __future__ import annotations

import logging
from typing import Final

import trio

from coord.internal.listening import endpoint_ip
from coord.internal.logs import fields
from coord.replica.log_throttle import LogThrottle
from coord.server.network.handshake import Purpose

log = logging.getLogger("coord.peers")

REJECTION_LOG_INTERVAL_SECONDS: Final = 1.0
"""The minimum time between two messages about rejected connections."""


class ConnectionLog:
    def __init__(self) -> None:
        self._problems: dict[tuple[int, Purpose], dict[str, None]] = {}
        """By member and port, the reasons for the failures since the last success, newest last."""
        self._throttle = LogThrottle()
        self._addresses: dict[int, str] = {}
        """By member id, the address at which the last connection to it was accepted."""
        self._last_rejection_at = -REJECTION_LOG_INTERVAL_SECONDS

    def unreachable(self, other: int, purpose: Purpose, reason: str, *, rejected: bool = False) -> None:
        """Log a failed attempt to connect. `rejected` means that the handshake failed on an open port."""
        known = self._problems.setdefault((other, purpose), {})
        extra = fields(member=other, port=purpose.value, reason=reason)
        if not rejected:
            if reason not in known:
                log.info("cannot reach a member", extra=extra)
        elif (more := self._throttle.admit((other, purpose, reason), _now_ms())) is not None:
            extra["fields"] |= more  # the number of suppressed repeats
            log.warning("cannot reach a member", extra=extra)
        known.pop(reason, None)
        known[reason] = None

    @property
    def reasons(self) -> dict[int, str]:
        """By member id, why the member is currently unreachable."""
        return {member: next(reversed(reasons)) for (member, _), reasons in self._problems.items()}

    def record_address(self, other: int, address: str) -> None:
        """Remember the member's address, so that a rejected connection from there can be attributed to it."""
        self._addresses[other] = address

    def reached(self, other: int, purpose: Purpose) -> None:
        if self._problems.pop((other, purpose), None) is not None:
            log.info("a member is reachable again", extra=fields(member=other, port=purpose.value))

    def rejected(self, host: str, purpose: Purpose, reason: Exception) -> None:
        """Log that this member has rejected a connection from `host`."""
        now = trio.current_time()
        if now - self._last_rejection_at < REJECTION_LOG_INTERVAL_SECONDS:
            return
        member = getattr(reason, "member", None) or self._only_member_at(host)
        more = self._throttle.admit((host, member, purpose, str(reason)), _now_ms())
        if more is not None:
            self._last_rejection_at = now
            identity = {} if member is None else {"member": member}
            extra = fields(**identity, host=host, port=purpose.value, reason=reason, **more)
            log.warning("rejected a connection on a member port", extra=extra)

    def _only_member_at(self, host: str) -> int | None:
        members = [member for member, address in self._addresses.items() if address == host]
        return members[0] if len(members) == 1 else None


def _now_ms() -> int:
    return int(trio.current_time() * 1000)


def remote_host(stream: trio.SocketStream) -> str:
    """Return the peer's address, or ``?`` if the connection is closed."""
    return endpoint_ip(stream.socket.getpeername) or "?"
