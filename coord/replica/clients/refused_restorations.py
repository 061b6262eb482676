"""Lets a session expire if its watches never fit, although each handshake would renew it. Sans-I/O.

Refusals less than a session timeout apart form a *series*. Between two series, the client may have restored
its watches at another member. A series of one timeout *bars* the session: this member closes each handshake,
until none has come for two timeouts. Each further refusal doubles that period, so that it outlasts the
client's round of all servers. docs/design/memory_limits.md has the reasons.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from coord.state.machine import Machine

SERIES_MAX: Final = 3
"""More series than this bar the session, because a slow round of many servers never forms a long one."""
REMEMBERED_TIMEOUTS: Final = 10
"""Earlier refusals no longer count once the client has been absent for this many timeouts."""


@dataclass(slots=True)
class _Refusals:
    series_began_ms: int
    last_refusal_ms: int
    last_attempt_ms: int
    series: int = 1
    barred_for_ms: int = 0
    """How long the session stays barred after its last attempt."""


class RefusedRestorations:
    """The replicated sessions whose last setWatches at this member was refused. Others hold no locks."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._sessions: dict[int, _Refusals] = {}

    def __len__(self) -> int:
        return len(self._sessions)

    def add(self, session_id: int, now_ms: int) -> None:
        """Record that the session's watches do not fit."""
        timeout_ms = self._machine.sessions.timeouts.get(session_id)
        if timeout_ms is None:
            return
        refusals = self._sessions.setdefault(session_id, _Refusals(now_ms, now_ms, now_ms))
        if now_ms - refusals.last_refusal_ms >= timeout_ms:
            refusals.series += 1
            refusals.series_began_ms = now_ms
        refusals.last_refusal_ms = refusals.last_attempt_ms = now_ms
        has_retried = now_ms - refusals.series_began_ms >= timeout_ms or refusals.series > SERIES_MAX
        if has_retried or refusals.barred_for_ms:
            refusals.barred_for_ms = 2 * (refusals.barred_for_ms or timeout_ms)

    def admits(self, session_id: int, now_ms: int) -> bool:
        """Record a handshake, and return whether it may resume the session."""
        refusals = self._sessions.get(session_id)
        if refusals is None:
            return True
        absent_ms = now_ms - refusals.last_attempt_ms
        refusals.last_attempt_ms = now_ms
        if absent_ms < refusals.barred_for_ms:
            return False
        if absent_ms >= REMEMBERED_TIMEOUTS * self._machine.sessions.timeouts.get(session_id, 0):
            self.forget(session_id)
        return True

    def forget(self, session_id: int) -> None:
        """Forget the refusals of a session that has restored its watches."""
        self._sessions.pop(session_id, None)

    def forget_ended(self) -> None:
        """Forget the sessions that have ended, including those whose end a snapshot has skipped."""
        alive = self._machine.sessions.timeouts
        self._sessions = {key: refusals for key, refusals in self._sessions.items() if key in alive}
