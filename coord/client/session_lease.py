"""Computes how long a session can be relied on, and when to send a ping.

Sans-I/O: works on the times at which requests were sent, acknowledged and received, in seconds on the
caller's clock.

An acknowledgement from a server without a quorum only shows that the connection works. The same is true of
followers of Apache ZooKeeper, where a proof is needed (see `session_proof`).

With a timeout T, the client sends a ping when the newest acknowledgement is T/3 old, and leaves a server that
does not answer within T/6 (so after half of the timeout without an answer). It relies on the session for 5/6
of T. A third of T then remains to find another server before guarded code has to stop. Where proofs are
needed, it pings more often, since a proof starts with an acknowledgement that is some time old.
"""

from __future__ import annotations

from math import inf
from typing import Final

PING_AFTER: Final = 1 / 3
"""of the timeout: the age of the newest acknowledgement at which the client sends a ping"""
PING_FOR_PROOF_AFTER: Final = 1 / 8
"""the same, where a proof needs acknowledgements"""
SILENCE: Final = 1 / 6
"""of the timeout: how long to wait for the answer to a ping"""
MARGIN: Final = 1 / 6
"""of the timeout: a safety margin for clocks that differ and slow reactions"""

SHORTEST_SECONDS: Final = 4.0
"""The shortest timeout that an Apache ZooKeeper with the usual `tickTime` grants: assumed for a session of
which only the id and password are known."""

TRUST: Final = 1 / 3
"""of the timeout: how long acknowledgements without a guarantee are trusted, until there is a proof"""
FRESH: Final = 2 / 5
"""of the timeout: how long the session must still be guaranteed when a guard is entered"""

assert PING_AFTER + SILENCE < 1 - MARGIN


class Lease:
    """`timeout` is in seconds: first the requested one, then the one that the server granted."""

    __slots__ = (
        "acknowledged_at",
        "acks_count",
        "guaranteed_from",
        "guarantees",
        "opened_with",
        "pinged_at",
        "proven_from",
        "received_at",
        "timeout",
        "trusted_until",
    )

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        self.opened_with = inf
        """the timeout with which the session was opened, and which the next leader goes by; inf if it is
        unknown"""
        self.acknowledged_at = -inf
        """when the newest acknowledged request was sent"""
        self.guarantees = True
        """whether the server has a quorum"""
        self.guaranteed_from = -inf
        """when the newest request was sent that such a server has acknowledged"""
        self.acks_count: bool | None = None
        """whether its acknowledgements guarantee the session. None: unknown, and assumed"""
        self.proven_from = -inf
        """the time from which the session is proved to last one timeout"""
        self.trusted_until = -inf
        self.received_at = -inf
        self.pinged_at: float | None = None
        """when the unanswered ping was sent"""

    @property
    def valid_until(self) -> float:
        """The time until which no server can expire the session; -inf if there is no session, or a read-only
        one.

        It counts from when the acknowledged request was sent, since no server can have started its timeout
        earlier.
        """
        if self.acks_count is False:
            return max(self.proven_from + self.timeout * (1 - MARGIN), self.trusted_until)
        return self.guaranteed_from + self.timeout * (1 - MARGIN)

    def is_sure(self, now: float) -> bool:
        """Whether it is proved, and not only assumed, that the session will last for a while."""
        since = self.guaranteed_from if self.acks_count else self.proven_from
        return self.guarantees and since + self.timeout * (1 - MARGIN - FRESH) >= now

    @property
    def next_tick(self) -> float:
        """When to send a ping or, after a ping, when to leave the server."""
        if self.pinged_at is None:
            after = PING_FOR_PROOF_AFTER if self.acks_count is False else PING_AFTER
            return self.acknowledged_at + self.timeout * after
        return max(self.pinged_at, self.received_at) + self.timeout * SILENCE

    def grant(self, timeout: float, *, new: bool) -> None:
        """The server has granted this timeout, for a `new` session or a resumed one."""
        if new:
            self.opened_with = timeout
        self.timeout = min(timeout, self.opened_with)

    def doubt(self, now: float) -> None:
        """The server's acknowledgements guarantee nothing: it is an Apache ZooKeeper, which may have granted
        a longer timeout than its next leader knows of."""
        self.acks_count = False
        if self.opened_with == inf:
            self.opened_with = SHORTEST_SECONDS
        self.timeout = min(self.timeout, self.opened_with)
        self.trust(now)

    def acknowledge(self, sent_at: float) -> None:
        """A request that was sent at `sent_at` was acknowledged."""
        if sent_at > self.acknowledged_at:
            self.acknowledged_at = sent_at
        if sent_at > self.guaranteed_from and self.guarantees:
            self.guaranteed_from = sent_at

    def vouch(self, sent_at: float) -> None:
        """It is proved that the session lasts one timeout from `sent_at`."""
        self.proven_from = max(self.proven_from, sent_at)

    def trust(self, now: float) -> None:
        """Trust acknowledgements that guarantee nothing for a short time, until there is a proof."""
        believed = min(self.guaranteed_from + self.timeout * (1 - MARGIN), now + self.timeout * TRUST)
        self.trusted_until = max(self.trusted_until, believed)

    def age(self, seconds: float) -> None:
        """More time has passed than the caller's clock shows, by `seconds`."""
        self.acknowledged_at -= seconds
        self.guaranteed_from -= seconds
        self.proven_from -= seconds
        self.trusted_until -= seconds

    def pong(self) -> None:
        """The ping was answered."""
        if self.pinged_at is not None:
            self.acknowledge(self.pinged_at)
            self.pinged_at = None

    def end(self) -> None:
        """The session has ended."""
        self.acknowledged_at = self.guaranteed_from = self.proven_from = self.trusted_until = -inf
        self.acks_count = None
        self.pinged_at = None
