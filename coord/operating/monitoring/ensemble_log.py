"""Logs what operators need to know about a member's ensemble: elections and membership changes.

The consensus code logs nothing itself. `RoleLog` therefore examines this member's Zab state (`Peer`) after
each loop iteration, and derives the reason for a role change from the last state of the old role. A role is
*established* once synchronization has ended. In an election, a follower logs::

    lost the leader, looking for one leader=3 epoch=1 reason="the connection has closed" round=2 …
    joining a leader leader=2 round=2
    following leader=2 epoch=2 zxid=0x100000005 sync_method=diff
"""

from __future__ import annotations

import logging
import shlex
from collections.abc import Mapping
from typing import Final

from coord.config.membership import Membership
from coord.internal.logs import fields
from coord.limits import BATCH_REQUESTS_MAX
from coord.replica.log_throttle import REPEAT_INTERVAL_MS
from coord.replica.members.membership_changes import (
    is_outdated,
    membership_in_file,
    own_line_to_add,
    restrictive_server_line,
)
from coord.replica.replica import Replica
from coord.zab.election import Looking
from coord.zab.following import Following, LeaveReason
from coord.zab.leading import Leading
from coord.zab.learner import LearnerPhase
from coord.zab.peer import Peer, Role

log = logging.getLogger("coord.peers")

LEADERLESS_MS: Final = 30_000
"""After this time without a leader, a member logs a warning that explains how to recover."""
DISTANCE_ADVICE: Final = "if the members are far apart, increase heartbeatInterval on all of them"


class RoleLog:
    """Logs changes of this member's role and of the configuration, and counts diff and snapshot syncs."""

    def __init__(self, replica: Replica, disconnect_reasons: Mapping[int, str]) -> None:
        """`disconnect_reasons` says, by member id, why the last connection to that member was closed."""
        self._replica = replica
        self._peer = replica.peer
        self._disconnect_reasons = disconnect_reasons
        self._role: Role | None = None
        self._round = 0  # the election round in which `_role` began
        self._established = False
        self._was_recovering = self._peer.epochs.recovering
        self._members = replica.config.membership
        self._warn_at_ms: int | None = None

    def update(self) -> None:
        """Log what has changed since the previous loop iteration."""
        role = self._peer.role
        if role is not self._role:
            self._log_new_role(self._role, role)
            self._role, self._established = role, False
        if not self._established and isinstance(role, Leading | Following) and role.established:
            self._established = True
            self._log_established(role)
        if self._established:
            self._warn_at_ms = None
        else:
            self._warn_if_leaderless()
        # An observer may be recovering for good, so the cheap check of the epochs comes before the status.
        if self._was_recovering and not self._peer.epochs.recovering and self._peer.status().may_vote:
            self._was_recovering = False
            if self._peer.is_voter:
                log.info("this member is now a voter")
        present = self._replica.members.current
        if present is not self._members and self._replica.has_joined:
            before, self._members = self._members, present
            if present != before:
                self._members_changed(before)

    def _warn_if_leaderless(self) -> None:
        """Explain once a minute how to recover from a lost quorum, if this member has data to salvage."""
        now_ms, last_zxid = self._replica.now_ms, self._peer.history.durable
        if self._warn_at_ms is None:
            self._warn_at_ms = now_ms + LEADERLESS_MS
        elif now_ms >= self._warn_at_ms and last_zxid and not self._replica.config.reader_of:
            self._warn_at_ms = now_ms + REPEAT_INTERVAL_MS
            log.warning(
                "this member still has no leader",
                extra=fields(
                    voters=",".join(map(str, sorted(self._peer.quorum.voters))),
                    **self._missing_votes(),
                    zxid=f"0x{last_zxid:x}",
                    to_recover="start the other voters, or repair the network. Only if at least half of the "
                    "voters have permanently lost their data, stop all members and run `coord salvage` on "
                    "each",
                    hint=DISTANCE_ADVICE,
                ),
            )

    def _missing_votes(self) -> dict[str, str]:
        """Return the log field that lists the recovering voters, if there are any."""
        ids = ",".join(map(str, self._replica.members.without_vote()))
        return {"without_vote": ids} if ids else {}

    def _members_changed(self, before: Membership) -> None:
        """Log the new configuration. zoo.cfg is ignored after the bootstrap, so warn if it differs: with the
        command that adds this server if it is new or has moved, and otherwise with the correct lines."""
        present = self._members
        log.info(
            "current members",
            extra=fields(ids=",".join(map(str, present.members)), version=f"{present.version:x}"),
        )
        if self._replica.config.reader_of:
            return  # This is a read replica; its parent server warns.
        file = membership_in_file(self._replica.config)
        if not present.version:  # the list comes from zoo.cfg, and is not replicated
            return
        if line := restrictive_server_line(self._replica.config, present):
            log.warning(
                "the client address in zoo.cfg differs from this server's line in the ensemble's "
                "configuration: copy that line into the file, remove any conflicting clientPortAddress, and "
                "restart the server",
                extra=fields(right_line=line),
            )
        me = self._peer.my_id
        if before.version and me in before.members and me not in present.members:
            log.info("this server was removed from the ensemble: it can be stopped")
        elif self._replica.config.joins:
            pass  # A member that was started with --join corrects its own entry.
        elif line := own_line_to_add(file, present, me):
            command = shlex.join(["coord", "reconfig", "--add", line])
            log.warning(
                "the ensemble's configuration does not list this server with its current settings",
                extra=fields(to_add_it=command),
            )
        elif is_outdated(file, present):
            log.warning(
                "the server lines in zoo.cfg differ from the ensemble's configuration and are ignored",
                extra=fields(right_lines=" ".join(present.lines())),
            )

    def _log_new_role(self, old: Role | None, role: Role) -> None:
        round_ = self._peer.status().round
        had_election, self._round = round_ != self._round, round_
        transfer = {}
        if isinstance(role, Looking) or (had_election and isinstance(old, Following | Leading)):
            self._log_election(old)  # it may have begun and ended within one iteration
        elif isinstance(old, Following | Leading):
            old_leader = "this member" if isinstance(old, Leading) else f"member {old.leader}"
            transfer = {"reason": f"{old_leader} is transferring the leadership"}
        if isinstance(role, Leading):
            log.info("elected to lead", extra=fields(round=round_, **transfer))
        elif isinstance(role, Following):
            log.info("joining a leader", extra=fields(leader=role.leader, round=round_, **transfer))

    def _log_election(self, old: Role | None) -> None:
        if isinstance(old, Following):
            event = "lost the leader" if old.established else "gave up joining a leader"
            reason = why_leader_lost(old, self._disconnect_reasons)
            hint = {} if old.epoch else {"hint": DISTANCE_ADVICE}
            self._log_looking(
                f"{event}, looking for one", leader=old.leader, epoch=old.epoch, reason=reason, **hint
            )
        elif isinstance(old, Leading):
            event = "stepped down" if old.established else "gave up leading"
            reason = why_stepped_down(old, self._peer)
            self._log_looking(f"{event}, looking for a leader", epoch=old.epoch, reason=reason)
            if self._peer.status().abstains:
                log.warning(
                    "this member cannot keep a quorum synchronized, so it lets another member lead",
                    extra=fields(
                        check="the members' disks, and whether the network loses large packets (MTU)"
                    ),
                )
        else:
            self._log_looking("looking for a leader")

    def _log_looking(self, message: str, **details: object) -> None:
        status = self._peer.status()
        zxid = self._peer.history.durable
        details["round"] = status.round
        if status.may_vote:
            details |= {"vote_epoch": status.durable_epochs.current, "vote_zxid": f"0x{zxid:x}"}
        log.info(message, extra=fields(**details, **self._missing_votes()))

    def _log_established(self, role: Leading | Following) -> None:
        epoch, zxid = role.epoch, f"0x{role.joined_zxid:x}"
        if isinstance(role, Leading):
            members = ",".join(map(str, sorted(_active_members(role, self._peer))))
            log.info("leading", extra=fields(epoch=epoch, zxid=zxid, members=members))
        else:
            sync_mode = self._replica.sync_mode
            self._replica.totals.snap_count += sync_mode == "snap"
            self._replica.totals.diff_count += sync_mode != "snap"
            leader = role.leader
            log.info("following", extra=fields(leader=leader, epoch=epoch, zxid=zxid, sync_method=sync_mode))


_LEAVE_REASONS: Final = {
    LeaveReason.LEADER_GAVE_UP: "the elected member gave up or restarted before this member had synchronized",
    LeaveReason.INCOMPATIBLE: "the leader's history or epoch is incompatible with this member's",
    LeaveReason.UNUSABLE_SUCCESSOR: "the leader has named a successor that is unknown or cannot lead",
}


def why_leader_lost(role: Following, disconnect_reasons: Mapping[int, str]) -> str:
    if role.leave_reason is not None:
        return _LEAVE_REASONS[role.leave_reason]
    if not role.leader_is_alive:
        if role.established:
            return "the leader timed out"
        return (
            "synchronization timed out" if role.epoch else "the elected member did not start leading in time"
        )
    if role.link is None:
        return disconnect_reasons.get(role.leader) or "the connection has closed"
    return "this process was paused"


def why_stepped_down(role: Leading, peer: Peer) -> str:
    if (epoch := peer.status().highest_epoch_seen) > role.epoch:
        return f"a member has accepted epoch {epoch}"
    if role.skips_epochs:
        return "the fencing tokens are being raised"
    if role.transferring:
        return "leadership transfer"
    if not role.established:
        return "no quorum followed in time, or a member has more history"
    if peer.status().abstains:
        return "the followers keep timing out"
    if not role.has_active_quorum():
        return "lost contact with the quorum"
    if role.zxids_left <= BATCH_REQUESTS_MAX:
        return "the epoch's zxids are exhausted"
    return "this process was paused"


def _active_members(role: Leading, peer: Peer) -> set[int]:
    """Return the ids of the leader and of the followers and observers that are synchronized with it."""
    active = {learner.member for learner in role.learners.values() if learner.phase is LearnerPhase.ACTIVE}
    return active | {peer.my_id}
