"""Simulates rolling back disks to every earlier configuration (docs/design/divergent_histories.md).

An ensemble begins with one voter, and changes its configuration several times, with new epochs and snapshots
in between. All disks are copied under each configuration. Then, for each copy, one voter or a quorum of that
configuration is rolled back, and all members restart: the stale members first, last, or simultaneously.

The usual invariants do not apply then, because the history has two branches. These hold instead:

- No member removes from its disk a write that it has applied, except in the last ticks before a crash.
- No member applies an entry after a prefix other than the one that its leader had.
- Soon after the members can reach each other, at most one of them leads.
- If the intact members are a quorum of the last configuration, they commit again, with all their writes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import combinations
from random import Random
from typing import Any, NamedTuple

from coord.config import Config
from coord.replica.members.divergence import DivergenceMonitor, format_lineage
from coord.replica.members.peer_info import PeerInfo
from coord.wire.peer_messages import LinkMessage, Proposal, Vote
from coord.zab.configuration import Configuration, Majority
from coord.zab.interfaces import Addressee
from tests.robustness.simulation.cluster import Cluster
from tests.robustness.simulation.configurations import change_to, configuration_in
from tests.robustness.simulation.consensus_checker import ConsensusChecker, require
from tests.robustness.simulation.faults import Faults
from tests.robustness.simulation.member import Member
from tests.robustness.simulation.network import Conditions
from tests.robustness.simulation.trace import format_zxid

IDS = (1, 2, 3, 4, 5)
HANDSHAKE_TICKS = 10


class DiskCopy(NamedTuple):
    disk: dict[str, Any]
    applied: list[Proposal]
    """The proposals that its member had applied a few ticks before the copy was made."""


class BranchChecker(ConsensusChecker):
    """Checks a history that may have several branches."""

    def __init__(
        self, before: ConsensusChecker, members: Sequence[Member], kept: dict[int, list[Proposal]]
    ) -> None:
        self.committed, self.epochs, self.messages = before.committed, before.epochs, before.messages
        self.catch_ups = before.catch_ups
        self._members = members
        self._kept = kept
        """For each member, the writes that it must never lose."""
        self._previous = dict(zip(map(_identity, self.committed), [None, *self.committed], strict=False))

    def proposed(self, member: Member, proposal: Proposal) -> None:
        logged = [*member.view, *member.peer.history.since(member.peer.history.recent_after)]
        self._previous[_identity(proposal)] = logged[-1]

    def progress(self, member: Member) -> None:
        view, index = member.view, member.applied
        while index < len(view) and view[index].last_zxid <= member.peer.committed:
            previous = view[index - 1] if index else None
            is_same = self._previous.get(_identity(view[index]), previous) == previous
            require(is_same, "%d mixes two branches at %s", member.id, format_zxid(view[index].last_zxid))
            index += 1
        member.applied = index
        if member.peer.has_live_leader:
            self._kept[member.id] = max(self._kept[member.id], _applied_on_disk(member), key=len)

    def disk_changed(self) -> None:
        for member in self._members:
            kept = self._kept[member.id]
            require(member.disk.history[: len(kept)] == kept, "%d has discarded a committed write", member.id)

    def sent(self, member: Member, to: Addressee, message: LinkMessage | Vote) -> None:
        self.messages[type(message).__name__] += 1

    def compare_lineages(self, member: Member) -> None:
        """Do nothing, because `StaleDisks` compares the lineages."""

    def installed(self, member: Member) -> None:
        """Do nothing, because `disk_changed` checks the snapshot once it is written."""

    def read_started(self, member: Member) -> None:
        """Reads of two branches are not linearizable."""


def _applied_on_disk(member: Member) -> list[Proposal]:
    return member.view[: min(member.applied, member.disk.count(member.peer.history.durable))]


def _identity(proposal: Proposal) -> tuple[int, bytes]:
    return proposal.last_zxid, proposal.payload


class StaleDisks(Cluster):
    may_seed = False

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, trace)
        self.quorum, self.observers, self.spares = Majority({1}), [], list(IDS[1:])
        self.first = Configuration(self.quorum)
        self.has_observer_masters = False
        self.faults = Faults.none()
        self.network.conditions = Conditions()
        self.members = {member_id: self._make_member(member_id) for member_id in IDS}
        for spare in self.spares:
            self.members[spare].disk.wipe()
        self.checker = ConsensusChecker(self.first, list(self.members.values()))
        self._has_handshakes = Random(f"handshakes {seed}").random() < 0.7
        """Whether members compare lineages in handshakes. Otherwise, only followers check their leader."""
        self._handshake_token: object = None
        self._pauses_work = False
        self._outcomes: Counter[str] = Counter()

    def totals(self) -> Counter[str]:
        return super().totals() + self._outcomes

    def run(self) -> None:
        self.heal()
        self._begin_work()
        voters, earlier = [1], []
        for size in [
            self.random.choice([2, 3]),
            *self.random.choices([1, 3, 4, 5], k=self.random.randint(0, 2)),
            3,
        ]:
            earlier.append((voters, self._run_and_copy_disks()))
            voters = self._change_voters(size)
        earlier.append((voters, self._run_and_copy_disks()))
        present, checker = self._run_and_copy_disks(), self.checker
        for its_voters, copies in earlier:
            stale = self.random.sample(its_voters, self.random.choice([1, len(its_voters) // 2 + 1]))
            self._stop_all()
            disks = present | {member_id: copies[member_id] for member_id in stale}
            for member in self.members.values():
                member.disk.restore(disks[member.id].disk)
            kept = {member_id: copy.applied for member_id, copy in disks.items()}
            self.checker = BranchChecker(checker, list(self.members.values()), kept)
            self._start_again(
                stale, [member_id for member_id in voters if member_id not in stale], Majority(voters)
            )

    # -- the history before the rollback --------------------------------------------------------------

    def _run_and_copy_disks(self) -> dict[int, DiskCopy]:
        """Commit some writes, perhaps in new epochs and with snapshots. Return a copy of each disk."""
        for _ in range(self.random.randint(1, 3)):
            self.random.choice([self._step_down, self._snapshot, self._snapshot, self._crash_one])()
            self._wait(self._progress_of_running(), self.now + self._progress_timeout)
        applied = {member.id: _applied_on_disk(member) for member in self.members.values()}
        self.timeline.run(5)
        return {
            member.id: DiskCopy(member.disk.copy(), applied[member.id]) for member in self.members.values()
        }

    def _progress_of_running(self) -> Callable[[], bool]:
        agree = self._progress_of_all()
        return lambda: all(member.up for member in self.members.values()) and agree()

    def _change_voters(self, size: int) -> list[int]:
        voters = sorted(self.random.sample(IDS, size))

        def is_changed() -> bool:
            for member in self.members.values():
                peer = member.peer
                if peer.leading and peer.quorum.voters == set(voters) and not peer.configurations.is_joint:
                    return True
                if peer.may_propose and peer.committed == peer.history.logged:
                    member.propose(change_to(voters, set(IDS) - set(voters)), 1)
            return False

        self._pauses_work = True
        self._wait(is_changed, self.now + self._progress_timeout)
        self._pauses_work = False
        return voters

    def _begin_work(self) -> None:
        self._repeat(3, self._work)

    def _work(self) -> None:
        if not self._pauses_work or any(
            member.up and member.peer.needs_entry_for_reconfig for member in self.members.values()
        ):
            super()._work()

    # -- the rollback ---------------------------------------------------------------------------------

    def _stop_all(self) -> None:
        self._handshake_token = None
        for member in self.members.values():
            if member.up:
                member.crash(host_too=False)
            member.saved_configuration = None

    def _start_again(self, stale: Collection[int], intact: Collection[int], quorum: Majority) -> None:
        order = self.random.choice(["first", "last", "simultaneously"])
        self._announce(f"{sorted(stale)} have stale disks, and start {order}")
        self.injected[f"stale disks start {order}"] += 1
        others = [member_id for member_id in IDS if member_id not in stale]
        early = {"first": stale, "last": others, "simultaneously": ()}[order]
        self._handshake_token = token = object()
        if self._has_handshakes:
            self._run_handshakes(token)
        for member_id in early:
            self._start(self.members[member_id])
        self.timeline.run(self.random.choice([1, 20, 60]))
        for member in self.members.values():
            self._start(member)
        if quorum.reached(intact):
            self._wait(
                partial(self._commit_again, intact, quorum, self.now), self.now + 3 * self._progress_timeout
            )
        self.timeline.run(4 * self.timing.peer_timeout)
        leaders = [member.id for member in self.members.values() if member.peer.leading]
        require(len(leaders) <= 1 or not self._has_handshakes, "%s lead at the same time", leaders)
        self.checker.disk_changed()
        refused = any(member.peer._core.refusal for member in self.members.values())
        self._outcomes["rollbacks with a refusal" if refused else "rollbacks without a refusal"] += 1

    def _commit_again(self, intact: Collection[int], quorum: Majority, since: float) -> bool:
        peers = [self.members[member_id].peer for member_id in intact]
        return self.now > since + 5 and any(
            all(peer.has_live_leader for peer in some) and len({peer.leader for peer in some}) == 1
            for some in combinations(peers, len(quorum.voters) // 2 + 1)
        )

    def _run_handshakes(self, token: object) -> None:
        """Compare lineages as `Server` does in handshakes. A stale member restarts without its vote."""
        if token is not self._handshake_token:
            return
        self.timeline.after(HANDSHAKE_TICKS, partial(self._run_handshakes, token))
        running = [member for member in self.members.values() if member.up]
        peer_infos = {member.id: _peer_info(member) for member in running}
        for member in running:
            watch = DivergenceMonitor(Config(), member.peer, partial(peer_infos.__getitem__, member.id))
            for other in peer_infos.keys() - {member.id}:
                watch.on_handshake(other, peer_infos[other])
            if watch.check(0):
                self._outcomes["members that gave up their vote"] += 1
                member.disk.save_watermark(member.peer._core.durable_watermark)
                member.crash(host_too=False)
                member.disk.restore_backup(member.disk.copy())
                member.start()


def _peer_info(member: Member) -> PeerInfo:
    changes = [
        (entry.last_zxid, configuration)
        for entry in member.view
        if (configuration := configuration_in(entry))
    ]
    listed, voters = (changes[-1][0], changes[-1][1].quorum.voters) if changes else (0, {1})
    return PeerInfo(
        members="\n".join(f"server.{member_id}=host{member_id}:2888:3888" for member_id in sorted(voters)),
        members_version=listed,
        followed_by=str(member.id) if member.peer.leading else "",
        lineage=format_lineage(member.peer._core.lineage),
    )
