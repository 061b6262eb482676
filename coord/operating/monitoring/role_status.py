"""Describes a member's role: its Zab phase, its metrics, and why it is not serving. Sans-I/O."""

from __future__ import annotations

from collections.abc import Mapping

from coord.operating.monitoring.metric_formats import Metric, gauge
from coord.replica.members.membership_changes import spare_voters, stalled_members
from coord.replica.replica import Replica
from coord.wire.server_status import describe_missing_votes
from coord.zab.election import Looking
from coord.zab.following import Following
from coord.zab.leading import Leading
from coord.zab.learner import LearnerPhase
from coord.zab.peer import Peer


def peer_state_of(peer: Peer) -> str:
    """Return ``looking``, or the role and the Zab phase, such as ``following - synchronization``."""
    role = peer.role
    if not isinstance(role, Leading | Following):
        return "looking"
    if peer.elected:
        activity = "leading"
    elif peer.is_voter:
        activity = "following"
    else:
        activity = "observing"
    if role.established:
        return f"{activity} - broadcast"
    return f"{activity} - {'synchronization' if role.epoch else 'discovery'}"


def observers_of(peer: Peer) -> dict[int, int]:
    """Return the last acknowledged zxid of each non-voting member that replicates from this member, by id."""
    role = peer.role
    source = role.observer_master if isinstance(role, Following) else role
    if source is None or isinstance(source, Looking):
        return {}
    return {
        learner.member: learner.acknowledged_zxid
        for learner in source.learners.values()
        if learner.phase is LearnerPhase.ACTIVE and learner.member not in peer.quorum.voters
    }


def role_metrics_of(replica: Replica, now_ms: int, *, disk_hangs: bool = False) -> list[Metric]:
    """Return the metrics of an ensemble member, under ZooKeeper's names where it has them. A leader has
    additional ones. `now_ms` is on the replica's monotonic clock. `disk_hangs` is about its own disk."""
    peer, change = replica.peer, replica.leader_change
    leaderless_ms = change.times.leaderless_ms(now_ms)
    membership = replica.members.current
    observer_count = len(membership.members.keys() - membership.voters)
    metrics = [
        gauge("quorum_size", "voting members", len(peer.quorum.voters)),
        gauge("listed_observers", "members that the configuration lists as observers", observer_count),
        gauge("time_without_leader", "time without a leader so far, in ms; 0 if there is one", leaderless_ms),
        gauge(
            "missing_guards",
            "security settings that other members have and this member lacks",
            len(replica.members.missing_security().get(peer.my_id, ())),
        ),
    ]
    if peer.leader is not None:
        metrics.append(gauge("leader_id", "id of the leader", peer.leader))
    if isinstance(peer.role, Following):
        # An observer master is a follower that relays the leader's proposals to observers.
        if peer.role.observer_master is not None:
            stalled = stalled_members(peer.role.observer_master, replica.config)
            observers = len(observers_of(peer).keys() - stalled)
            metrics.append(
                gauge("synced_observers", "observers that replicate from this follower", observers)
            )
        elif peer.role.link is not None and peer.role.link.member != peer.leader:
            master = peer.role.link.member
            metrics.append(gauge("observer_master_id", "id of this observer's upstream follower", master))
    if isinstance(peer.role, Leading):
        metrics += _leader_metrics(replica, peer.role, now_ms, disk_hangs=disk_hangs)
    return metrics


def _leader_metrics(replica: Replica, role: Leading, now_ms: int, *, disk_hangs: bool) -> list[Metric]:
    peer = replica.peer
    stalled = stalled_members(role, replica.config)
    active = [
        learner
        for learner in role.learners.values()
        if learner.phase is LearnerPhase.ACTIVE and learner.member not in stalled
    ]
    followers = {
        learner.member
        for learner in active
        if learner.member in peer.quorum.voters and not learner.recovering
    }
    voting = len(followers)
    last, low, high = replica.totals.proposal_sizes
    return [
        gauge("learners", "members that are connected to this leader", len(role.learners)),
        gauge("synced_followers", "followers that vote and have the leader's history", voting),
        gauge(
            "spare_voters",
            "number of voters that can fail without a loss of quorum",
            spare_voters(peer.quorum, followers if disk_hangs else followers | {peer.my_id}),
        ),
        # Non-voting followers count as observers, and so do voters that are recovering from an empty disk.
        gauge("synced_non_voting_followers", "followers without a vote: see synced_observers", 0),
        gauge("synced_observers", "synchronized members that have no vote", len(active) - voting),
        gauge("pending_syncs", "syncs that wait for a quorum", replica.syncs.awaiting_quorum),
        gauge(
            "leader_uptime",
            "time since this member became the leader, in ms",
            now_ms - replica.leader_change.joined_ms,
        ),
        gauge("last_proposal_size", "bytes of the last proposal", last),
        gauge("min_proposal_size", "bytes of the smallest proposal", low),
        gauge("max_proposal_size", "bytes of the largest proposal", high),
    ]


def why_waiting(replica: Replica, unreachable: Mapping[int, str]) -> str:
    """Return why a member is not serving, such as "no quorum; it cannot reach 2 (Connection refused)".
    `unreachable` has the reason for each member to which this one cannot connect."""
    peer = replica.peer
    status = peer.status()
    if (refusal := status.refusal) is not None:
        return f"its history has diverged from that of leader {refusal.leader}"
    loss = replica.members.why_recovering or "its disk was empty, damaged or an old copy"
    if status.lacks_vote and peer.has_live_leader:
        return f"{loss}, so it has no vote until leader {peer.leader} admits it"
    if peer.leader is not None and not peer.elected:
        return f"it is synchronizing with the elected leader {peer.leader}"
    voters = peer.quorum.voters
    unreachable_voters = {
        member: reason for member, reason in sorted(unreachable.items()) if member in voters
    }
    without_vote = [member for member in replica.members.without_vote() if member != peer.my_id]
    if peer.elected:
        why = "it was elected and is waiting for a quorum"
    elif status.abstains:
        why = "it could not keep a quorum synchronized, and is waiting for another leader"
    elif status.lacks_vote:
        why = f"{loss}, so it needs either a leader or all voters"
        if not status.is_new:  # Only new members can bootstrap an ensemble.
            why = f"{loss}, so it has no vote until a leader admits it"
    elif not peer.quorum.reached(voters.difference(unreachable_voters, without_vote)):
        why = "no quorum"
    else:
        why = "it is looking for a leader"
    if without_vote:
        why = f"{why}; {describe_missing_votes(without_vote)}"
    names = ", ".join(f"{member} ({reason})" for member, reason in unreachable_voters.items())
    return f"{why}; it cannot reach {names}" if names else why
