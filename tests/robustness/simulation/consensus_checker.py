"""Checks the safety invariants of consensus, by inspecting every simulated disk and every message.

The checker records all proposals, the leader of each epoch and the committed history. It raises `Violation`
as soon as one of these invariants is broken:

- An epoch has one leader, and a quorum has durably accepted the epoch before the leader uses it.
- A zxid is assigned once, and no history has a gap.
- A committed proposal is on a quorum of the disks, at the commit and ever after. Recovering voters, which may
  have lost their disks and do not vote, count as if they had it.
- All members apply the same proposals, byte for byte, in the same order.
- A new leader's history contains everything that was committed in older epochs.
- A member that has stored an established epoch also has the history with which that epoch began.
- A member accepts an epoch for only one leader.
- Whatever a member acknowledges (`AckEpoch`, `AckNewLeader`, `Ack`) or claims in a vote is already on its
  disk.
- A leader whose ping round a quorum has answered knows everything that was committed when the round began.
- No member refuses a leader or considers another member's history divergent, because no disk is stale.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    LinkMessage,
    MemberRole,
    NewLeader,
    Proposal,
    Vote,
)
from coord.zab.configuration import Configuration, Quorum
from coord.zab.following import Following
from coord.zab.history import epoch_of, is_successor
from coord.zab.interfaces import Addressee, Link
from coord.zab.leading import Leading
from coord.zab.lineage import have_diverged
from coord.zab.peer import Role
from tests.robustness.simulation.catch_ups import CatchUps
from tests.robustness.simulation.configurations import configuration_in, quorum_after
from tests.robustness.simulation.trace import describe, format_zxid

if TYPE_CHECKING:
    from tests.robustness.simulation.member import Member


class Violation(AssertionError):
    """An invariant was broken."""


def require(condition: bool, text: str, *values: object) -> None:
    if not condition:
        raise Violation(text % values)


class ConsensusChecker:
    def __init__(self, first: Configuration, members: Sequence[Member]) -> None:
        """`first` is the initial configuration."""
        self.committed: list[Proposal] = []
        """The committed history: every proposal that some member has applied."""
        self.epochs: dict[int, Role] = {}
        self.messages: Counter[str] = Counter()
        """How often each type of message was sent, which shows what a run has exercised."""
        self.catch_ups = CatchUps()
        self._first = first
        self._members = members
        self._proposals: dict[int, Proposal] = {}
        self._supported: dict[tuple[int, int], int] = {}
        """Maps (member, epoch) to the leader for which the member accepted that epoch."""
        self._forgotten: set[tuple[int, int]] = set()
        self._established: dict[int, int] = {}
        """Maps an epoch to the last zxid of the history with which it began."""
        self._committed_zxid = 0
        self._committed_in: dict[int, int] = {0: 0}
        """Maps an epoch to the last zxid that was committed in it or earlier."""
        self._pending_reads: list[tuple[Member, Leading, int, int, int]] = []

    def seed(self, history: Sequence[Proposal]) -> None:
        """Start with a history that counts as committed, although only one member has all of it."""
        self._proposals = {proposal.last_zxid: proposal for proposal in history}
        self.committed += history
        self._committed_zxid = self._committed_in[0] = history[-1].last_zxid

    def forget_unused(self, member: Member) -> None:
        """Allow a member that is seeded again to accept, a second time, an epoch that has had no leader."""
        self._forgotten |= {
            (voter, epoch)
            for voter, epoch in self._supported
            if voter == member.id and epoch not in self.epochs
        }

    # -- events that members report ---------------------------------------------------------------------

    def proposed(self, member: Member, proposal: Proposal) -> None:
        other = self._proposals.setdefault(proposal.last_zxid, proposal)
        require(
            other is proposal, "%d gives zxid %s a second time", member.id, format_zxid(proposal.last_zxid)
        )

    def sent(self, member: Member, to: Addressee, message: LinkMessage | Vote) -> None:
        disk = member.disk
        self.messages[type(message).__name__] += 1
        match message:
            case AckEpoch(epoch, current, ends, counts):
                # A seeded member makes no promise to a leader for which its vote does not count.
                promised = disk.epochs.accepted == epoch or disk.saved.seeded > self._is_seeded_voter(member)
                is_durable = promised and disk.epochs.current >= current
                is_durable = is_durable and ends[-1] == disk.last_zxid and set(ends) <= {0, *disk.ends()}
                if counts and (not disk.saved.recovering or self._is_seeded_voter(member)):
                    first = (member.id, epoch) not in self._supported.keys() - self._forgotten
                    require(first, "%d accepts %d twice", member.id, epoch)
                    assert isinstance(to, Link)
                    self._supported[member.id, epoch] = to.member
            case AckNewLeader(epoch, zxid):
                is_durable = disk.epochs.current >= epoch and self._on_disk(member, zxid)
            case Ack(zxid):
                is_durable = self._on_disk(member, zxid)
            case Vote(_, leader, epoch, zxid, MemberRole.LOOKING) if leader == member.id:
                is_durable = disk.epochs.current >= epoch and disk.last_zxid >= zxid
            case NewLeader(epoch):
                if isinstance(member.peer.role, Leading):  # otherwise it is an observer master
                    self._check_leader(member, epoch)
                is_durable = True
            case _:
                return
        require(is_durable, "%d says what is not on its disk: %s", member.id, describe(message))

    def progress(self, member: Member) -> None:
        """Check a member's state. It is called after every input that the member has handled."""
        peer = member.peer
        require(
            peer._core.refusal is None, "%d refuses a legitimate leader: %s", member.id, peer._core.refusal
        )
        self.catch_ups.observe(member.id, peer)
        if peer.committed > self._committed_zxid:
            self._commit(peer.committed, peer.epochs.current)
        if peer.leading:
            assert isinstance(peer.role, Leading)
            self._check_leader(member, peer.role.epoch)
            self._established.setdefault(peer.role.epoch, peer.role.joined_zxid)
        view, index = member.view, member.applied
        while index < len(view) and view[index].last_zxid <= peer.committed:
            self._apply(member, index, view[index])
            index += 1
        member.applied = index
        if self._pending_reads:
            self._check_reads()

    def compare_lineages(self, member: Member) -> None:
        """Compare the member's lineage with that of every running member, as a handshake does."""
        peer = member.peer
        for other in self._members:
            if other.up and have_diverged(
                peer._core.lineage, other.peer._core.lineage, peer.status().complete_before
            ):
                require(False, "%d finds that %d has diverged", member.id, other.id)

    def installed(self, member: Member) -> None:
        known = min(len(member.view), len(self.committed))
        require(
            member.view[:known] == self.committed[:known], "%d gets another history's snapshot", member.id
        )

    def disk_changed(self) -> None:
        """Check that a quorum still holds the committed history, after a disk may have lost data."""
        known = len(self.committed)
        holders = [member.id for member in self._members if member.disk.history[:known] == self.committed]
        quorum = quorum_after(self.committed, self._first)
        require(
            self._intersects_every_quorum(quorum, holders), "only %s still hold what is committed", holders
        )
        for member in self._members:
            least = self._established.get(member.disk.saved.current, 0)
            require(member.disk.last_zxid >= least, "%d has an epoch on disk ahead of its history", member.id)

    def read_started(self, member: Member) -> None:
        """Record that a linearizable read begins at this leader."""
        role = member.peer.role
        assert isinstance(role, Leading)
        self._pending_reads.append(
            (member, role, role.start_ping_round(), role.maybe_committed, self._committed_zxid)
        )

    # -- invariants -------------------------------------------------------------------------------------

    def configurations(self) -> list[Configuration]:
        """Return the configurations whose quorums may be needed: the last two committed, and later ones."""
        known = [
            configuration for proposal in self.committed if (configuration := configuration_in(proposal))
        ]
        later = [
            configuration
            for member in self._members
            for proposal in (member.view if member.up else member.disk.history)[len(self.committed) :]
            if (configuration := configuration_in(proposal))
        ]
        return [self._first, *known][-2:] + later

    def _intersects_every_quorum(self, quorum: Quorum, holders: Sequence[int]) -> bool:
        """Return whether every quorum includes a holder. Recovering voters belong to no quorum."""
        recovering = [member.id for member in self._members if member.disk.saved.recovering]
        return quorum.reached([*holders, *recovering])

    def _is_seeded_voter(self, member: Member) -> bool:
        """Return whether this is a seeded member that votes for the leader with the rest of the history."""
        return isinstance(member.peer.role, Following) and member.peer.role.seeded_voter

    def _on_disk(self, member: Member, zxid: int) -> bool:
        """Return whether the member has logged `zxid`. Zxid 0 stands for an empty history."""
        return member.disk.last_zxid >= zxid and (zxid == 0 or member.disk.holds(self._proposals[zxid]))

    def _check_leader(self, member: Member, epoch: int) -> None:
        role = member.peer.role
        if self.epochs.get(epoch) is role:
            return
        require(epoch not in self.epochs, "epoch %d has two leaders; one is %d", epoch, member.id)
        self.epochs[epoch] = role
        accepted = [  # a disk that was wiped since then still counts
            other.id
            for other in self._members
            if other.disk.saved.accepted >= epoch or (other.id, epoch) in self._supported
        ]
        quorum = quorum_after(self._history_of(member), self._first)
        require(quorum.reached(accepted), "epoch %d is used, but only %s accepted it", epoch, accepted)
        supporters = [
            voter
            for voter in accepted
            if voter == member.id or self._supported.get((voter, epoch)) == member.id
        ]
        require(
            quorum.reached(supporters),
            "epoch %d: only %s accepted it for %d",
            epoch,
            supporters,
            member.id,
        )
        # A leader may get its quorum so late that a newer leader has already committed, including proposals
        # of older epochs. Such a leader cannot commit anything.
        last = max(zxid for of, zxid in self._committed_in.items() if of < epoch)
        earlier = self.committed[: bisect_right(self.committed, last, key=lambda entry: entry.last_zxid)]
        known = min(len(member.view), len(earlier))
        require(member.view[:known] == earlier[:known], "%d leads without what is committed", member.id)
        require(
            member.peer.history.logged >= last,
            "%d leads with %s, but %s is committed",
            *(member.id, format_zxid(member.peer.history.logged), format_zxid(last)),
        )

    def _history_of(self, member: Member) -> list[Proposal]:
        """Return the history as the peer sees it: all written entries that were not truncated since."""
        return [entry for entry in member.view if entry.last_zxid <= member.peer.history.logged]

    def _commit(self, zxid: int, epoch: int) -> None:
        holding = [member for member in self._members if member.disk.holds(self._proposals[zxid])]
        require(bool(holding), "%s is committed, and on no disk", format_zxid(zxid))
        upto = holding[0].disk.history[: holding[0].disk.count(zxid)]
        quorum = quorum_after(upto, self._first)
        holders = [member.id for member in holding]
        require(
            self._intersects_every_quorum(quorum, holders),
            "%s is committed, but only %s have it",
            format_zxid(zxid),
            holders,
        )
        current = [member.id for member in self._members if member.disk.epochs.current >= epoch_of(zxid)]
        require(
            self._intersects_every_quorum(quorum, current),
            "epoch %d is current only at %s",
            epoch_of(zxid),
            current,
        )
        self._committed_zxid = self._committed_in[epoch] = zxid

    def _apply(self, member: Member, index: int, proposal: Proposal) -> None:
        if index < len(self.committed):
            mine, ours = format_zxid(proposal.last_zxid), format_zxid(self.committed[index].last_zxid)
            require(proposal == self.committed[index], "%d applies %s in place of %s", member.id, mine, ours)
            return
        previous = self.committed[-1].last_zxid if self.committed else 0
        require(is_successor(previous, proposal.first_zxid), "%d applies %s after a gap", member.id, proposal)
        self.committed.append(proposal)

    def _check_reads(self) -> None:
        waiting = []
        for member, role, number, answer, known in self._pending_reads:
            if not member.up or member.peer.role is not role:
                continue
            if role.is_ping_round_confirmed(number):
                require(answer >= known, "%d would answer a read with the past", member.id)
            else:
                waiting.append((member, role, number, answer, known))
        self._pending_reads = waiting
