"""All client connections of this member: admission, deadlines, the memory limit, and cleanup after a close.

This module enforces the limits that apply across connections. `handshake` opens their sessions. Deadlines are
counted in expiry ticks, each a tenth of `tickTime`.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Iterable
from typing import Final

from coord.internal.logs import fields
from coord.limits import HANDSHAKE_SECONDS
from coord.replica.clients.connection import Connection
from coord.replica.clients.context import ConnectionContext
from coord.replica.clients.handshake import Handshakes
from coord.replica.clients.memory_guard import MemoryUse
from coord.replica.clients.unreplicated_sessions import LocalSessions
from coord.replica.interfaces import UNIX_SOCKET_HOST, ConnectionPhase
from coord.replica.load_warnings import QuotaWarnings
from coord.replica.log_throttle import LogThrottle, RefusalLog
from coord.state.acl import SUPER
from coord.state.reads import READS
from coord.wire.records import MemoryStatus, in_hex

log = logging.getLogger("coord.server")

READER_SCAN_CLIENTS_MAX: Final = 200
"""Above this many clients, `has_only_writers` returns False: its scan would take longer than a disk write."""
RECENT_READ_MS: Final = 10_000
"""How long a client counts as reading after the reply to its last read."""
MEMORY_CHECK_TICKS: Final = 5
"""The interval at which the clients' memory is summed up, which takes a microsecond per client."""
COUNTED_PER_MS: Final = 20
"""While no memory is free, it is summed up more often: at this rate of connections and pending requests."""

_REFUSAL_MESSAGES: Final = {
    MemoryStatus.FULL: "the data fills the memory, so writes that add data are refused: stop the program "
    "that adds it, and delete data",
    MemoryStatus.EXHAUSTED: "the memory is exhausted, so all writes that add data are refused: stop the "
    "program that adds it, delete data, and restart this server to free its memory",
}


class ConnectedClients:
    def __init__(
        self, context: ConnectionContext[Connection], handshakes: Handshakes, local: LocalSessions
    ) -> None:
        self._context = context
        self._handshakes = handshakes
        self._local = local
        self._config = context.config
        self.connections = context.connections
        self._connections_of: Counter[str] = Counter()
        self._pending = PendingHandshakes()
        self._ticks_to_memory_check = MEMORY_CHECK_TICKS
        self._next_count_ms = 0
        self._throttle = LogThrottle()
        self._quota_warnings = QuotaWarnings()
        self.refusals = RefusalLog()

    def has_only_writers(self) -> bool:
        """Whether the loop may block on the disk without delaying a reader. It may if there is at most one
        client, or if no client's last reply was to a recent read; idle clients count as writers."""
        if len(self.connections) <= 1:
            return True
        if len(self.connections) > READER_SCAN_CLIENTS_MAX:
            return False
        since_ms = self._context.now_ms - RECENT_READ_MS
        all_stats = [connection.stats for connection in self.connections]
        return not any(stats.last_op in READS and stats.last_reply_ms >= since_ms for stats in all_stats)

    def admit(self, host: str, port: int) -> Connection | None:
        """Return a connection for a new client. Return None during a shutdown, or if the client's host has
        too many connections (`maxClientCnxns`) and none of them can be evicted."""
        if self._context.draining:
            return None
        limit = self._config.max_client_cnxns
        if limit and host != UNIX_SOCKET_HOST and self._connections_of[host] >= limit:
            message, now_ms = "too many connections from one host", self._context.now_ms
            self.refusals.warn(message, host, now_ms, maxClientCnxns=limit)
            if not self.evict_oldest(host):
                return None
        connection = Connection(self._context, (host, port), self._config.jute_maxbuffer)
        if self._config.skip_acl:
            connection.add_identities((SUPER,))
        self.connections[connection] = None
        self._connections_of[host] += 1
        self._pending.add(connection)
        self._context.set_deadline(connection, HANDSHAKE_SECONDS)
        return connection

    def evict_oldest(self, host: str | None = None) -> bool:
        """Close the oldest connection that has not sent a ConnectRequest, from `host` if that is given.
        Return False if there is none."""
        oldest = self._pending.oldest(host)
        if oldest is None:
            return False
        oldest.abort("the client has not opened a session, and other clients are waiting")
        return True

    def drain(self) -> None:
        """Begin a graceful shutdown: close each connection once its accepted requests are answered."""
        self._context.draining = True
        # Sessions that only this member knows become replicated ones, so that they survive the shutdown.
        upgrading = self._local.upgrade_all()
        for connection in list(self.connections):
            if connection.phase is ConnectionPhase.NEW or self._handshakes.is_waiting(connection):
                connection.close("")
            elif connection not in upgrading:
                connection.answer_pending()

    def forget(self, connection: Connection) -> None:
        """Remove a closed connection and its watches. Its session remains until it expires."""
        del self.connections[connection]
        context, session_id = self._context, connection.session_id
        if session_id in context.machine.sessions.timeouts and session_id not in context.sessions.closing:
            context.totals.connection_drop_count += 1
        host = connection.address[0]
        self._connections_of[host] -= 1
        if not self._connections_of[host]:
            del self._connections_of[host]
        context.ticks_left.pop(connection, None)
        self._pending.forget(connection)
        self._handshakes.forget(connection)
        if not context.watches.drop(connection):  # too many to remove at once, so the rest is removed later
            context.scheduler.add_cleanup(context.watches)
        if context.by_session.get(session_id) is connection:
            del context.by_session[session_id]
        reason = connection.close_reason
        if reason and session_id:
            log.info("connection closed", extra=fields(client=connection.name, reason=reason))
        elif reason:
            self.refusals.note(connection.name, host, reason, context.now_ms)

    def close_timed_out(self, session_ids: Iterable[int]) -> None:
        """Disconnect sessions that may have expired: no leader has acknowledged their recent activity."""
        for session_id in session_ids:
            connection = self._context.by_session.get(session_id)
            if connection is not None:
                connection.close(f"session {in_hex(session_id)} has timed out")

    def answer_pending(self) -> None:
        """Answer the requests that waited for a leader, or for a large log entry to be fully applied."""
        for connection in list(self.connections):
            connection.answer_pending()

    # -- time -----------------------------------------------------------------------------------------

    def expiry_tick(self) -> None:
        """Close the connections that have reached their deadline, and run the periodic checks."""
        context = self._context
        if context.sessions.is_leader:
            self._quota_warnings.check(context.machine.tree.quotas, context.now_ms)
        self._handshakes.renew_passwords()
        for connection in context.pacer.tick():
            connection.resume()
        self._ticks_to_memory_check -= 1
        if not self._ticks_to_memory_check:
            self._ticks_to_memory_check = MEMORY_CHECK_TICKS
            self._limit_memory()
            context.refused_restorations.forget_ended()
        if context.scheduler.queued_connects:  # suspend all deadlines: the server is causing the delay
            return
        for connection in list(context.ticks_left):
            context.ticks_left[connection] -= 1
            if context.ticks_left[connection] <= 0:
                self._on_deadline(connection)

    def close_leaderless(self, leaderless_ms: int) -> None:
        """Close connections so that their clients try another member. An open connection is closed after its
        session timeout without a leader. One that waits for its session is closed after the members' failure
        timeout, by which time a new leader should have been elected."""
        for connection in list(self.connections):
            if connection.read_only:
                continue  # read-only sessions need no leader
            if connection.phase is ConnectionPhase.OPEN and leaderless_ms > connection.timeout_ms:
                connection.close("this member has had no leader for too long")
            elif connection.phase is ConnectionPhase.OPENING and leaderless_ms > self._config.peer_timeout_ms:
                connection.close("this member has lost its leader")

    def _on_deadline(self, connection: Connection) -> None:
        if self._handshakes.is_waiting(connection):
            self._handshakes.time_out(connection)
        elif connection.phase is not ConnectionPhase.CLOSING:
            connection.close("the client did not open a session in time")
            self._context.totals.sessionless_connections_expired += 1
        elif connection.transport is not None:
            connection.transport.close("the client did not read its last reply")

    # -- memory ---------------------------------------------------------------------------------------

    def memory_measured(self, use: MemoryUse) -> None:
        """Adapt the limits on writes and on connections to a measurement of the server's memory."""
        context = self._context
        memory = context.memory
        was_short = memory.is_short
        memory.measured(use, lambda: sum(connection.memory_bytes for connection in self.connections))
        if not memory.is_short:
            context.watches.limit_to(math.inf)
        elif not was_short or context.now_ms >= self._next_count_ms:
            self._limit_memory()
        status = memory.status
        if status and self._throttle.is_due(kind=status, now_ms=context.now_ms):
            log.error(
                _REFUSAL_MESSAGES[status], extra=fields(used_bytes=use.used, limit_bytes=int(use.limit))
            )

    def _limit_memory(self) -> None:
        """Keep the clients within their shared limit. Only the largest is refused a watch, or closed."""
        context = self._context
        memory = context.memory
        usage = {connection: connection.memory_bytes for connection in self.connections}
        total = sum(usage.values())
        memory.counted(total)
        while total > memory.clients_bytes_max:
            largest = max(usage, key=usage.__getitem__)
            log.warning(
                "a client uses too much memory",
                extra=fields(client=largest.name, bytes=usage[largest], all_clients=total),
            )
            total -= usage.pop(largest)
            largest.abort("the client uses too much memory")
        if memory.is_short:
            context.watches.limit_to(memory.watches_bytes_max(max(usage.values(), default=0)))
            counted = sum(1 + connection.outstanding for connection in usage)
            self._next_count_ms = context.now_ms + counted // COUNTED_PER_MS


class PendingHandshakes:
    """The connections that have not sent a ConnectRequest yet, oldest first.

    At a connection limit, a new client evicts the oldest one, so idle connections cannot lock clients out.
    """

    def __init__(self) -> None:
        self._all: dict[Connection, None] = {}
        self._by_host: dict[str, dict[Connection, None]] = {}

    def add(self, connection: Connection) -> None:
        self._all[connection] = None
        self._by_host.setdefault(connection.address[0], {})[connection] = None

    def forget(self, connection: Connection) -> None:
        if connection in self._all:
            del self._all[connection]
            host = connection.address[0]
            del self._by_host[host][connection]
            if not self._by_host[host]:
                del self._by_host[host]

    def oldest(self, host: str | None = None) -> Connection | None:
        while candidates := self._all if host is None else self._by_host.get(host):
            first = next(iter(candidates))
            if first.phase is ConnectionPhase.NEW:
                return first
            self.forget(first)  # it has sent its ConnectRequest in the meantime
        return None
