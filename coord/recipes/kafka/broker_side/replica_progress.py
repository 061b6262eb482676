"""The sans-I/O core of `FollowerTracker`: a partition's high watermark and the changes of its ISR.

docs/design/brokers.md defines the four rules. The *maximal ISR* is the stored in-sync replicas
(ISR) plus the followers whose addition is in progress. A *member* is a follower in the maximal ISR.

After each call, and at `next_deadline`, the owner calls `advance` and `begin_change`. It writes the change
that it gets, and passes the result to `finish_change`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

BACKOFF_SECONDS_MIN: Final = 1.0
BACKOFF_SECONDS_MAX: Final = 30.0

KEEPING_UP_SECONDS: Final = 1.0
"""A follower outside the maximal ISR is close to the leader if it reaches a target within this time."""

STEADY_TOLERANCE: Final = 0.1
"""Its lag is steady if the times that it needs for two targets in a row differ by at most this fraction."""


class IsrProposal(NamedTuple):
    add: dict[int, int]
    """The followers to add, with the broker epochs in which they have caught up."""
    remove: frozenset[int]


class _Target(NamedTuple):
    """A length that a follower must reach before the deadline."""

    length: int
    set_at: float
    deadline: float
    was_missed: bool = False
    """Whether a report has fallen short of it."""


@dataclass(slots=True)
class _Follower:
    id: int
    required_length: int
    """The length that it needs to join: that of the leader's initial log, or the one at its last removal."""
    broker_epoch: int = -1
    """The latest epoch that a report or its registration has shown."""
    entry_epoch: int | None = None
    """The latest broker epoch in which it counts as a member. None outside the maximal ISR."""
    length: int = 0
    has_reported: bool = False
    target: _Target | None = None
    is_keeping_up: bool = False
    """Whether it is close to the leader, or has a steady lag. This matters outside the maximal ISR."""
    lag_seconds: float = math.inf
    """The time that it needed for its previous target."""
    patience_seconds: float = KEEPING_UP_SECONDS
    """It stops keeping up if a report misses a target of this age."""
    backoff_seconds: float = 0.0
    backoff_until: float = -math.inf

    @property
    def is_member(self) -> bool:
        return self.entry_epoch is not None

    @property
    def deadline(self) -> float:
        return math.inf if self.target is None else self.target.deadline

    def forget_length(self) -> None:
        self.length = 0
        self.has_reported = False
        self.is_keeping_up = False
        self.lag_seconds = math.inf
        if not self.is_member:
            self.target = None

    def reach(self, target: _Target, now: float) -> None:
        """A follower that is copying a backlog reaches each target sooner than the last one. One with a
        steady lag never gets closer, so it can join only if the high watermark waits for it."""
        lag = now - target.set_at
        is_close = lag <= KEEPING_UP_SECONDS or not target.was_missed
        is_steady = math.isclose(lag, self.lag_seconds, rel_tol=STEADY_TOLERANCE)
        self.is_keeping_up = now < target.deadline and (is_close or is_steady)
        self.patience_seconds = KEEPING_UP_SECONDS + (lag if is_steady else 0)
        self.lag_seconds = lag
        self.target = None

    def miss(self, target: _Target, now: float) -> None:
        has_expired = now >= target.deadline
        if has_expired or now >= target.set_at + self.patience_seconds:
            self.is_keeping_up = False
        self.target = None if has_expired else target._replace(was_missed=True)

    def note_epoch(self, broker_epoch: int) -> None:
        if broker_epoch > self.broker_epoch:
            self.broker_epoch = broker_epoch
            self.forget_length()
            self.reset_backoff()

    def reset_backoff(self) -> None:
        self.backoff_seconds = 0.0
        self.backoff_until = -math.inf

    def back_off(self, now: float) -> None:
        self.backoff_seconds = min(max(2 * self.backoff_seconds, BACKOFF_SECONDS_MIN), BACKOFF_SECONDS_MAX)
        self.backoff_until = now + self.backoff_seconds


class ReplicaProgress:
    """The progress of a partition's replicas in one leader epoch. `token` is the zxid that wrote `isr`."""

    def __init__(
        self,
        *,
        leader: int,
        leader_epoch: int,
        token: int,
        isr: tuple[int, ...],
        length: int,
        max_lag: float,
        minimum: int = 1,
    ) -> None:
        self.length = length
        """The length of the leader's log."""
        self.high_watermark = 0
        self.isr = isr
        """The stored ISR."""
        self._leader = leader
        self._leader_epoch = leader_epoch
        self._token = token
        self._initial_length = length
        self._max_lag = max_lag
        self._minimum = minimum
        self._replicas: frozenset[int] = frozenset()
        self._registered: Mapping[int, int] = {}
        self._followers: dict[int, _Follower] = {}  # the other replicas and the members
        self._proposal: IsrProposal | None = None  # the write that is in progress
        self._admit_stored_isr()

    # -- the four rules -----------------------------------------------------------------------------

    def _replicated_length(self, now: float) -> int:
        """Rule 1: a write is replicated when the whole maximal ISR has it."""
        lengths = [follower.length for follower in self._awaited_followers(now)]
        return min([self.length, *lengths])

    def _can_join(self, follower: _Follower, now: float) -> bool:
        """Rule 2: a follower joins when it has every write that may have been acknowledged."""
        return self._is_qualified(follower, now) and follower.length >= self.high_watermark

    def _is_lagging(self, follower: _Follower, now: float) -> bool:
        """Rule 3: a member that misses its deadline is removed."""
        return now >= follower.deadline

    def _has_restarted(self, follower: _Follower) -> bool:
        """Rule 4: a member that has restarted is removed, because it may have lost its log."""
        return follower.entry_epoch is not None and follower.broker_epoch > follower.entry_epoch

    def _awaited_followers(self, now: float) -> list[_Follower]:
        """Return the followers for which the high watermark waits."""
        return [
            follower
            for follower in self._followers.values()
            if follower.is_member or self._is_about_to_join(follower, now)
        ]

    def _is_about_to_join(self, follower: _Follower, now: float) -> bool:
        return follower.is_keeping_up and now < follower.deadline and self._is_qualified(follower, now)

    def _is_qualified(self, follower: _Follower, now: float) -> bool:
        return (
            follower.has_reported
            and self._registered.get(follower.id) == follower.broker_epoch
            and now >= follower.backoff_until
            and follower.length >= follower.required_length
        )

    # -- inputs -------------------------------------------------------------------------------------

    def set_replicas(self, replicas: Collection[int], broker_epochs: Mapping[int, int]) -> None:
        """Record the partition's replicas, and the epochs of the registered brokers."""
        previous = self._replicas
        self._replicas = frozenset(replicas) - {self._leader}
        self._registered = broker_epochs
        for broker_id in previous - self._replicas:
            self._followers[broker_id].forget_length()
        self._drop_former_replicas()
        for broker_id in sorted(self._replicas):
            self._ensure_follower(broker_id)
        for follower in self._followers.values():
            follower.note_epoch(broker_epochs.get(follower.id, -1))

    def report_length(self, length: int) -> None:
        self.length = max(self.length, length)

    def report_follower(
        self, broker_id: int, length: int, *, broker_epoch: int, leader_epoch: int, now: float
    ) -> None:
        """Raises ValueError if a valid report exceeds the leader's length."""
        follower = self._followers.get(broker_id)
        if follower is None or leader_epoch != self._leader_epoch or broker_epoch < follower.broker_epoch:
            return
        if length > self.length:
            raise ValueError(
                f"the length of follower {broker_id} must be at most the leader's, {self.length}, got "
                f"{length}: call report_length() before a follower can get new entries, and truncate a "
                "follower's log before it reports this leader epoch"
            )
        follower.note_epoch(broker_epoch)
        if self._has_restarted(follower):
            return
        follower.length = max(follower.length, length) if follower.is_member else length
        follower.has_reported = True
        self._check_target(follower, now)
        if not follower.is_member and self._can_join(follower, now):
            follower.entry_epoch = broker_epoch

    def _check_target(self, follower: _Follower, now: float) -> None:
        """A member keeps a target until it reaches it, so that rule 3 applies."""
        target = follower.target
        if target is not None and follower.length >= target.length:
            follower.reach(target, now)
        elif target is not None and not follower.is_member:
            follower.miss(target, now)

    # -- outputs ------------------------------------------------------------------------------------

    def advance(self, now: float) -> None:
        """Give each follower that is behind a target, and raise the high watermark."""
        for follower in self._followers.values():
            needs_targets = follower.is_member or follower.has_reported
            if needs_targets and follower.target is None and follower.length < self.length:
                follower.target = _Target(self.length, now, now + self._max_lag)
        if len(self.isr) >= self._minimum:  # the stored ISR counts, because the controller sees no other
            self.high_watermark = max(self.high_watermark, self._replicated_length(now))

    def next_deadline(self, now: float) -> float:
        """Return the next time at which something can change without an input, or `math.inf`."""
        deadlines = [follower.deadline for follower in self._awaited_followers(now)]
        return min((deadline for deadline in deadlines if deadline > now), default=math.inf)

    def begin_change(self, now: float) -> IsrProposal | None:
        """Return the next write, or None if the ISR is up to date or a write is in progress."""
        if self._proposal is not None:
            return None
        add: dict[int, int] = {}
        remove: set[int] = set()
        for follower in self._members():
            if self._is_lagging(follower, now) or self._has_restarted(follower):
                remove.add(follower.id)
            elif follower.id not in self.isr:
                add[follower.id] = follower.broker_epoch
        if add or remove:
            self._proposal = IsrProposal(add, frozenset(remove))
        return self._proposal

    def lagging_in(self, proposal: IsrProposal) -> frozenset[int]:
        """Return the followers that the write removes although they have not restarted."""
        removed = [self._followers[broker_id] for broker_id in proposal.remove]
        return frozenset(follower.id for follower in removed if not self._has_restarted(follower))

    def finish_change(self, isr: tuple[int, ...], now: float) -> None:
        """Record the stored ISR that the write has returned."""
        proposal = self._proposal
        assert proposal is not None
        self._proposal = None
        for broker_id in proposal.add:
            follower = self._followers[broker_id]
            if broker_id in isr:
                follower.reset_backoff()
                continue
            if not self._has_restarted(follower):
                follower.back_off(now)
            self._leave(follower)
        for broker_id in {*self.isr, *proposal.remove}.difference(isr, [self._leader]):
            follower = self._followers[broker_id]
            follower.required_length = self.length
            self._leave(follower)
        self.isr = isr
        self._admit_stored_isr()
        self._drop_former_replicas()

    # -- membership ---------------------------------------------------------------------------------

    def _members(self) -> list[_Follower]:
        return [follower for follower in self._followers.values() if follower.is_member]

    def _ensure_follower(self, broker_id: int) -> _Follower:
        return self._followers.setdefault(broker_id, _Follower(broker_id, self._initial_length))

    def _admit_stored_isr(self) -> None:
        for broker_id in self.isr:
            if broker_id != self._leader and not (follower := self._ensure_follower(broker_id)).is_member:
                follower.entry_epoch = self._token

    def _leave(self, follower: _Follower) -> None:
        follower.entry_epoch = None
        follower.forget_length()

    def _drop_former_replicas(self) -> None:
        """Forget the brokers that are neither replicas nor members."""
        for follower in list(self._followers.values()):
            if follower.id not in self._replicas and not follower.is_member:
                del self._followers[follower.id]
