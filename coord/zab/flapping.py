"""Finds *flapping* followers: those that synchronize with this leader, but soon time out, again and again.

That happens if the leader cannot receive large packets. A forwarded write blocks the follower's link, and the
follower sends it again on each new link. One flapping follower may be at fault itself. If the flapping
followers form a quorum, they are better off with another leader, so this one abstains (see `election`).
"""

from __future__ import annotations

from typing import Final

from coord.zab.timing import Timing

SHORT_LINK_TIMEOUTS: Final = 3
"""A link is short-lived if it times out within this many `Timing.peer_timeout` after its synchronization."""
MEMORY_TIMEOUTS: Final = 60
"""A follower flaps if it had two short-lived links within this many `Timing.peer_timeout`."""


class FlappingFollowers:
    """The record outlives a role, because the leader steps down whenever too many links time out together."""

    def __init__(self) -> None:
        self._timeouts: dict[int, list[int]] = {}  # by member, the ticks of its last two early timeouts

    def timed_out(self, member: int, active_ticks: int, now: int, timing: Timing) -> None:
        """Record that the member's link has timed out at tick `now`, `active_ticks` after it synchronized."""
        if active_ticks <= SHORT_LINK_TIMEOUTS * timing.peer_timeout:
            self._timeouts[member] = [*self._timeouts.get(member, ()), now][-2:]

    def members(self, now: int, timing: Timing) -> list[int]:
        since = now - MEMORY_TIMEOUTS * timing.peer_timeout
        return [member for member, ticks in self._timeouts.items() if len(ticks) == 2 and ticks[0] >= since]

    def clear(self) -> None:
        self._timeouts.clear()
