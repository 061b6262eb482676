"""Keeps the sessions of *blocked* connections alive, or closes these connections if this member has stalled.

A connection is blocked while this member does not read from it, because its earlier requests wait for the
server (`Connection.waits_for_server`). The client's pings cannot arrive, so the member renews the session in
their place. A renewal takes the same path as a ping, and obeys the same rules.

The member cannot tell whether such a client is alive. If the others commit without this member, its renewals
would keep a dead client's locks indefinitely, and a live client would be better served elsewhere. A member
that stays behind the commits without applying any therefore closes its blocked connections.
"""

from __future__ import annotations

from typing import Final

from coord.limits import REPORT_INTERVAL_TICKS
from coord.replica.clients.connection import Connection
from coord.replica.clients.context import ConnectionContext
from coord.replica.clients.syncs import Syncs

STALLED_MEMBER_MS: Final = 3000
"""A member has stalled if it knows for this long of commits that it lacks, and applies none of them."""


class BlockedConnections:
    def __init__(self, context: ConnectionContext[Connection], syncs: Syncs) -> None:
        self._context = context
        self._syncs = syncs
        self._applied_zxid = 0  # at the previous check
        self._stalled_ms = 0

    def check(self, *, is_applying: bool) -> None:
        """Renew or close the blocked connections. Call this before each session report, and as often on the
        leader. `is_applying` tells whether a batch is being applied in steps."""
        context = self._context
        has_advanced = is_applying or context.machine.zxid != self._applied_zxid
        self._applied_zxid = context.machine.zxid
        if has_advanced or not self._is_behind():
            self._stalled_ms = 0
        else:
            self._stalled_ms += REPORT_INTERVAL_TICKS * context.expiry_tick_ms
        blocked = [connection for connection in context.connections if connection.waits_for_server]
        if self._stalled_ms > STALLED_MEMBER_MS:
            for connection in blocked:
                connection.close("this member has stalled while the others commit")
            return
        for connection in blocked:
            connection.kind.touch(connection)
        if blocked and not has_advanced and not context.peer.elected:
            self._syncs.probe()

    def _is_behind(self) -> bool:
        """Whether the ensemble has committed entries that this member has not applied.

        The leader sends neither proposals nor commits to a member that has too many unacknowledged proposals,
        so only the reply to a sync shows that the others continue. That reply also covers early commits,
        which may still wait for a disk. It therefore counts only if it is beyond this member's log.
        """
        peer = self._context.peer
        return peer.committed > self._context.machine.zxid or self._syncs.leader_zxid > peer.history.logged
