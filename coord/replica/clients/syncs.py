"""Handles sync requests: a quorum confirms that the leader still leads, and this member then catches up.

ZooKeeper's leader answers a sync at once, even if it has been replaced without knowing it, so a read after
the sync may be stale. Here the leader first pings a quorum. It replies with a zxid that covers everything
that any client may have seen by then, since a follower may learn of a commit before the leader does. The sync
is answered once this member has applied that zxid.

All syncs of one loop iteration share one request to the leader, identified by a *token*. All requests that
reach the leader in one iteration share one round of pings. Ten thousand syncs therefore cost little more than
one. After a leader change, unanswered requests are sent to the new leader.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from coord.replica.clients.connection import Connection
from coord.replica.clients.context import ConnectionContext
from coord.replica.members.replica_messages import Sync, Synced, send_message, send_to_leader
from coord.zab.interfaces import Link
from coord.zab.leading import Leading

_PROBE_TOKEN: Final = 0  # the tokens of clients' syncs start at 1


class Syncs:
    def __init__(self, context: ConnectionContext[Connection]) -> None:
        self._context, self._peer = context, context.peer
        self._unsent: list[Connection] = []  # the syncs of this iteration
        self._waiting: dict[int, list[Connection]] = {}  # by token, oldest first
        self._confirmed: deque[tuple[int, int]] = deque()  # (zxid that must be applied first, token)
        self._received: list[tuple[Link | None, int]] = []  # as leader, this iteration's (link, token)
        self._in_round: deque[tuple[int, int, Link | None, int]] = deque()  # (round, zxid, link, token)
        self._last_token = 0
        self.leader_zxid = 0
        """The zxid in the current leader's last reply to a `probe`, or 0."""

    @property
    def awaiting_quorum(self) -> int:
        """The number of requests that wait for this leader's quorum."""
        return len(self._in_round) + len(self._received) + bool(self._unsent)

    def request(self, connection: Connection) -> bool:
        """Return True if a sync is confirmed at once. Otherwise `Connection.synced` is called later."""
        peer = self._peer
        # An observer may already have applied a committed entry that this leader has not applied yet.
        has_applied_all = self._context.machine.zxid >= peer.committed
        if peer.leading and peer.quorum.reached([peer.my_id]) and has_applied_all:
            return True
        self._unsent.append(connection)
        return False

    def probe(self) -> None:
        """Ask the leader how far the ensemble has committed. The reply updates `leader_zxid`."""
        send_to_leader(self._peer, Sync(_PROBE_TOKEN))

    def resend(self) -> None:
        """Send the unanswered requests to the new leader."""
        for token in self._waiting:
            self._send_request(token)

    def begin_role(self) -> None:
        """Drop the requests and replies that belong to the previous role."""
        self._received.clear()
        self._in_round.clear()
        self._confirmed.clear()
        self.leader_zxid = 0

    def on_request(self, token: int, link: Link | None) -> None:
        """As leader, handle a request from a follower (`link`) or from this member (None). The leader and the
        requesting follower may already be a quorum, as they are among three voters."""
        role = self._peer.role
        if not isinstance(role, Leading):
            return
        if link is not None and role.is_confirmed_by(link):
            send_message(self._peer, link, Synced(token, role.maybe_committed))
        else:
            self._received.append((link, token))

    def on_reply(self, token: int, zxid: int) -> None:
        """Record the leader's confirmation that nothing after `zxid` was committed when it was asked."""
        if token == _PROBE_TOKEN:
            self.leader_zxid = zxid
        else:
            self._confirmed.append((zxid, token))

    def confirm(self) -> None:
        """Send new requests, and answer the confirmed and applied syncs. Called in each iteration."""
        if not (self._unsent or self._received or self._in_round or self._confirmed):
            return
        self._send_unsent()
        self._begin_round()
        role = self._peer.role
        while (
            self._in_round
            and isinstance(role, Leading)
            and role.is_ping_round_confirmed(self._in_round[0][0])
        ):
            _, zxid, link, token = self._in_round.popleft()
            if link is None:
                self.on_reply(token, zxid)
            else:
                send_message(self._peer, link, Synced(token, zxid))
        while self._confirmed and self._confirmed[0][0] <= self._context.machine.zxid:
            for connection in self._waiting.pop(self._confirmed.popleft()[1], ()):
                connection.synced()
        if self._unsent and self._context.has_joined:  # syncs that were queued behind the answered ones
            self.confirm()

    def _send_unsent(self) -> None:
        if self._unsent and self._context.has_joined:
            self._last_token += 1
            for connection in self._unsent:
                connection.cover_syncs()
            self._waiting[self._last_token], self._unsent = self._unsent, []
            self._send_request(self._last_token)

    def _send_request(self, token: int) -> None:
        if self._peer.elected:
            self.on_request(token, None)
        else:
            send_to_leader(self._peer, Sync(token))

    def _begin_round(self) -> None:
        role = self._peer.role
        if self._received and isinstance(role, Leading):
            number = role.start_ping_round()
            zxid = role.maybe_committed
            self._in_round.extend((number, zxid, link, token) for link, token in self._received)
            self._received.clear()
