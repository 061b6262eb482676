"""The session lease: the time until which no server can have expired the client's session.

The lease also decides when to ping. Sans-I/O: all times are seconds on the caller's clock.

An *acknowledgement* is any reply to a request or a ping. It extends the lease, with two exceptions. A server
without a quorum cannot keep a session alive. A follower of Apache ZooKeeper replies even after it has lost
its leader, so with that server only a *liveness check* (a sync and a write, see `liveness`) extends the
lease.

With a session timeout T, the client pings when the newest acknowledgement is T/3 old, and disconnects if the
server does not reply within T/6. The lease lasts 5/6 of T, which leaves T/3 to find another server before
code that depends on the session must stop. If liveness checks are needed, or may turn out to be, the client
pings more often: a check can only verify an acknowledgement that is already some time old, and a lock is
granted only if that acknowledgement is not too old.

The reply to a ping may wait behind a long download. While data arrives, the client sends another ping every
T/3, so that the server keeps the session. Each reply acknowledges only the oldest unanswered ping, so the
lease can run out meanwhile.

If a handshake has taken longer than T/6, the client waits that much longer for the reply to a ping, until any
request is answered within T/6. Otherwise each connection on a slow link would renew the session, and end
before the client could release a lock.
"""

from __future__ import annotations

from math import inf
from typing import Final

# The ratios below are fractions of the session timeout.
PING_AFTER: Final = 1 / 3
"""The age of the newest acknowledgement at which the client sends a ping."""
PING_AFTER_WITH_CHECKS: Final = 1 / 8
"""Replaces `PING_AFTER` if the server requires liveness checks, or if that is not known yet."""
PING_TIMEOUT: Final = 1 / 6
"""How long the client waits for the reply to a ping."""
MARGIN: Final = 1 / 6
"""A safety margin for clock drift and slow reactions."""


PROVISIONAL_TRUST: Final = 1 / 3
"""How long Apache ZooKeeper's acknowledgements are trusted while the client waits for a liveness check."""
MIN_REMAINING: Final = 2 / 5
"""How much of the lease must remain for the session to count as verified, as when a lock is granted."""

MIN_TIMEOUT_SECONDS: Final = 4.0
"""The shortest timeout that Apache ZooKeeper grants with the default `tickTime`. The client assumes it if it
knows only the id and password of a session."""

assert PING_AFTER + PING_TIMEOUT < 1 - MARGIN


class SessionLease:
    """The lease of one session. `timeout` is the requested timeout until a server has granted one."""

    __slots__ = (
        "acknowledged_at",
        "acks_reliable",
        "has_quorum",
        "initial_timeout",
        "quorum_acknowledged_at",
        "received_at",
        "slow_round_trip",
        "timeout",
        "trusted_until",
        "unanswered_pings",
        "verified_at",
    )

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        self.initial_timeout = inf
        """The timeout with which the session was opened, or inf if it is unknown. A new leader uses it."""
        self.acknowledged_at = -inf  # when the newest acknowledged request was sent
        self.has_quorum = True  # false while the server is read-only
        self.quorum_acknowledged_at = -inf  # like `acknowledged_at`, but only for servers with a quorum
        self.acks_reliable: bool | None = None
        """Whether acknowledgements extend the lease: True for coord, False for Apache ZooKeeper. None means
        that the kind of server is not known yet, and `valid_until` treats it as True."""
        self.verified_at = -inf  # a liveness check has shown that the session lasts one timeout from here
        self.trusted_until = -inf  # the end of the provisional lease
        self.received_at = -inf  # when any bytes last arrived
        self.slow_round_trip = 0.0  # the duration of a slow handshake, until a request is answered quickly
        self.unanswered_pings: list[float] = []  # when each was sent on the current connection, oldest first

    @property
    def valid_until(self) -> float:
        """The end of the lease, or -inf if there is no session or only a read-only one.

        It counts from when the acknowledged request was sent, because no server can have restarted the
        session's timer earlier.
        """
        if self.acks_reliable is False:
            return max(self.verified_at + self.timeout * (1 - MARGIN), self.trusted_until)
        return self.quorum_acknowledged_at + self.timeout * (1 - MARGIN)

    @property
    def acknowledged_until(self) -> float:
        """Like `valid_until`, as if all acknowledgements were reliable. With Apache ZooKeeper, a client that
        holds no grant makes no liveness checks, and so has no other measure of the time that it has left."""
        return self.quorum_acknowledged_at + self.timeout * (1 - MARGIN)

    def is_verified(self, now: float) -> bool:
        """Whether the session is known, and not just assumed, to last for `MIN_REMAINING` from now."""
        since = self.quorum_acknowledged_at if self.acks_reliable else self.verified_at
        return self.has_quorum and since + self.timeout * (1 - MARGIN - MIN_REMAINING) >= now

    @property
    def next_tick(self) -> float:
        """The time of the next ping, or `silence_deadline` if that is earlier."""
        if self.unanswered_pings:
            return min(self.unanswered_pings[-1] + self.timeout * PING_AFTER, self.silence_deadline)
        if self.acks_reliable or not self.has_quorum:
            return self.acknowledged_at + self.timeout * PING_AFTER
        return self.acknowledged_at + self.timeout * PING_AFTER_WITH_CHECKS

    @property
    def silence_deadline(self) -> float:
        """The time at which to disconnect unless more data arrives, or inf if no ping is unanswered."""
        if not self.unanswered_pings:
            return inf
        silent_since = max(self.unanswered_pings[0], self.received_at)
        if self.acks_reliable is None:  # the early ping was a precaution, and does not shorten the wait
            silent_since = max(silent_since, self.acknowledged_at + self.timeout * PING_AFTER)
        return silent_since + self.timeout * PING_TIMEOUT + self.slow_round_trip

    def set_granted_timeout(self, timeout: float, *, new: bool) -> None:
        """Record the timeout that the server granted for a `new` session or a resumed one."""
        if new:
            self.initial_timeout = timeout
        self.timeout = min(timeout, self.initial_timeout)

    def distrust_acks(self, now: float) -> None:
        """Require liveness checks from now on, because the server seems to be Apache ZooKeeper. Use the
        initial timeout if it is shorter, because the next leader reverts to it."""
        self.acks_reliable = False
        if self.initial_timeout == inf:
            self.initial_timeout = MIN_TIMEOUT_SECONDS
        self.timeout = min(self.timeout, self.initial_timeout)
        self.trust_provisionally(now)

    def acknowledge_handshake(self, sent_at: float) -> None:
        """Record the reply to a connect request that was sent at `sent_at`."""
        self.slow_round_trip = self.received_at - sent_at  # `acknowledge` clears it if it is short
        self.acknowledge(sent_at)

    def acknowledge(self, sent_at: float) -> None:
        """Record the reply to a request that was sent at `sent_at`."""
        if self.slow_round_trip and self.received_at - sent_at < self.timeout * PING_TIMEOUT:
            self.slow_round_trip = 0.0
        if sent_at > self.acknowledged_at:
            self.acknowledged_at = sent_at
        if sent_at > self.quorum_acknowledged_at and self.has_quorum:
            self.quorum_acknowledged_at = sent_at

    def mark_verified(self, sent_at: float) -> None:
        """Record that the session is certain to last one timeout from `sent_at`."""
        self.verified_at = max(self.verified_at, sent_at)

    def trust_provisionally(self, now: float) -> None:
        """Let unreliable acknowledgements extend the lease briefly, until a liveness check has finished."""
        until = min(self.acknowledged_until, now + self.timeout * PROVISIONAL_TRUST)
        self.trusted_until = max(self.trusted_until, until)

    def add_suspended_time(self, seconds: float) -> None:
        """Shorten the lease by `seconds` of system suspend, which the caller's clock has not counted."""
        self.acknowledged_at -= seconds
        self.quorum_acknowledged_at -= seconds
        self.verified_at -= seconds
        self.trusted_until -= seconds
        self.unanswered_pings = [sent_at - seconds for sent_at in self.unanswered_pings]

    def pong(self) -> None:
        if self.unanswered_pings:
            self.acknowledge(self.unanswered_pings.pop(0))

    def end(self) -> None:
        self.acknowledged_at = self.quorum_acknowledged_at = self.verified_at = self.trusted_until = -inf
        self.acks_reliable = None
        self.unanswered_pings.clear()
