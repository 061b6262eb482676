"""Counts the circumstances in which followers commit entries before the leader's history has ended."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from coord.zab.following import Following
from coord.zab.peer import Peer, Role


@dataclass
class _Attempt:
    """One role of a member."""

    peer: Peer
    role: Role
    committed: int
    logged: int
    was_truncated: bool = False
    is_committing: bool = False
    """Whether it has committed a part of the history, and the rest is still to come."""


class CatchUps:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self._attempts: dict[int, _Attempt] = {}
        self._former_leaders: dict[int, int | None] = {}  # of the members whose catch-up was interrupted

    def observe(self, member: int, peer: Peer) -> None:
        """Call this after each input that the member has handled."""
        attempt = self._attempts.get(member)
        if attempt is None or attempt.role is not peer.role:
            self._begin(member, peer, attempt)
            return
        if not isinstance(peer.role, Following) or peer.role.synchronized:
            attempt.is_committing = False
            return
        attempt.was_truncated |= peer.history.logged < attempt.logged
        attempt.logged = peer.history.logged
        if not attempt.is_committing and peer.committed > max(attempt.committed, peer.history.base):
            attempt.is_committing = True
            self.counts["catch-ups with commits"] += 1
            self.counts["catch-ups with commits after a truncation"] += attempt.was_truncated
            self.counts["catch-ups with commits at an observer"] += not peer.is_voter

    def _begin(self, member: int, peer: Peer, previous: _Attempt | None) -> None:
        self._attempts[member] = _Attempt(peer, peer.role, peer.committed, peer.history.logged)
        if previous is not None and previous.is_committing:
            self.counts["catch-ups with commits and a crash"] += previous.peer is not peer
            self._former_leaders[member] = previous.role.leader
        if peer.leader is not None and member in self._former_leaders:
            has_new_leader = self._former_leaders.pop(member) != peer.leader
            self.counts["catch-ups with commits and a change of leader"] += has_new_leader
