"""Liveness checks: how a client of Apache ZooKeeper verifies that the leader still keeps its session alive.

A successful check extends the *lease*, the time until which no server can expire the session. coord's servers
reply only while their leader keeps the session alive, so they need no checks. A follower of Apache ZooKeeper
answers pings by itself, even after it has lost the leader, which then expires the session. A check takes
three steps:

1. A request that was sent at time `a` gets a reply (an *acknowledgement*). The follower has now *touched* the
   session, that is, recorded it as active.
2. A quarter of the timeout later, the client sends a *sync* and gets its reply. The leader collects the
   touches from its followers every half tick, and a session lasts at least two ticks. The leader's pings and
   its replies to syncs arrive in order, so the follower has forwarded the touch by now.
3. The client then sends a *write*, which follows the touch on the follower's connection to the leader, and is
   committed. The server that received the touch was therefore still the leader, and it cannot expire the
   session before `a` + timeout.

Creating a session is a write, and so counts as a check. When a session is resumed, the server revalidates it
with the leader, which replaces steps 1 and 2. An error reply proves nothing, because the follower generates
some errors itself.

There are two limitations. A local session (`localSessionsEnabled`) ends with its server, but its first
ephemeral znode makes it a global session, so this does not affect locks. An observer that is connected to
another observer takes twice as long to forward touches, which is covered if the timeout is at least four
ticks.

`LivenessCheck` has the timing, and `LivenessRequests` builds the requests. Sans-I/O: all times are seconds on
the caller's clock.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import Final

from coord.client.protocol.calls import Call
from coord.client.protocol.lease import (
    MARGIN,
    MIN_REMAINING,
    PING_AFTER_WITH_CHECKS,
    PING_TIMEOUT,
    SessionLease,
)
from coord.errors import ConnectionLost, ErrorCode
from coord.wire.records import (
    ACK_PROBE_BODY,
    REPLY_HEADER_BYTES,
    CheckVersionRequest,
    Op,
    decode_multi_reply,
    encode_multi,
    is_from_coord,
)

TOUCH_DELAY: Final = 1 / 4
"""How long a follower may take to forward a touch to its leader, as a fraction of the session timeout."""
TOUCH_SLACK_SECONDS: Final = 0.05  # added to that delay, for late timers
SAMPLE_INTERVAL: Final = 1 / 16
"""Acknowledgements are thinned out to about one in this interval, as a fraction of the session timeout."""

# At any moment, some acknowledgement is old enough for a check to verify it, and recent enough for a grant.
assert TOUCH_DELAY + max(PING_AFTER_WITH_CHECKS, SAMPLE_INTERVAL) < 1 - MARGIN - MIN_REMAINING


class LivenessCheck:
    """Decides when each step of a check is due, and extends `lease` when a check succeeds."""

    def __init__(self, lease: SessionLease) -> None:
        self.wanted_until = -inf  # checks run until this time, because some code depends on the session
        self.lease = lease
        self._acks: deque[tuple[float, float]] = deque()
        """The (send time, reply time) of acknowledgements from the current server, oldest first."""
        self._touched_at = -inf  # the send time of the newest touch that has been forwarded
        self._touched_at_after_sync = -inf  # the value of `_touched_at` once the pending sync is answered
        self._waiting_since: float | None = None  # when the unanswered sync or write was sent
        self._due = inf  # when the next check starts

    # -- connection events ----------------------------------------------------------------------------

    def connected(self, sent_at: float, *, new: bool) -> None:
        """Record the reply to a handshake that was sent at `sent_at`, for a `new` or a resumed session."""
        self.disconnected()
        self._touched_at = self._due = sent_at
        if new:
            self.lease.mark_verified(sent_at)

    def disconnected(self) -> None:
        """Forget the touches at the previous server, which may never forward them."""
        self._acks.clear()
        self._touched_at = -inf
        self._waiting_since = None
        self._due = inf

    def add_suspended_time(self, seconds: float) -> None:
        """Account for `seconds` of system suspend, which the caller's clock has not counted."""
        self._touched_at -= seconds
        self._touched_at_after_sync -= seconds
        self._acks.clear()

    def acknowledged(self, sent_at: float, now: float) -> None:
        """Step 1: store the newest acknowledgement, which has arrived at `now` or earlier.

        It is never skipped, because the next ping is timed from it. Its predecessor is dropped instead.
        """
        acks = self._acks
        if acks and sent_at <= acks[-1][0]:
            return
        if len(acks) > 1 and now - acks[-2][1] <= self.lease.timeout * SAMPLE_INTERVAL:
            acks.pop()
        acks.append((sent_at, now))
        while len(acks) > 1 and acks[1][1] <= now - self._touch_delay:
            acks.popleft()

    # -- the steps ------------------------------------------------------------------------------------

    @property
    def next_step(self) -> float:
        """When to send the next sync or, if a request is in flight, when it times out. inf means never."""
        lease = self.lease
        if self._waiting_since is not None:
            # The timeout is short while the kind of server is unknown (`acks_reliable` is None).
            return self._waiting_since + lease.timeout * (PING_TIMEOUT if lease.acks_reliable is None else 1)
        if lease.acks_reliable or not lease.has_quorum or self._due > self.wanted_until:
            return inf
        return self._due

    @property
    def in_flight(self) -> bool:
        """Whether the sync or the write is waiting for its reply."""
        return self._waiting_since is not None

    def check_now(self, now: float) -> None:
        self._due = min(self._due, now)

    def sync_sent(self, now: float) -> None:
        """Step 2: determine the newest touch that the reply to this sync will confirm."""
        self._waiting_since = now
        self._touched_at_after_sync = self._touched_at
        for sent_at, answered_at in self._acks:
            if answered_at + self._touch_delay <= now:
                self._touched_at_after_sync = max(self._touched_at_after_sync, sent_at)

    def other_reply_received(self, now: float) -> None:
        """Restart the timeout. Replies arrive in order, so the check was queued behind that request."""
        if self._waiting_since is not None:
            self._waiting_since = now

    def no_check_needed(self) -> None:
        """Record that the server has declared its acknowledgements reliable, as coord's servers do."""
        self.lease.acks_reliable = True
        self._waiting_since = None

    def sync_answered(self, now: float) -> None:
        """Record an ordinary reply to the sync. The caller must now send the write (step 3)."""
        self._distrust_acks(now)
        self._touched_at = max(self._touched_at, self._touched_at_after_sync)
        self._waiting_since = now

    def write_answered(self, committed: bool, now: float) -> None:
        """Finish the check and schedule the next one. This is also called if the sync has failed."""
        self._distrust_acks(now)
        self._waiting_since = None
        self._due = now + self._touch_delay
        if committed:
            self.lease.mark_verified(self._touched_at)
            if not self.lease.is_verified(now):  # a grant may be waiting
                self._due = min(self._due, self._next_forwarded_at)

    @property
    def _next_forwarded_at(self) -> float:
        """The earliest time at which a sync can confirm a newer touch, or inf if there is none."""
        newer = (answered_at for sent_at, answered_at in self._acks if sent_at > self._touched_at)
        return next(newer, inf) + self._touch_delay

    def on_timeout(self, now: float) -> bool:
        """Handle a late reply, and return whether the client should disconnect. It disconnects only if the
        server is known to need checks, so that an election does not disconnect all clients."""
        if self.lease.acks_reliable is False:
            return True
        if now <= self.wanted_until:
            self._distrust_acks(now)
        else:
            self._waiting_since = None  # no code depends on the session; the next ping probes again
        return False

    def _distrust_acks(self, now: float) -> None:
        if self.lease.acks_reliable is None:
            self.lease.distrust_acks(now)

    @property
    def _touch_delay(self) -> float:
        return self.lease.timeout * TOUCH_DELAY + TOUCH_SLACK_SECONDS


NOOP_WRITE: Final = encode_multi([(Op.CHECK, CheckVersionRequest("/", -1))])
"""A transaction that changes nothing, but is committed like any write."""
_NOT_COMMITTED: Final = (ErrorCode.SESSION_EXPIRED, ErrorCode.SESSION_MOVED)
"""A transaction that fails with any other error has still been committed to the transaction log."""


class LivenessRequests:
    """Builds the sync and the write of a check, and interprets their replies.

    The sync also probes the kind of server: coord replies to its special path with `ACK_PROBE_REPLY`. If a
    method returns a call, the session must send it before all queued requests.
    """

    def __init__(self, lease: SessionLease) -> None:
        self.check: Final = LivenessCheck(lease)
        self.call: Call | None = None  # the request in flight

    def tick(self, now: float) -> Call | None:
        """Return the request that is due. Raises `ConnectionLost` if the server cannot reach its leader."""
        return self._step(now) if now >= self.check.next_step else None

    def on_ping(self, now: float) -> Call | None:
        """Return a sync to send with the ping if the kind of server is still unknown, so that it is known
        before a lock needs it."""
        lease = self.check.lease
        unknown = lease.acks_reliable is None and lease.has_quorum
        return self._step(now) if unknown and not self.check.in_flight else None

    def _step(self, now: float) -> Call | None:
        if not self.check.in_flight:
            self.check.sync_sent(now)
            return self._new_call(Op.SYNC, ACK_PROBE_BODY)
        if self.check.on_timeout(now):
            raise ConnectionLost("the server cannot reach its leader")
        return None

    def on_reply(self, call: Call, error: int, frame: bytes, now: float) -> Call | None:
        """Process the reply to any call, and return the next request of the check, if any."""
        if call is not self.call:
            self.check.other_reply_received(now)
            return None
        self.call = None
        if error:
            self.check.write_answered(False, now)
        elif call.op == Op.MULTI:
            results = decode_multi_reply(frame, REPLY_HEADER_BYTES)
            # `results[0][1]` is the error code of the transaction's only operation.
            self.check.write_answered(bool(results) and results[0][1] not in _NOT_COMMITTED, now)
        elif is_from_coord(frame):
            self.check.no_check_needed()
        else:
            self.check.sync_answered(now)
            return self._new_call(Op.MULTI, NOOP_WRITE)
        return None

    def _new_call(self, op: int, body: bytes) -> Call:
        self.call = Call(op, body, operation="liveness check")
        self.call.is_liveness_check = True
        self.call.abandoned = True  # no caller waits for it
        return self.call

    def disconnected(self) -> Call | None:
        """Abort the check, and return its unanswered call, if any."""
        self.check.disconnected()
        call, self.call = self.call, None
        return call
