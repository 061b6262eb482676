"""Passes the writes of this member's clients to the leader, which proposes them.

A follower forwards them, and a leader adds them to its next batch. Each write stays pending here until it is
applied. After a leader change, the pending writes are sent again, in order.
"""

from __future__ import annotations

from coord.replica.clients.connection import Connection
from coord.replica.clients.context import ConnectionContext, Writes
from coord.replica.clients.write_queues import PendingRequests, SubmittedRequests, take_batch
from coord.replica.interfaces import ConnectionPhase
from coord.replica.members.replica_messages import Forward, send_to_leader
from coord.wire.log_entry import Request
from coord.wire.records import Op
from coord.zab.interfaces import Link

_RECONFIG = int(Op.RECONFIG)
_CLOSE_SESSION = int(Op.CLOSE_SESSION)


class RequestRouter:
    def __init__(
        self, context: ConnectionContext[Connection], submitted: SubmittedRequests, run: int
    ) -> None:
        """`submitted` collects a leader's next proposal. `run`, 23 random bits, distinguishes this run of the
        member from its other runs."""
        self._context = context
        self._peer = context.peer
        self._sessions = context.sessions
        self._submitted = submitted
        self.pending = PendingRequests[Connection](self._peer.my_id, run)
        self.unsent: list[Request] = []  # submitted in this iteration, and not yet passed on by `flush`

    def submit(self, connection: Connection, writes: Writes) -> None:
        """Add a client's writes to the next proposal. `Connection.committed` gets the results."""
        self.submit_for(connection, connection.session_id, writes)
        if _CLOSE_SESSION in dict(writes):
            self._sessions.closing.add(connection.session_id)

    def submit_for(self, connection: Connection, session_id: int, writes: Writes) -> None:
        """Like `submit`, for a session that may not be open on the connection yet."""
        self.unsent += self.pending.add(connection, session_id, connection.identities, writes)

    def resend(self) -> None:
        """Submit the pending writes again, because the new leader's applied history does not have them."""
        self.unsent.clear()  # these requests are in `pending`, too
        for request, connection in list(self.pending):
            if connection.phase in (ConnectionPhase.OPEN, ConnectionPhase.OPENING):
                self.unsent.append(request)
            else:
                self.pending.drop(request[1])  # by request number

    def flush(self) -> None:
        """Pass the unsent writes to the leader. Without a leader, they stay pending until `resend`."""
        unsent, self.unsent = self.unsent, []
        if not self._context.has_joined:
            return
        has_reconfig = _RECONFIG in [request[2] for request in unsent]  # a reconfig must be sent alone
        for requests in [[request] for request in unsent] if has_reconfig else [unsent]:
            if self._peer.elected:
                self.accept(requests)
            else:
                self._forward(requests)

    def _forward(self, requests: list[Request]) -> None:
        while requests:
            send_to_leader(self._peer, Forward(take_batch(requests)))

    def accept(self, requests: list[Request], link: Link | None = None) -> None:
        """Add requests to this leader's next proposal; a reconfig gets its own. `link` is the connection
        to the follower that forwarded them, or None for this member's own clients."""
        member = link.member if link else self._peer.my_id
        requests = self._sessions.refuse_moved(requests, member)  # moved sessions get SESSION_MOVED errors
        if requests and requests[0][2] == _RECONFIG:
            self._submitted.add_reconfig(requests[0], link)
        else:
            self._submitted.add(requests, link)
