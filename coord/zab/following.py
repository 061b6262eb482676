"""`Following` is the role of a Zab peer that has found its leader. Observers have this role, too.

A follower has one link (connection) to its leader, and goes through three phases on it:

1. Discovery: it persists the leader's epoch, and then reports its own history.
2. Synchronization: it refuses a leader whose `Lineage` (a summary of its history) lacks a committed write.
   Otherwise it truncates what the leader lacks, appends what is missing, persists the history, makes the
   epoch current, and only then acknowledges. Meanwhile it commits what the leader marks (`EarlyCommit`).
3. Broadcast: it logs, persists and acknowledges each proposal, and advances the committed zxid.

The `Peer` defers every acknowledgement until all earlier writes are durable (ZOOKEEPER-3911, -4646, -4643).
An established follower may also serve observers in the leader's place, as their `ObserverMaster`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from enum import Enum, auto
from typing import Any, Final

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    Admit,
    Append,
    Commit,
    EarlyCommit,
    Hello,
    Install,
    Lineage,
    LinkMessage,
    MemberRole,
    NewEpoch,
    NewLeader,
    ObserverRegistered,
    Payload,
    Ping,
    Pong,
    Proposal,
    RegisterObserver,
    RelayedPayload,
    TransferLeadership,
    Truncate,
    Vote,
)
from coord.zab.core import PeerCore
from coord.zab.history import is_successor
from coord.zab.interfaces import Fetch, Link
from coord.zab.lineage import UNKNOWN, covers, missing_commit, reused_zxid
from coord.zab.observer_master import ObserverMaster
from coord.zab.timing import HANDSHAKE_STEPS


class LeaveReason(Enum):
    """Why a follower has left its leader because of a message."""

    LEADER_GAVE_UP = auto()
    INCOMPATIBLE = auto()  # the leader's epoch or history does not fit this member's
    UNUSABLE_SUCCESSOR = auto()  # the leader has named a successor that is unknown or may not lead


class Following:
    def __init__(self, peer: PeerCore, leader: int, *, seeded_voter: bool = False) -> None:
        """`seeded_voter` is set if this member is *seeded* (it has only the snapshot with which a migration
        from ZooKeeper starts), but its vote counts for this leader (see `election.seeded_vote_counts`)."""
        self._peer = peer
        self.leader = leader
        self.seeded_voter = seeded_voter
        self.link: Link | None = None
        self.established = False
        """Whether this member is synchronized and has received the first commit, so it may serve clients."""
        self.joined_zxid = 0
        """The end of the leader's history when this member finished synchronizing."""
        self.leave_reason: LeaveReason | None = None
        self._epoch = 0
        self._ticks_left = peer.timing.handshake_timeout
        self._handshake_steps = 0
        self._began_at = peer.ticks
        self.synchronized = False
        """Whether `NewLeader` has arrived, which ends the history and starts the broadcast phase."""
        self.observer_master: ObserverMaster | None = None
        """Serves observers; None if this follower does not accept any."""
        self._early_commit_zxid = 0  # entries up to this zxid are committed as soon as they are durable here

    @property
    def leader_is_alive(self) -> bool:
        """Whether a message from the leader has arrived within the timeout."""
        return self._ticks_left > 0

    @property
    def epoch(self) -> int:
        return self._epoch

    def begin(self) -> None:
        """Do nothing. The network layer opens a link to `leader`, and retries until this role ends."""

    def tick(self) -> None:
        self._ticks_left -= 1
        if self._ticks_left <= 0:
            self._peer.start_election()
        elif self.observer_master is not None:
            self.observer_master.tick()

    def receive_vote(self, sender: int, vote: Vote) -> None:
        if vote.state is not MemberRole.LOOKING:
            return
        peer = self._peer
        if sender == self.leader and not self.established and (self._epoch or vote.round > peer.round):
            # The leader gave up before it was established, or it has restarted after a power loss. The link
            # may not show that for a while.
            self._leave(LeaveReason.LEADER_GAVE_UP)
            peer.receive_vote(sender, vote)
            return
        state = MemberRole.FOLLOWING if peer.is_voter else MemberRole.OBSERVING
        if self.established:
            peer.send(sender, Vote(peer.round, self.leader, self._epoch, peer.history.durable, state))
        elif peer.disk_responsive:
            peer.repeat_final_vote(sender, state)

    def observer_link_opened(self, link: Link) -> bool:
        """Accept a link from an observer. Return False if this follower cannot serve it now."""
        if self.observer_master is None or link.member in self._peer.quorum.voters:
            return False
        if not self._peer.disk_responsive:
            return False
        self.observer_master.link_opened(link)
        return True

    def disconnect_observers(self) -> None:
        """Make the observers look for another follower. A follower whose disk hangs gets no more proposals,
        but it forwards the leader's pings, so its observers would not time out."""
        if self.observer_master is not None:
            for link in list(self.observer_master.learners):
                self.observer_master.link_closed(link)

    def handshake_advanced(self) -> None:
        """Renew the time for learning the epoch, because the leader or an observer master has answered."""
        self._handshake_steps += 1
        if not self._epoch and self._handshake_steps <= HANDSHAKE_STEPS:
            self._ticks_left = self._peer.timing.handshake_timeout

    def link_opened(self, link: Link, *, to_observer_master: bool = False) -> bool:
        if (link.member != self.leader and not to_observer_master) or self.link is not None:
            return False
        self.link = link
        peer = self._peer
        recovering = peer.durable_epochs.recovering and not self.seeded_voter
        peer.send(link, Hello(peer.epochs.accepted, not peer.is_voter, recovering))
        return True

    @property
    def links(self) -> Collection[Link]:
        """The link to the leader, if any, and the links of the observers that this follower serves."""
        observer_links: Collection[Link] = (
            () if self.observer_master is None else self.observer_master.learners
        )
        return observer_links if self.link is None else (self.link, *observer_links)

    def link_closed(self, link: Link) -> None:
        if link != self.link:
            if self.observer_master is not None:
                self.observer_master.link_closed(link)
            return
        self.link = None
        if self._epoch:
            self._peer.start_election()
        else:
            # The link is opened again, because the leader may not know yet that it leads. It may never lead,
            # so the renewals no longer count.
            self._ticks_left = self._began_at + self._peer.timing.handshake_timeout - self._peer.ticks

    def link_active(self, link: Link) -> None:
        if link != self.link:
            if self.observer_master is not None and link in self.observer_master.learners:
                self.observer_master.learners[link].idle_ticks = 0
            return
        if self.established:
            self._ticks_left = self._peer.timing.peer_timeout
        elif self._epoch:
            self._ticks_left = self._peer.timing.join_timeout  # renewed while a long history arrives
        elif self._peer.ticks - self._began_at < self._peer.timing.ping_renewal_limit:
            # The leader pings while it waits for a more distant voter. If this member left meanwhile, the
            # leader might never have both at once.
            self._ticks_left = self._peer.timing.handshake_timeout

    def receive(self, link: Link, message: LinkMessage) -> None:
        if link != self.link:
            if self.observer_master is not None and link in self.observer_master.learners:
                self.observer_master.receive(link, message)
            return
        self.link_active(link)
        _RECEIVE[type(message)](self, message)

    def receive_own(self, message: LinkMessage) -> None:
        pass

    def fetched(self, fetch: Fetch, snapshot: Install | None, proposals: Sequence[Proposal]) -> None:
        if self.observer_master is not None:
            self.observer_master.fetched(fetch, snapshot, proposals)

    def _acknowledge(self, message: LinkMessage) -> None:
        """Send `message` to the leader once all earlier writes are durable."""
        assert self.link is not None
        self._peer.send_after_persist(self.link, message)

    def _leave(self, reason: LeaveReason) -> None:
        self.leave_reason = reason
        self._peer.start_election()

    def _refuse(self, missing: int, theirs: Lineage) -> None:
        self.leave_reason = LeaveReason.INCOMPATIBLE
        self._peer.refuse(self.leader, missing, theirs)

    # -- discovery ------------------------------------------------------------------------------------

    def _on_new_epoch(self, message: NewEpoch) -> None:
        peer = self._peer
        if message.epoch < peer.epochs.accepted:
            self._leave(LeaveReason.INCOMPATIBLE)
            return
        counts = message.epoch > peer.epochs.accepted  # an epoch counts toward only one leader's quorum
        # If a seeded member's vote does not count for this leader, it does not record the epoch. Otherwise it
        # could later vote for the wrong candidate (see `election.seeded_vote_counts`).
        if counts and (self.seeded_voter or not peer.epochs.seeded):
            peer.set_epochs(peer.epochs._replace(accepted=message.epoch))
        self._epoch = message.epoch
        self._ticks_left = peer.timing.join_timeout
        self._acknowledge(AckEpoch(message.epoch, peer.epochs.current, peer.history.ends, counts))

    # -- synchronization -------------------------------------------------------------------------------

    def _on_lineage(self, theirs: Lineage) -> None:
        """Refuse a leader that lacks a commit: a quorum accepted its epoch, so some disk must be stale."""
        peer = self._peer
        ours = peer.lineage
        if missing := missing_commit(theirs, ours) or reused_zxid(theirs, ours):
            self._refuse(missing, theirs)
            return
        if not covers(theirs, ours.committed):
            peer.unverified_watermark = ours.committed  # the leader's lineage is too short to check
        peer.adopt_lineage(theirs)

    def _on_truncate(self, message: Truncate) -> None:
        if self._check_rollback(message.zxid):
            self._peer.truncate(message.zxid)

    def _on_install(self, message: Install) -> None:
        if self._check_rollback(message.zxid):
            self._peer.install(message)

    def _check_rollback(self, zxid: int) -> bool:
        """Refuse the leader and return False if going back to `zxid` would discard a committed write. This is
        the only check of a leader whose `Lineage` begins after this member's watermark."""
        peer = self._peer
        if zxid < peer.watermark:  # the highest zxid known to be committed, even before a restart
            self._refuse(peer.watermark, UNKNOWN)
        return peer.role is self

    def _on_append(self, message: Append) -> None:
        peer, proposal = self._peer, message.proposal
        if proposal.last_zxid <= peer.history.logged:
            return  # a duplicate, which a leader may send during synchronization
        if not is_successor(peer.history.logged, proposal.first_zxid):
            self._leave(LeaveReason.INCOMPATIBLE)  # a proposal is missing, so synchronize again
            return
        previous = peer.history.logged
        peer.log(proposal)
        if self.observer_master is not None:
            self.observer_master.logged(proposal, previous)
        if self.synchronized:
            self._acknowledge(Ack(proposal.last_zxid))

    def _on_new_leader(self, message: NewLeader) -> None:
        peer = self._peer
        if message.epoch != self._epoch or message.zxid != peer.history.logged:
            self._leave(LeaveReason.INCOMPATIBLE)
            return
        self.synchronized = True
        self.joined_zxid = message.zxid
        recovering = peer.epochs.recovering and not self.seeded_voter
        joined = peer.epochs._replace(accepted=message.epoch, current=message.epoch, recovering=recovering)
        peer.set_epochs(joined._replace(seeded=False))
        self._acknowledge(AckNewLeader(message.epoch, message.zxid))

    # -- broadcast ------------------------------------------------------------------------------------

    def _on_commit(self, message: Commit) -> None:
        if message.zxid > self._peer.history.logged:
            self._leave(LeaveReason.INCOMPATIBLE)
            return
        self._commit(message.zxid)
        if self.synchronized and not self.established:
            self.established = True
            self._peer.abstention_ticks = 0
            self._ticks_left = self._peer.timing.peer_timeout
            if self.link is not None and self._peer.policy.serves_observers and self._peer.is_voter:
                self.observer_master = ObserverMaster(self._peer, self.link, self._epoch)

    def _commit(self, zxid: int) -> None:
        self._peer.history.commit(zxid)
        if self.observer_master is not None:
            self.observer_master.committed()

    def _on_early_commit(self, message: EarlyCommit) -> None:
        if message.zxid > self._peer.history.logged:
            self._leave(LeaveReason.INCOMPATIBLE)
            return
        self._early_commit_zxid = message.zxid
        self.disk_reported()

    def disk_reported(self) -> None:
        """Commit the durable entries that an `EarlyCommit` has named. They are committed history, or lacked
        only this member's disk for a quorum.

        The `Ack` has already been sent, so the leader learns of the commit before any message that depends on
        it. A configuration change is committed only together with the next entry.
        """
        history = self._peer.history
        upto = min(self._early_commit_zxid, history.durable)
        if upto > history.committed and upto != self._peer.configurations.change_zxid:
            self._commit(upto)

    def _on_ping(self, message: Ping) -> None:
        assert self.link is not None
        self._peer.send(self.link, Pong(message.number))
        if self.observer_master is not None:
            self.observer_master.ping(message.number)

    def _on_admit(self, message: Admit) -> None:
        """End the recovery from an empty disk. The repeated `Ack` tells the leader that this is durable."""
        self._peer.set_epochs(self._peer.epochs._replace(recovering=False))
        self._acknowledge(Ack(self._peer.history.logged))

    def _on_transfer_leadership(self, message: TransferLeadership) -> None:
        """Follow the named member, or lead, without an election. The new leader still needs a quorum.

        An observer master also sends this message first on a new link, to name its own leader.
        """
        peer = self._peer
        if not self.established:
            if not self._epoch and message.leader != self.leader and peer.is_known(message.leader):
                peer.follow(message.leader)
            return
        if message.leader == peer.my_id and peer.may_lead:
            peer.lead()
        elif message.leader != peer.my_id and peer.is_known(message.leader):
            peer.follow(message.leader)
        else:
            self._leave(LeaveReason.UNUSABLE_SUCCESSOR)

    def _on_payload(self, message: Payload) -> None:
        assert self.link is not None
        self._peer.ready.payloads.append((self.link, message.data))

    def _on_observer_registered(self, message: ObserverRegistered) -> None:
        if self.observer_master is not None:
            self.observer_master.on_registered(message)

    def _on_relayed(self, message: RelayedPayload) -> None:
        if self.observer_master is not None:
            self.observer_master.forward_to_observer(message)

    def _ignore(self, message: LinkMessage) -> None:
        """Ignore a message for a leader. The sender will notice that this member does not lead."""


_RECEIVE: Final[dict[type, Callable[[Following, Any], None]]] = {
    NewEpoch: Following._on_new_epoch,
    Lineage: Following._on_lineage,
    Truncate: Following._on_truncate,
    Install: Following._on_install,
    Append: Following._on_append,
    NewLeader: Following._on_new_leader,
    Commit: Following._on_commit,
    EarlyCommit: Following._on_early_commit,
    Ping: Following._on_ping,
    Admit: Following._on_admit,
    TransferLeadership: Following._on_transfer_leadership,
    Payload: Following._on_payload,
    ObserverRegistered: Following._on_observer_registered,
    RelayedPayload: Following._on_relayed,
    RegisterObserver: Following._ignore,
    Hello: Following._ignore,
    AckEpoch: Following._ignore,
    AckNewLeader: Following._ignore,
    Ack: Following._ignore,
    Pong: Following._ignore,
}
