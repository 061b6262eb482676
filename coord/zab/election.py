"""Leader election: `Looking` is the role of a Zab peer that has no leader.

This is ZooKeeper's fast leader election. A vote names a candidate and the end of the candidate's durable
history (ZOOKEEPER-2845). The best candidate has the most recent history, by (epoch, zxid), and then the
highest id. A committed entry is durable at a quorum, which intersects the winner's quorum, so the winner has
that entry. `Leading` compares the histories again before it uses its epoch.

**Whose vote counts.** Every looking member sends `Vote` messages, even an observer, because a configuration
change that is missing from its log may have made it a voter. The receiver counts a vote only if its own log
lists the sender as a voter. These properties of `PeerCore` determine what a member may do itself:

- `is_voter`: its own log lists it as a voter. A non-voter never ends an election by counting votes.
- `may_vote`: it is not *recovering*. A recovering member started with an empty disk, and may have lost
  acknowledged state that a quorum relies on (ZOOKEEPER-261). Its `Vote` names no candidate, and only serves
  to find the leader. The one exception is in a migration from ZooKeeper (`seeded_vote_counts`).
- `may_lead`: it may be a candidate, because it `may_vote`, its disk responds, and it is in `electable`, the
  voters that have a nonzero weight.
- `is_new`: it has no history and has never accepted an epoch.

**Electing a leader.**

- Elections have rounds. A member answers a vote from an older round with its own vote. On a vote from a newer
  round, it discards the votes that it has collected and enters that round.
- A member that learns of a better candidate adopts it and broadcasts the new vote.
- A member decides when a quorum supports its candidate, and either all voters do or no better vote has
  arrived for a few ticks.
- Until the new epoch has begun, a member that has decided answers looking members with its final vote. The
  candidate counts that vote, because it may have missed the original, and needs a quorum in order to lead.
  The other members need no quorum of votes: they follow the candidate once it answers that it leads.
- A stale disk, such as a restored backup, breaks the argument above, so a winner can lack a committed write.
  A follower that detects this during synchronization refuses that leader, and ignores votes for it for a
  while (`PeerCore.refuse`).

**Finding an existing leader.** Followers and leaders answer a vote with their leader's id and epoch. An
election therefore does not disturb a working leader. Regardless of its own round, a looking member follows a
member that answers that it leads, if any of these conditions holds:

- A quorum, which may include the looking member, supports that leader in that epoch.
- The leader's epoch is newer than the looking member's current epoch.
- The leader is the looking member's candidate. In round-robin, the condition is instead that the leader's
  history is at least as recent as the looking member's.
- The looking member is not a voter.

**Round-robin.** In an asymmetric network partition, these rules can repeatedly elect a member that too few
others can reach. After an election that yields no leader, each further round therefore has a single
candidate. A member votes for it only if the candidate itself sent the vote, and the candidate's history is at
least as recent as its own. It follows only after the candidate has answered that it leads. Such a leader can
communicate with a quorum in both directions.

**Abstaining.** Votes are small, so a member can win every election although its history never reaches the
others. A leader that fails to synchronize a quorum therefore *abstains*: it is no candidate, and it neither
supports nor follows a member with an older history, whom its `AckEpoch` would force to step down. It joins
the others' leader once that leader has a newer epoch. The abstention ends when this member has synchronized,
or after `Timing.join_timeout` ticks of elections, or as soon as no quorum of other voters takes part any
more. A member whose disk hangs takes no part, because it could not accept an epoch.

**Bootstrapping.** If all voters are new, there is no state to protect, and they start a new ensemble. Each
voter persists ``recovering=False`` before it names a candidate. Member A does not bootstrap with member B if
B's configuration omits A. Unless A has received its configuration from another member, that
configuration may be outdated. A then waits for `Timing.bootstrap_delay`, so that an existing ensemble can
contact it first. It waits up to twice as long for a handshake that has begun.
"""

from __future__ import annotations

from coord.wire.peer_messages import LinkMessage, MemberRole, Vote
from coord.zab.core import PeerCore
from coord.zab.history import epoch_of
from coord.zab.interfaces import Link


class Looking:
    leader = None
    links = ()

    def __init__(self, peer: PeerCore, *, round_robin: bool = False) -> None:
        """`round_robin` is set if the last election yielded no leader, so each round has one candidate."""
        self._peer = peer
        self._round_robin = round_robin
        peer.round += 1
        peer.final_vote = None
        self._may_vote = peer.may_vote  # the value at the start of this election
        self._vote = self._initial_vote()
        self._votes: dict[int, Vote] = {}  # the other voters' votes in this round
        self._new_members: set[int] = set()  # members that report no history and no accepted epoch
        self._senders: set[int] = set()  # members that have sent a vote to this member
        self._active_voters: set[int] = set()  # members that have recently voted for another candidate
        self._began_at = peer.ticks
        self._decided_votes: dict[int, Vote] = {}  # the latest votes of followers and leaders
        self._quiet_ticks = 0  # ticks since this member last adopted a better vote
        self._revote_in = peer.timing.revote_max if self._round_robin else peer.timing.revote
        self._repeated = False  # the vote was repeated once, so the next timeout starts round-robin

    def begin(self) -> None:
        self._broadcast_vote()
        self._decide()

    def tick(self) -> None:
        if self._peer.abstention_ticks and self._abstention_ends():
            self._peer.abstention_ticks = 0
            self._peer.start_election()
            return
        self._quiet_ticks += 1
        self._revote_in -= 1
        if self._revote_in <= 0:
            self._vote_again()
        self._decide()

    def _abstention_ends(self) -> bool:
        """Count a tick of the abstention. Return True if the others seem unable to elect a leader."""
        peer = self._peer
        peer.abstention_ticks -= 1
        if (peer.ticks - self._began_at) % (2 * peer.timing.handshake_timeout) == 0:
            if not peer.quorum.reached(self._active_voters):
                return True
            self._active_voters.clear()
        return peer.abstention_ticks == 0

    def _vote_again(self) -> None:
        peer = self._peer
        self._revote_in = peer.timing.revote
        if peer.is_voter and peer.may_vote:  # other members only resend their `Vote`, to find the leader
            self._revote_in = peer.timing.revote_max
            if self._repeated or self._round_robin:
                self._round_robin = True
                self._begin_round(peer.round + 1)
            self._repeated = True
        self._broadcast_vote()

    def _begin_round(self, number: int) -> None:
        self._peer.round = number
        self._votes.clear()
        self._vote = self._initial_vote()
        if self._round_robin:
            self._revote_in = self._peer.timing.revote_max

    def receive_vote(self, sender: int, vote: Vote) -> None:
        self._senders.add(sender)
        if not vote.has_no_candidate and self._peer.recently_refused(vote.leader):
            return
        if not vote.has_no_candidate and vote.leader != self._peer.my_id:
            self._active_voters.add(sender)
        if vote.state is not MemberRole.LOOKING:
            self._decided_votes[sender] = vote
            self._join_active_leader()
            if (vote.leader, vote.round) == (self._peer.my_id, self._peer.round):
                self._count(sender, vote)
            return
        self._decided_votes.pop(sender, None)
        if vote.is_new:
            self._new_members.add(sender)
        else:
            self._new_members.discard(sender)
        if vote.round < self._peer.round:
            self._peer.send(sender, self._vote)
            self._decide()
            return
        if vote.round > self._peer.round:
            self._begin_round(vote.round)
            self._adopt_better(sender, vote)
            self._broadcast_vote()
        elif self._adopt_better(sender, vote):
            self._broadcast_vote()
        self._count(sender, vote)

    def _count(self, sender: int, vote: Vote) -> None:
        if sender in self._peer.quorum.voters:
            self._votes[sender] = vote
        self._decide()

    def link_opened(self, link: Link) -> bool:
        """Reject the link, because this member does not lead. The other member will retry."""
        return False

    def link_closed(self, link: Link) -> None:
        pass

    def link_active(self, link: Link) -> None:
        pass

    def receive(self, link: Link, message: LinkMessage) -> None:
        pass

    def receive_own(self, message: LinkMessage) -> None:
        pass

    def _initial_vote(self) -> Vote:
        peer = self._peer
        if not peer.may_lead or peer.abstention_ticks or (self._round_robin and not self._is_round_candidate):
            return self._vote_for(0, -1, -1)  # no candidate; ranks below every real vote
        return self._vote_for(peer.my_id, peer.durable_epochs.current, peer.history.durable)

    def _vote_for(self, leader: int, epoch: int, zxid: int) -> Vote:
        peer = self._peer
        return Vote(peer.round, leader, epoch, zxid, MemberRole.LOOKING, peer.is_voter and peer.is_new)

    @property
    def _is_round_candidate(self) -> bool:
        candidates = sorted(self._peer.electable)
        return candidates[self._peer.round % len(candidates)] == self._peer.my_id

    def _has_older_history(self, vote: Vote) -> bool:
        """Whether the candidate is behind this member by (epoch, zxid), so this member cannot follow it."""
        return vote.rank[:2] < (self._peer.durable_epochs.current, self._peer.history.durable)

    def _abstains_from(self, vote: Vote) -> bool:
        """Whether this member must leave the candidate to the others; see "Abstaining"."""
        return self._peer.abstention_ticks > 0 and self._has_older_history(vote)

    def _adopt_better(self, sender: int, vote: Vote) -> bool:
        if vote.rank <= self._vote.rank:
            return False
        if self._abstains_from(vote) or not self._peer.disk_responsive:
            return False
        if not self._peer.may_vote and (sender != vote.leader or not seeded_vote_counts(self._peer, vote)):
            return False
        if not self._peer.is_known(vote.leader):
            return False  # the sender has another configuration
        if self._round_robin:
            if sender != vote.leader or self._has_older_history(vote):
                return False
            self._revote_in = self._peer.timing.revote  # soon ask the candidate whether it leads
        self._vote = self._vote_for(vote.leader, vote.epoch, vote.zxid)
        self._quiet_ticks = 0
        return True

    def _broadcast_vote(self) -> None:
        """Send this member's vote to all other members, even those added after the end of its log.

        An added member is known from its own vote or, if it leads, from its followers' votes. The policy
        names further members, because the log may name none, or only members that have been replaced.
        """
        peer = self._peer
        named = {*self._senders, *(claim.leader for claim in self._decided_votes.values())}
        named.update(peer.policy.contacted_members())
        for other in sorted({*peer.other_members, *filter(peer.is_known, named)} - {peer.my_id}):
            peer.send(other, self._vote)

    def _decide(self) -> None:
        peer = self._peer
        if not peer.is_voter or peer.role is not self:
            return
        if not peer.may_vote and self._vote.has_no_candidate:
            self._try_bootstrap()
            return
        if peer.may_vote and not self._may_vote:
            peer.start_election()  # this member is no longer recovering, so it can now be a candidate
            return
        votes = self._votes | {peer.my_id: self._vote}
        if self._vote.has_no_candidate:
            return  # no candidate yet
        supporters = [voter for voter, vote in votes.items() if vote.rank == self._vote.rank]
        unanimous = len(supporters) == len(peer.quorum.voters)
        if peer.quorum.reached(supporters) and (unanimous or self._quiet_ticks >= peer.timing.finalize_wait):
            leader = self._vote.leader
            if self._round_robin and leader != peer.my_id:
                return  # wait until the candidate answers that it leads, which proves that it can receive
            peer.final_vote = self._vote
            if leader == peer.my_id:
                peer.lead()
            else:
                peer.follow(leader, seeded_voter=seeded_vote_counts(peer, self._vote))

    def _try_bootstrap(self) -> None:
        peer = self._peer
        if peer.ticks < peer.timing.bootstrap_delay:
            return
        if peer.ticks < 2 * peer.timing.bootstrap_delay and peer.policy.is_being_contacted():
            return
        others = peer.quorum.voters - {peer.my_id}
        agreed = self._new_members >= others and all(map(peer.policy.can_bootstrap_with, others))
        if peer.epochs.recovering and self._vote.is_new and agreed:
            peer.set_epochs(peer.epochs._replace(recovering=False))

    def _join_active_leader(self) -> None:
        """Follow a member whose own vote (`claim`) says that it leads; see "Finding an existing leader"."""
        peer = self._peer
        newest_first = sorted(self._decided_votes.items(), key=lambda item: item[1].epoch, reverse=True)
        for leader, claim in newest_first:
            if claim.state is MemberRole.LEADING and leader != peer.my_id and not self._abstains_from(claim):
                supporters = [
                    member
                    for member, vote in self._decided_votes.items()
                    if (vote.leader, vote.epoch) == (leader, claim.epoch)
                ]
                newer = claim.epoch > peer.durable_epochs.current
                chosen = leader == self._vote.leader and not self._vote.has_no_candidate
                if self._round_robin:  # a leader sends its vote only in reply to ours, so we can reach it
                    chosen = not self._has_older_history(claim)
                trusted = newer or chosen or not peer.is_voter
                if (
                    trusted
                    or peer.quorum.reached(supporters)
                    or peer.quorum.reached([*supporters, peer.my_id])
                ):
                    peer.follow(leader, seeded_voter=seeded_vote_counts(peer, claim))
                    return


def seeded_vote_counts(peer: PeerCore, vote: Vote) -> bool:
    """Whether this member is seeded, and may support the candidate that `vote` names.

    A live migration starts from a *migration snapshot* of ZooKeeper's data. One member, L, has that snapshot
    and the final transactions that ZooKeeper committed after it. The other members are *seeded*: they have
    only the snapshot, so a leader elected among them would lose the final transactions. A seeded member is
    therefore recovering and is never a candidate. So that L can get a quorum, a seeded member's vote still
    counts if all of these conditions hold, in the order of the code:

    - The candidate's epoch is not later than this member's accepted epoch.
    - The candidate has entries after the migration snapshot (`history.base`). At first, only L does.
    - The candidate's last zxid is at least this member's.
    - This member has no entry from a later epoch than the snapshot's.
    - The candidate has migrated everything in this member's own ZooKeeper files (`PeerPolicy.may_vote_for`).

    `Looking._adopt_better` also requires that the candidate itself sent the vote. Once this member has
    persisted the candidate's history, it is an ordinary voter. To any other leader it is a recovering member,
    and it does not record that leader's epoch as accepted during discovery.

    A member that is seeded a second time forgets the epochs that it has accepted since the first time. No
    quorum relies on these epochs. Let P be the epoch of the migration snapshot.

    - Suppose that L's current epoch is still P. A leader sends its history only after it has made its new
      epoch current on disk, so only L has entries after the snapshot. No other member can lead, and nothing
      of a later epoch is committed. Forgetting an accepted epoch therefore does no harm.
    - Suppose that L's current epoch is later than P. A member that is seeded now has not accepted that epoch,
      so the first condition fails and its vote does not count. A seeded member that has accepted that epoch
      was last seeded while L's epoch was still P, so the first case covers everything that it has forgotten.
    """
    epochs, history = peer.durable_epochs, peer.history
    return (
        epochs.seeded
        and vote.epoch <= epochs.accepted
        and vote.zxid > history.base
        and vote.zxid >= history.durable
        and epoch_of(history.durable) == epoch_of(history.base)  # otherwise another member has led since
        and peer.policy.may_vote_for(vote.leader)
    )
