"""`Leading` is the role of the Zab peer that orders all requests.

A leader has one epoch, in which it goes through Zab's three phases (Junqueira, Reed, Serafini 2011):

1. Discovery: a quorum reports its accepted epochs. The leader chooses a newer one, and a quorum acknowledges
   it, each member with its history. The leader steps down if an electable member has a more recent history,
   by (current epoch, last zxid). It ignores the histories of members that cannot lead. Entries that only
   they have are uncommitted, and stepping down would not help, because the next leader would lack them, too.
2. Synchronization: the leader persists the epoch first (`election.seeded_vote_counts` relies on this order).
   It then makes each follower's history equal to its own; a `Learner` tracks each follower. Once a quorum has
   the history and the epoch on disk, the history is committed and the leader is *established*. No disk waits
   meanwhile: the followers save the leader's lineage during the first step, and the leader during the second.
3. Broadcast: proposals get consecutive zxids, and are committed once a quorum has them on disk.

The leader sends itself the same acknowledgements that it needs from its followers, after its own disk write.
It steps down if it loses contact with a quorum. If it cannot synchronize a quorum, or if a quorum keeps
timing out (see `flapping`), it also abstains from the next election (see `election`). A *link* is the
connection to one follower or observer.

A *recovering* follower started with an empty disk, and counts toward no quorum. It regains its vote in two
steps. First, the leader commits an entry that it proposed after the follower connected, and then *admits* the
follower by sending `Admit`. Second, the follower persists that it is no longer recovering, and confirms this
with an `Ack`. The leader counts the follower from that `Ack` on. `learner` explains why this is safe.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    Hello,
    Install,
    LinkMessage,
    MemberRole,
    NewEpoch,
    Payload,
    Ping,
    Pong,
    Proposal,
    RegisterObserver,
    RelayedPayload,
    TransferLeadership,
    Vote,
)
from coord.zab.configuration import quorum_zxid
from coord.zab.core import PeerCore
from coord.zab.history import COUNTER_MAX, counter_of, epoch_of
from coord.zab.interfaces import Fetch, Link
from coord.zab.learner import Learner, LearnerPhase
from coord.zab.observer_master import Routes
from coord.zab.timing import HANDSHAKE_STEPS


class _EarlyCommits:
    """Tells a follower that would complete a quorum to commit as soon as its own write has finished.

    This saves a round trip. docs/design/consensus.md ("Early commits") explains why it is safe.
    """

    def __init__(self, peer: PeerCore) -> None:
        self._peer = peer
        self.highest_sent = 0
        """The last zxid that a follower may have committed early."""

    def on_ack(self, zxid: int, learners: Iterable[Learner], acknowledged: Mapping[int, int]) -> None:
        """After an acknowledgement of `zxid`, send `EarlyCommit` to each follower that would now complete a
        quorum. `acknowledged` maps each member to its last acknowledged zxid."""
        peer = self._peer
        for learner in learners:
            member = learner.member
            if learner.commit_sent >= zxid or not learner.commits_early or member not in peer.quorum.voters:
                continue
            if acknowledged.get(member, 0) < zxid:
                upto = min(quorum_zxid(peer.quorum, {**acknowledged, member: zxid}), learner.sent)
                if upto != peer.configurations.change_zxid:  # a commit never ends at a configuration change
                    self.highest_sent = max(self.highest_sent, upto)
                    learner.send_early_commit(peer, upto)


class Leading:
    def __init__(self, peer: PeerCore) -> None:
        assert peer.may_vote, "a member without a vote cannot lead"
        self._peer = peer
        self.leader = peer.my_id
        self.epoch = 0
        self.previous_epoch = peer.epochs.current  # no leader was established between this and `epoch`
        self.established = False
        self.joined_zxid = 0
        """The end of the history when the epoch was established."""
        self.learners: dict[Link, Learner] = {}
        self.links: Collection[Link] = self.learners  # the network layer closes all other links
        self.routes: Routes = Routes(peer)  # the links, plus logical ones to observers that followers serve
        self._accepted: dict[int, int] = {peer.my_id: peer.epochs.accepted}  # each voter's accepted epoch
        self._handshake_steps: dict[int, int] = {}  # by voter
        self._epoch_acks: set[int] = set()
        self._epoch_agreed = False  # a quorum has sent `AckEpoch`
        self._leader_acks: set[int] = set()  # the members that have sent `AckNewLeader`
        self._stalled: set[int] = set()  # the members that have lost a link on which nothing arrived any more
        self._acknowledged: dict[int, int] = {}  # the last zxid that each member has acknowledged
        self._last_zxid = 0
        self._early = _EarlyCommits(peer)
        self._ticks = 0
        self._step_began = 0  # the tick at which the current step of discovery or synchronization began
        self.last_ping = 0
        """The number of the latest ping."""
        self.transferring = False
        """Whether a leadership transfer is in progress. The leader accepts no proposals in the meantime."""
        self.skips_epochs = False
        """Whether this leader has stepped down because of `Peer.skip_epochs`."""
        self._transfer_ticks = 0
        self._next_transfer_tick = 0
        self._successor: int | None = None  # the member that was told to lead next

    def begin(self) -> None:
        self._peer.abstention_ticks = 0
        self._choose_epoch()

    # -- queries and commands --------------------------------------------------------------------------

    @property
    def leader_is_alive(self) -> bool:
        """Always true, because a leader that loses contact with its quorum steps down."""
        return True

    @property
    def next_zxid(self) -> int:
        return self._last_zxid + 1

    @property
    def maybe_committed(self) -> int:
        """The zxid beyond which no member has committed anything or answered a client. It can exceed the
        leader's own committed zxid, because a follower may commit first (`EarlyCommit`)."""
        return max(self._early.highest_sent, self._peer.committed)

    @property
    def zxids_left(self) -> int:
        return COUNTER_MAX - counter_of(self._last_zxid)

    @property
    def awaits_joint_quorum(self) -> bool:
        """Whether the last proposal is a configuration change that the old or the new quorum still lacks."""
        peer = self._peer
        change_zxid = peer.configurations.change_zxid
        if not peer.configurations.is_joint or peer.committed >= change_zxid:
            return False
        return quorum_zxid(peer.quorum, self._acknowledged) < change_zxid

    @property
    def needs_entry_for_admission(self) -> bool:
        """Whether a recovering follower needs another entry to regain its vote: nothing was proposed since it
        connected (at the zxid `hello_zxid`), or since it was admitted (at the zxid `admission_zxid`)."""
        logged = self._peer.history.logged
        return (
            self.established
            and not self.transferring
            and any(
                learner.recovering
                and learner.phase is LearnerPhase.ACTIVE
                and logged in (learner.hello_zxid, learner.admission_zxid)
                for learner in self.learners.values()
            )
        )

    def propose(self, proposal: Proposal) -> None:
        assert self.established, "a leader proposes only in an established epoch"
        assert not self.transferring
        assert not self.awaits_joint_quorum
        assert proposal.first_zxid == self._last_zxid + 1
        assert epoch_of(proposal.last_zxid) == self.epoch, "the epoch has no room for it"
        self._last_zxid = proposal.last_zxid
        previous = self._peer.history.logged
        self._peer.log(proposal)
        self._peer.ack_after_persist(Ack(proposal.last_zxid))
        for learner in self.learners.values():
            if learner.receives_proposals:
                learner.offer(self._peer, proposal, previous)

    def transfer_leadership(self) -> None:
        """Stop accepting proposals, name a fully caught-up follower as the successor, and then follow it. If
        no follower takes over within `Timing.peer_timeout`, this member continues to lead."""
        self.transferring = True
        self._transfer_ticks = 0
        self._announce_successor()

    def try_leadership_transfer(self) -> None:
        """Start a transfer if a follower could take over. Attempts block proposals, so they are throttled.

        This is called while the leader's disk hangs. A leader that is not established does not try: all disks
        may be slow, and a slow ensemble still works.
        """
        if (
            self.established
            and not self.transferring
            and self._ticks >= self._next_transfer_tick
            and self._successors()
        ):
            self._next_transfer_tick = self._ticks + 10 * self._peer.timing.peer_timeout
            self.transfer_leadership()

    def _successors(self) -> list[Learner]:
        return [learner for learner in self.learners.values() if learner.could_lead(self._peer)]

    def _announce_successor(self) -> None:
        if not self.transferring or self._successor is not None or not self.established:
            return
        ready = [
            learner.member
            for learner in self._successors()
            if self._acknowledged.get(learner.member, 0) >= self._peer.history.logged
        ]
        if ready:
            self._successor = max(ready)
            for link, learner in self.learners.items():
                if learner.phase is LearnerPhase.ACTIVE:
                    self._peer.send(link, TransferLeadership(self._successor))

    def start_ping_round(self) -> int:
        """Ping all followers, and return the round's number. If a quorum answers (`is_ping_round_confirmed`),
        this member was still the leader after this call."""
        self._ping()
        return self.last_ping

    def is_confirmed_by(self, link: Link) -> bool:
        """Whether the follower on `link` and this member form a quorum. A message on that link then proves
        that this member was still the leader when the message was sent."""
        return link in self.learners and self._are_quorum([self.learners[link]])

    def is_ping_round_confirmed(self, number: int) -> bool:
        return self._are_quorum(learner for learner in self.learners.values() if learner.last_pong >= number)

    # -- events ----------------------------------------------------------------------------------------

    def tick(self) -> None:
        peer, timing = self._peer, self._peer.timing
        self._ticks += 1
        for link, learner in list(self.learners.items()):
            if learner.tick(timing):
                self._time_out(learner)
            elif link not in self.routes:  # it has moved to an observer master
                self._drop(link)
            elif learner.phase is LearnerPhase.ACTIVE:
                learner.send_commit_reminder(peer, self._acknowledged.get(learner.member, 0))
        if self.transferring:
            self._transfer_ticks += 1
            if self._transfer_ticks > timing.peer_timeout:
                self.transferring, self._successor = False, None
            self._announce_successor()
        elif self.established and not self._is_member:
            self.transfer_leadership()
        if self._ticks % timing.ping == 0 and (self.established or self._ticks > timing.peer_timeout // 2):
            self._ping()
        if self.established:
            if peer.quorum.reached(peer.flapping.members(peer.ticks, timing)):
                peer.abstain()
            elif not self.has_active_quorum():
                peer.start_election()
        elif self._ticks - self._step_began >= (
            timing.join_timeout if self._quorum_has_epoch() else timing.hello_timeout
        ):
            self._on_join_timeout()

    def receive_vote(self, sender: int, vote: Vote) -> None:
        if vote.state is not MemberRole.LOOKING:
            return
        peer = self._peer
        if self.established or self._epoch_agreed:
            answer = Vote(peer.round, peer.my_id, self.epoch, peer.history.durable, MemberRole.LEADING)
            peer.send(sender, answer)
        else:
            peer.repeat_final_vote(sender, MemberRole.LEADING)

    def handshake_advanced(self, member: int) -> None:
        """Leave time for the next step of a voter that is opening its link, if its `Hello` is needed."""
        if self.epoch or member in self._accepted or member not in self._peer.quorum.voters:
            return
        self._handshake_steps[member] = self._handshake_steps.get(member, 0) + 1
        if self._handshake_steps[member] <= HANDSHAKE_STEPS:
            self._step_began = max(self._step_began, self._ticks - self._peer.timing.handshake_timeout)

    def link_opened(self, link: Link) -> bool:
        for older in [other for other in self.learners if other.member == link.member]:
            self._drop(older)
        self.routes.add(link)
        self.learners[link] = Learner(link, commits_early=self._peer.policy.commits_early)
        return True

    def link_closed(self, link: Link) -> None:
        if link not in self.learners:
            return
        self._drop(link)
        if self._successor is not None:
            # The other members already follow the successor. The successor closes its link once it has
            # received `TransferLeadership`, so this member can now follow it, too.
            if link.member == self._successor:
                self._peer.follow(self._successor)
        elif self.established and not self.has_active_quorum():
            self._peer.start_election()

    def link_active(self, link: Link) -> None:
        if link in self.learners:
            self.learners[link].idle_ticks = 0

    def receive(self, link: Link, message: LinkMessage) -> None:
        learner = self.learners.get(link)
        if learner is None or link not in self.routes:
            return
        learner.idle_ticks = 0
        _RECEIVE.get(type(message), Leading._ignore)(self, learner, message)

    def receive_own(self, message: LinkMessage) -> None:
        """Count this member's own acknowledgement, which is durable now."""
        match message:
            case Ack(zxid):
                self._count_ack(self._peer.my_id, zxid)
            case AckEpoch(epoch) if epoch == self.epoch:
                self._count_epoch(self._peer.my_id)
            case AckNewLeader(epoch) if epoch == self.epoch:
                self._step_began = self._ticks
                self._peer.save_lineage()
                for learner in self._waiting_learners():
                    learner.synchronize(self._peer, epoch)
                self._count_leader(self._peer.my_id)

    def fetched(self, fetch: Fetch, snapshot: Install | None, proposals: Sequence[Proposal]) -> None:
        learner = self.learners.get(fetch.link)
        if learner is not None:
            learner.fetched(self._peer, self.epoch, fetch.after, snapshot, proposals)

    # -- discovery ------------------------------------------------------------------------------------

    def _choose_epoch(self) -> None:
        peer = self._peer
        if not peer.quorum.reached(self._accepted):
            return
        self.epoch = max(peer.highest_epoch_seen, *self._accepted.values()) + 1
        peer.set_epochs(peer.epochs._replace(accepted=self.epoch))
        peer.ack_after_persist(AckEpoch(self.epoch, peer.epochs.current, peer.history.ends))
        for link, learner in self.learners.items():
            if learner.phase is LearnerPhase.HELLO_RECEIVED:
                self._propose_epoch(link, learner)

    def _propose_epoch(self, link: Link, learner: Learner) -> None:
        learner.phase = LearnerPhase.DISCOVERY
        self._peer.send(link, NewEpoch(self.epoch))

    def _on_hello(self, learner: Learner, message: Hello) -> None:
        if learner.phase is not LearnerPhase.CONNECTED:
            return
        learner.phase = LearnerPhase.HELLO_RECEIVED
        learner.recovering = message.recovering
        learner.has_vote = not message.recovering  # the quorum itself ignores observers
        learner.hello_zxid = self._peer.history.logged
        if message.accepted > self.epoch > 0:
            # The follower can never accept this epoch, so elect again and choose a newer one.
            self._peer.highest_epoch_seen = max(self._peer.highest_epoch_seen, message.accepted)
            self._peer.start_election()
        elif self.epoch:
            self._propose_epoch(learner.link, learner)
        elif learner.has_vote:
            self._accepted[learner.member] = message.accepted
            self._choose_epoch()

    def _on_ack_epoch(self, learner: Learner, message: AckEpoch) -> None:
        peer = self._peer
        if learner.phase is not LearnerPhase.DISCOVERY or message.epoch != self.epoch:
            return
        theirs = (message.current, message.ends[-1] if message.ends else 0)  # its epoch and last zxid
        may_lead = learner.has_vote and learner.member in peer.quorum.electable
        if not self._epoch_agreed and may_lead and theirs > (peer.epochs.current, peer.history.logged):
            if peer.recently_refused(learner.member):
                self._drop(learner.link)  # it lacked a committed write when it led, so it must not count
            else:
                peer.start_election()  # the follower's history is more recent, so another member must lead
            return
        learner.ends = message.ends
        learner.phase = LearnerPhase.WAITING
        if peer.durable_epochs.current == self.epoch:
            learner.synchronize(peer, self.epoch)
        elif self._epoch_agreed:
            learner.send_lineage(peer)
        elif learner.has_vote and message.counts:  # False if the follower had already accepted this epoch
            self._count_epoch(learner.member)

    def _count_epoch(self, member: int) -> None:
        """Count an `AckEpoch`. With a quorum, make the epoch current."""
        peer = self._peer
        self._epoch_acks.add(member)
        if self._epoch_agreed or not peer.quorum.reached(self._epoch_acks):
            return
        self._epoch_agreed = True
        self._step_began = self._ticks
        self._last_zxid = self.epoch << 32
        peer.begin_epoch(self.epoch)
        peer.ack_after_persist(AckNewLeader(self.epoch, peer.history.logged))
        for learner in self._waiting_learners():
            learner.send_lineage(peer)

    # -- synchronization -------------------------------------------------------------------------------

    def _waiting_learners(self) -> list[Learner]:
        return [learner for learner in self.learners.values() if learner.phase is LearnerPhase.WAITING]

    def _on_ack_new_leader(self, learner: Learner, message: AckNewLeader) -> None:
        if learner.phase is not LearnerPhase.SYNCHRONIZED or message.epoch != self.epoch:
            return
        learner.phase = LearnerPhase.ACTIVE
        self._stalled.discard(learner.member)
        established_before = self.established
        if learner.has_vote:
            # This message also acknowledges proposals: those in flight may lack only this member.
            self._count_ack(learner.member, message.zxid)
            self._count_leader(learner.member)
        if established_before:
            # Send the latest commit, not the one that matches the acknowledgement. Otherwise the follower
            # would never learn what was committed in between (a gap in the Zab paper).
            learner.send_commit(self._peer)

    def _count_leader(self, member: int) -> None:
        """Count an `AckNewLeader`. With a quorum, the leader is established."""
        peer = self._peer
        self._leader_acks.add(member)
        if self.established or not peer.quorum.reached(self._leader_acks):
            return
        self.established = True
        self.joined_zxid = peer.history.logged
        peer.history.commit(peer.history.logged)
        self._broadcast_commit()

    # -- broadcast ------------------------------------------------------------------------------------

    def _on_ack(self, learner: Learner, message: Ack) -> None:
        if learner.confirms_admission(message.zxid):
            learner.recovering, learner.has_vote = False, True
        if learner.has_vote and message.zxid > self._acknowledged.get(learner.member, 0):
            self._count_ack(learner.member, message.zxid)
        sent_before = learner.sent
        if not learner.acknowledged(self._peer, message.zxid):  # also sends the proposals that were held back
            self._drop(learner.link)  # they are no longer in memory, so it must synchronize again
        elif learner.sent > sent_before and learner.phase is LearnerPhase.ACTIVE:
            learner.send_commit(self._peer)  # the proposals just sent may already be committed
        self._announce_successor()

    def _count_ack(self, member: int, zxid: int) -> None:
        self._acknowledged[member] = zxid
        if not self.established:
            return
        history, configurations = self._peer.history, self._peer.configurations
        before = history.committed
        upto = min(quorum_zxid(configurations.quorum, self._acknowledged), history.logged)
        # The commit point never stops at a configuration change. It passes the change when the next entry is
        # committed; only then may the old voters leave.
        if upto != configurations.change_zxid:
            history.commit(upto)
        if history.committed > before:
            self._broadcast_commit()
            if not self.transferring and not self._is_member:
                self.transfer_leadership()
        self._early.on_ack(zxid, self.learners.values(), self._acknowledged)

    def _broadcast_commit(self) -> None:
        for learner in self.learners.values():
            if learner.phase is LearnerPhase.ACTIVE:
                learner.send_commit(self._peer)

    def _on_pong(self, learner: Learner, message: Pong) -> None:
        learner.last_pong = max(learner.last_pong, message.number)

    def _on_payload(self, learner: Learner, message: Payload) -> None:
        self._peer.ready.payloads.append((learner.link, message.data))

    def _ignore(self, learner: Learner, message: LinkMessage) -> None:
        """Ignore a message that is meant for a follower. The sender will notice that it does not lead."""

    # -- contact with the followers -------------------------------------------------------------------

    def _ping(self) -> None:
        self.last_ping += 1
        for link in self.learners:
            self._peer.send(link, Ping(self.last_ping))

    @property
    def _is_member(self) -> bool:
        """Whether this leader is still a voter, or the change that removes it is not committed yet."""
        peer = self._peer
        return peer.my_id in peer.quorum.voters or peer.committed <= peer.configurations.change_zxid

    def _are_quorum(self, learners: Iterable[Learner]) -> bool:
        """Whether this member and `learners` form a quorum. A follower has no vote before its `Hello`,
        because it may have accepted a newer epoch."""
        voting = [learner.member for learner in learners if learner.has_vote]
        return self._peer.quorum.reached([*voting, self._peer.my_id])

    def has_active_quorum(self) -> bool:
        """Whether this member and the synchronized followers that have a vote form a quorum."""
        return self._are_quorum(
            learner for learner in self.learners.values() if learner.phase is LearnerPhase.ACTIVE
        )

    def _quorum_has_epoch(self) -> bool:
        """Whether the epoch was sent to a quorum that is still connected and can agree on it, even if their
        disks are slow."""
        return self.epoch > 0 and self._are_quorum(filter(self._can_support_epoch, self.learners.values()))

    def _can_support_epoch(self, learner: Learner) -> bool:
        """Return False if the epoch still needs a quorum, and the follower's `AckEpoch` has not counted. The
        follower has then accepted the epoch on an earlier link, whose acknowledgement was lost."""
        has_answered = learner.phase is LearnerPhase.WAITING
        return self._epoch_agreed or not has_answered or learner.member in self._epoch_acks

    def _on_join_timeout(self) -> None:
        """Handle a step of discovery or synchronization that has timed out. Step down, unless a quorum is
        still catching up. Step down in any case if this member's disk hangs, because others may wait for it.

        A follower that retries after a stall does not count. Otherwise followers that time out in turns would
        keep this member in its role forever.
        """
        syncing = [
            learner
            for learner in self.learners.values()
            if learner.has_started_sync and learner.member not in self._stalled
        ]
        if not self._peer.disk_responsive or not self._are_quorum(syncing):
            self._give_up()

    def _give_up(self) -> None:
        if self.epoch:
            self._peer.abstain()
        else:
            self._peer.start_election()  # no quorum has connected, so the next election uses round-robin

    def _time_out(self, learner: Learner) -> None:
        peer = self._peer
        if self.established and learner.phase is LearnerPhase.ACTIVE and learner.has_vote:
            peer.flapping.timed_out(learner.member, learner.active_ticks, peer.ticks, peer.timing)
        self._drop(learner.link)

    def _drop(self, link: Link) -> None:
        """Forget the link. The member's acknowledgements still count, because its disk has the entries."""
        learner = self.learners.pop(link)
        if not self.established and learner.idle_ticks > self._peer.timing.peer_timeout:
            self._stalled.add(learner.member)
        self.routes.remove(link)


_RECEIVE: Final[dict[type, Callable[[Leading, Learner, Any], None]]] = {
    Hello: Leading._on_hello,
    AckEpoch: Leading._on_ack_epoch,
    AckNewLeader: Leading._on_ack_new_leader,
    Ack: Leading._on_ack,
    Pong: Leading._on_pong,
    Payload: Leading._on_payload,
    RegisterObserver: lambda self, learner, message: self.routes.register(learner.link, message),
    RelayedPayload: lambda self, learner, message: self.routes.receive(learner.link, message),
}
