"""The timeouts of the Zab protocol, in calls of `Peer.tick`. `coord.limits` defines the length of a tick."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from coord.limits import PEER_TIMEOUT_ZAB_TICKS, ZAB_TICKS_PER_HEARTBEAT

HANDSHAKE_STEPS: Final = 4
"""The answers that precede a link: two for TLS, and two for the members' handshake. In one role, another
member can renew `Timing.handshake_timeout` only this often, so that it cannot hold this one forever."""


@dataclass(frozen=True, slots=True)
class Timing:
    """Consensus stalls unless `peer_timeout` spans several pings and `join_timeout` is at least as long."""

    ping: int = ZAB_TICKS_PER_HEARTBEAT
    """The interval between a leader's pings."""
    peer_timeout: int = PEER_TIMEOUT_ZAB_TICKS
    """The time without any message after which a leader or a follower is considered dead."""
    handshake_timeout: int = 20
    """The time within which a follower must learn its leader's epoch. After each step of a link's
    handshake, at least this time remains for both the follower and the leader. "Elections over long
    distances" in docs/design/consensus.md explains it, together with the two limits that derive from it."""
    join_timeout: int = 200
    """The time allowed for each step of discovery and synchronization, like ZooKeeper's `initLimit`."""
    finalize_wait: int = 2
    """The time that a member waits for better votes if its candidate has a quorum, but not every vote."""
    revote: int = 4
    """The interval at which an undecided member repeats its vote."""
    bootstrap_delay: int = 0
    """The time that a member with an empty disk waits before it helps to bootstrap an ensemble. During this
    time, an existing ensemble can contact it."""
    revote_max: int = 10
    """The time after which an undecided voter begins another round, in which there is a single candidate."""

    def __post_init__(self) -> None:
        assert 1 <= self.ping * 3 <= self.peer_timeout <= self.join_timeout
        assert 1 <= self.handshake_timeout <= self.join_timeout
        assert self.finalize_wait >= 0
        assert 1 <= self.revote <= self.revote_max

    @property
    def hello_timeout(self) -> int:
        """The time that a leader waits for a quorum of `Hello` messages."""
        return 2 * self.handshake_timeout

    @property
    def ping_renewal_limit(self) -> int:
        """For how long after the start of a follower's role the leader's pings renew `handshake_timeout`."""
        return 3 * self.handshake_timeout
