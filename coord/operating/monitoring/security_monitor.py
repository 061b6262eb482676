"""Compares the security settings of an ensemble's members, and warns about the weaker ones."""

from __future__ import annotations

import logging
from typing import Final

import trio

from coord.internal.logs import fields
from coord.replica.log_throttle import LogThrottle
from coord.replica.members.membership import Members

log = logging.getLogger("coord.security")

CHECK_SECONDS: Final = 10.0
REPEAT_SECONDS: Final = 24 * 3600.0


class SecurityMonitor:
    """Warns once a day about members whose security settings are weaker than those of others, because every
    member holds all the data."""

    def __init__(self, members: Members) -> None:
        self._members = members
        self._log_throttle = LogThrottle(REPEAT_SECONDS * 1000)
        self._had_weaker_members = False

    async def run(self) -> None:
        """Warn until cancelled."""
        while True:
            self.warn(trio.current_time())
            await trio.sleep(CHECK_SECONDS)

    def warn(self, seconds: float) -> None:
        """Log one warning for each member that lacks a setting. The same warning is repeated only after a
        day. `seconds` is the current time on a monotonic clock."""
        lacking = self._members.missing_security()
        for member, missing in lacking.items():
            lacks = ",".join(missing)
            if self._log_throttle.is_due(lacks, kind=member, now_ms=seconds * 1000):
                details = fields(member=member, lacks=lacks)
                log.warning("a member has weaker security settings than others", extra=details)
        if self._had_weaker_members and not lacking:
            log.info("all members have the same security settings")
        self._had_weaker_members = bool(lacking)
        self._log_throttle.retain(lacking)
