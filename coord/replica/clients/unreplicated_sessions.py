"""Sessions that exist only at this member, not in the transaction log: local and read-only sessions.

The member expires them itself. It counts their idle time in expiry ticks, each a tenth of `tickTime`.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator
from typing import Final

from coord.internal.logs import fields
from coord.limits import LOCAL_IDS_PER_BLOCK, READ_ONLY_AFTER_MS
from coord.replica.clients.connection import Connection
from coord.replica.clients.context import ConnectionContext, SessionKind, Writes
from coord.replica.clients.passwords import is_password_of, password_of
from coord.replica.clients.request_limits import creates_ephemerals
from coord.replica.clients.request_router import RequestRouter
from coord.replica.clients.session_tracker import IS_LOCAL, is_read_only, new_read_only_id, new_session_id
from coord.replica.interfaces import ConnectionPhase
from coord.replica.members.replica_messages import RequestLocalIds, send_to_leader
from coord.state.feature_levels import LOCAL_SESSIONS
from coord.state.sessions import ExpiryQueue
from coord.wire.records import WRITES, ConnectRequest, CreateSessionRequest, Op, in_hex


class UnreplicatedSessions:
    def __init__(self, tick_ms: int) -> None:
        self._tick_ms = tick_ms
        self._expiry = ExpiryQueue()
        self.connections: dict[int, Connection] = {}  # by session id; a session may outlive its connection

    def clear(self) -> None:
        self._expiry = ExpiryQueue()
        self.connections.clear()

    def __len__(self) -> int:
        return len(self.connections)

    def bind(self, connection: Connection, session_id: int, timeout_ms: int) -> None:
        """Open or resume the session on this connection."""
        previous = self.connections.get(session_id)
        if previous is not None:
            previous.close(f"session {in_hex(session_id)} was resumed on another connection")
        self.connections[session_id] = connection
        # Add one tick, because the first tick may come at once.
        self._expiry.add(session_id, -(-timeout_ms // self._tick_ms) + 1)

    def touch(self, connection: Connection) -> bool:
        """Record activity on the connection's session. Return False if the session has ended."""
        return self._expiry.touch(connection.session_id)

    def remove(self, session_id: int) -> Connection | None:
        """Forget the session, and return its last connection."""
        self._expiry.remove(session_id)
        return self.connections.pop(session_id, None)

    def ms_left(self) -> Iterator[tuple[int, int]]:
        """Yield each session's id and the time in ms until it expires if it stays idle."""
        return ((session_id, ticks * self._tick_ms) for session_id, ticks in self._expiry.ticks_left())

    def expiry_tick(self, kind: str) -> None:
        """Close the sessions that have been idle for too long. `kind` names them in log messages."""
        for session_id in self._expiry.tick():
            connection = self.connections[session_id]
            if connection.waits_for_server:  # not idle: this server has stopped reading the client's pings
                self._expiry.renew(session_id)
            else:
                del self.connections[session_id]
                connection.close(f"{kind} session {in_hex(session_id)} has expired")


log = logging.getLogger("coord.server")

_LOGGED: Final = WRITES - {Op.CLOSE_SESSION}
"""The requests of a local session that go through the transaction log. A closeSession is not among them: it
is submitted only if an earlier write is pending or has upgraded the session."""
_MARKED: Final = frozenset(map(int, _LOGGED - {Op.RECONFIG}))  # the opcodes that get `IS_LOCAL`


class LocalSessions:
    """Local sessions (`localSessionsEnabled`) cost the ensemble nothing until they need an ephemeral znode.

    - The leader allocates their ids in blocks. A member without ids opens replicated sessions instead.
    - Their writes are marked with `IS_LOCAL`, and the leader proposes them without a session. A reconfig is
      not marked, because the leader replaces it with another entry (`Members.decide`).
    - A createSession with the session's id, before the first ephemeral create, *upgrades* it to a replicated
      session.

    docs/design/sessions.md ("Local sessions") shows that a write takes effect once, and never after expiry.
    """

    def __init__(self, context: ConnectionContext[Connection], requests: RequestRouter) -> None:
        self._context = context
        self._config = context.config
        self._machine = context.machine
        self._sessions, self._peer = context.sessions, context.peer
        self._requests = requests
        self._local = SessionKind(self._touch, _LOGGED, self._submit, self._end)
        self._upgrading = SessionKind(self._touch, WRITES, requests.submit)  # once the upgrade is submitted
        self._ids = range(0)
        self._table = UnreplicatedSessions(context.expiry_tick_ms)
        self._upgraded_at: dict[int, int] = {}  # by session id, when its upgrade was submitted, in ms
        self.connections = self._table.connections
        self.closing: dict[int, Connection] = {}
        """Closed sessions whose last writes are pending. They cannot be resumed here, but the client may try
        at another member (`on_moved`)."""

    def __len__(self) -> int:
        return len(self._table)

    # -- ids ------------------------------------------------------------------------------------------

    @property
    def _are_enabled(self) -> bool:
        config, machine = self._config, self._machine
        # `zookeeper_passwords` prepares a migration to ZooKeeper, which receives only replicated sessions.
        is_configured = (
            config.is_ensemble and config.local_sessions_enabled and not machine.sessions.zookeeper_passwords
        )
        return is_configured and machine.feature_level >= LOCAL_SESSIONS

    def refill_ids(self) -> None:
        """Request a new block of ids if the current one is half used."""
        if self._are_enabled and len(self._ids) < LOCAL_IDS_PER_BLOCK // 2:
            if self._sessions.is_leader:
                self.add_ids(self._sessions.allocate_local_ids())
            else:
                send_to_leader(self._peer, RequestLocalIds())

    def add_ids(self, first: int) -> None:
        """Use the block of ids that begins at `first`. 0 means that the leader has none left."""
        if first:
            self._ids = range(first, first + LOCAL_IDS_PER_BLOCK)

    # -- sessions -------------------------------------------------------------------------------------

    def open(self, connection: Connection, timeout_ms: int) -> bool:
        """Open a new local session. Return False if the client needs a replicated session instead."""
        if not self._ids or not self._are_enabled:
            return False
        number, self._ids = self._ids[0], self._ids[1:]
        self.bind(connection, new_session_id(self._peer.my_id, number), timeout_ms)
        return True

    def bind(self, connection: Connection, session_id: int, timeout_ms: int) -> None:
        """Open or resume the session on this connection."""
        self._table.bind(connection, session_id, timeout_ms)
        log.info(
            "local session opened",
            extra=fields(session=in_hex(session_id), client=connection.name, timeout_ms=timeout_ms),
        )
        password = password_of(session_id, self._machine.secret)
        connection.open_session(session_id, timeout_ms, password, self._local)

    def _touch(self, connection: Connection) -> bool:
        if self._table.touch(connection):
            return True
        connection.close(f"local session {in_hex(connection.session_id)} has expired")
        return False

    def _end(self, connection: Connection) -> None:
        """Handle a closeSession. The connection closes after the reply."""
        session_id = connection.session_id
        self._table.remove(session_id)
        if session_id in self._upgraded_at:  # an earlier connection has submitted an upgrade
            self._requests.submit_for(connection, session_id, [(Op.CLOSE_SESSION, b"")])
        connection.close("")

    def on_moved(self, session_id: int) -> None:
        """Close a session whose client has connected to another member."""
        connection = self._table.remove(session_id) or self.closing.pop(session_id, None)
        if connection is not None:
            connection.close(f"session {in_hex(session_id)} has moved to another member")

    def ms_left(self) -> Iterator[tuple[int, int]]:
        return self._table.ms_left()

    def expiry_tick(self) -> None:
        """Expire idle sessions. Called only while there is a leader."""
        if not self._context.scheduler.queued_connects:  # a queued connection may resume an idle session
            self._table.expiry_tick("local")
        for session_id, connection in list(self.closing.items()):
            if connection.phase is not ConnectionPhase.OPEN:
                del self.closing[session_id]
        self.refill_ids()

    # -- writes and upgrades --------------------------------------------------------------------------

    def _submit(self, connection: Connection, writes: Writes) -> None:
        self._requests.submit(connection, self._marked(connection, writes))

    def _marked(self, connection: Connection, writes: Writes) -> Writes:
        """Return a local session's writes in the form that the leader gets. If one of them creates an
        ephemeral znode, an upgrade is inserted before it."""
        marked: Writes = []
        may_upgrade = self._config.local_sessions_upgrading_enabled
        for index, (op, body) in enumerate(writes):
            if may_upgrade and creates_ephemerals(op, body):
                return [*marked, self._upgrade(connection), *writes[index:]]
            if op == Op.CLOSE_SESSION:  # it was queued behind other writes
                self._table.remove(connection.session_id)
                self.closing[connection.session_id] = connection
                is_upgraded = connection.session_id in self._upgraded_at  # or the upgrade is pending
                # Without an upgrade there is no replicated session to close. A no-op only orders the reply.
                marked.append((op if is_upgraded else Op.NOOP, b""))
            else:
                marked.append((op + IS_LOCAL if op in _MARKED else op, body))
        return marked

    def _upgrade(self, connection: Connection) -> tuple[int, bytes]:
        """Return the upgrade request, and treat the connection's later writes as a replicated session's."""
        connection.set_session_kind(self._upgrading)
        self._upgraded_at.setdefault(connection.session_id, self._context.now_ms)
        return Op.CREATE_SESSION, CreateSessionRequest(connection.timeout_ms).encode()

    def upgrade_all(self) -> Collection[Connection]:
        """Upgrade all sessions before a shutdown, so that they can move to another member. Return the
        connections that wait for their upgrade."""
        if not self._config.local_sessions_upgrading_enabled or not self._context.is_serving:
            return ()
        waiting = [
            connection for connection in self.connections.values() if connection.phase is ConnectionPhase.OPEN
        ]
        for connection in waiting:
            if connection.kind is self._local:
                upgrade = self._upgrade(connection)
                self._requests.submit_for(connection, connection.session_id, [upgrade])
        return frozenset(waiting)

    def clear(self) -> None:
        """End all sessions before a snapshot is installed. The member would not learn which of them were
        upgraded or moved in the entries that it skips."""
        self._table.clear()
        self._upgraded_at.clear()

    def finish_upgrade(self, session_id: int) -> tuple[Connection | None, int]:
        """Remove the session from the local table after its createSession was applied. Return its connection
        if it was local, and the time at which the upgrade was submitted."""
        requested_ms = self._upgraded_at.pop(session_id, 0)
        return self._table.remove(session_id), requested_ms


class ReadOnlyMode:
    """Read-only mode (`readonlymode.enabled`): a leaderless member serves clients that accept stale data.

    - The mode begins after some time without a leader. It ends when there is a leader again; the connections
      are then closed, so that their clients reconnect for a regular session.
    - Read-only sessions own no znodes, and their ids never collide with regular ones. `Connection` rejects
      their writes.
    - Clients see the entries that the member knows to be committed.
    - A member that has not joined a leader since its start does not offer this mode.
    - A regular or local session is never resumed. It is not reported as expired either, because only a leader
      can decide that.

    docs/design/sessions.md ("Read-only mode") gives the reasons for the last two rules.
    """

    def __init__(self, context: ConnectionContext[Connection], first: int) -> None:
        """`first` is the seed of the session ids. It differs between runs of the member."""
        self._context, self._machine = context, context.machine
        self._next = first
        self._table = UnreplicatedSessions(context.expiry_tick_ms)
        self._kind = SessionKind(self._table.touch, end=self._end)
        self._has_warned = False  # that the mode needs a leader first
        self.active = False

    def __len__(self) -> int:
        return len(self._table)

    def leaderless_tick(self, leaderless_ms: int) -> None:
        """Enter the mode if there has been no leader for long enough, and expire idle sessions."""
        config = self._context.config
        is_due = leaderless_ms >= max(READ_ONLY_AFTER_MS, config.tick_time_ms)
        if config.read_only_mode_enabled and is_due and not self.active:
            if self._context.has_ever_joined:
                self._begin()
            else:
                self._warn_of_no_first_leader()
        self._table.expiry_tick("read-only")

    def _begin(self) -> None:
        self.active = True
        log.warning("no leader: serving read-only clients", extra=fields(zxid=f"0x{self._machine.zxid:x}"))

    def _warn_of_no_first_leader(self) -> None:
        """Warn once, unless this member is catching up with a leader or is a read replica."""
        if self._has_warned or self._context.peer.leader is not None or self._context.config.reader_of:
            return
        self._has_warned = True
        log.warning(
            "not serving read-only clients, because this member has had no leader since it started",
            extra=fields(to_recover="start the other voters, or repair the network"),
        )

    def end(self) -> None:
        """Leave the mode and close all read-only sessions, because there is a leader again."""
        self.active = False
        for connection in self._table.connections.values():
            connection.close("there is a leader again, so read-only sessions are closed")
        self._table.clear()

    # -- sessions -------------------------------------------------------------------------------------

    def connect(self, connection: Connection, request: ConnectRequest, timeout_ms: int) -> None:
        """Handle a ConnectRequest in this mode. `timeout_ms` is within the configured limits."""
        session_id, zxid = request.session_id, self._machine.zxid
        if not request.read_only:
            connection.close("without a leader, only clients that accept read-only sessions are served")
        elif request.last_zxid_seen > zxid:
            connection.close(
                f"the client has seen zxid 0x{request.last_zxid_seen:x}, but this server is only at "
                f"0x{zxid:x}"
            )
        elif session_id == 0:
            self._open(connection, self._new_id(), timeout_ms)
        elif not is_read_only(session_id) or session_id in self._machine.sessions:
            connection.close(f"session {in_hex(session_id)} cannot be resumed without a leader")
        elif session_id not in self._table.connections:
            connection.refuse_session(f"read-only session {in_hex(session_id)} has expired or never existed")
        elif not is_password_of(session_id, request.password, self._machine.secret):
            connection.refuse_session(f"wrong password for session {in_hex(session_id)}")
        else:
            self._open(connection, session_id, timeout_ms)

    def _end(self, connection: Connection) -> None:
        """Handle a closeSession. The connection closes after the reply."""
        self._table.remove(connection.session_id)
        connection.close("")

    def _open(self, connection: Connection, session_id: int, timeout_ms: int) -> None:
        self._table.bind(connection, session_id, timeout_ms)
        log.info(
            "read-only session opened",
            extra=fields(session=in_hex(session_id), client=connection.name, timeout_ms=timeout_ms),
        )
        password = password_of(session_id, self._machine.secret)
        connection.open_session(session_id, timeout_ms, password, self._kind, read_only=True)

    def _new_id(self) -> int:
        while True:
            self._next += 1
            session_id = new_read_only_id(self._context.peer.my_id, self._next)
            if session_id not in self._table.connections:
                return session_id
