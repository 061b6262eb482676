"""The model checker's member: the production `Peer`, a simulated disk, and the ends of its links.

Each public method is one event, and leaves the messages for other members in `sent`. The class replaces the
server's I/O layer, but has no clock: anything that takes time is a separate event. The outcome of an election
is an event, too, so no votes are sent. The member checks that it acknowledges only what is on its disk.
"""

from __future__ import annotations

from typing import Final

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    LinkMessage,
    Proposal,
    Vote,
)
from coord.zab.configuration import Configuration
from coord.zab.following import Following
from coord.zab.interfaces import Fetch, Link, PeerPolicy, WriteBatch
from coord.zab.leading import Leading
from coord.zab.peer import Peer
from tests.robustness.simulation.configurations import configuration_in, stored_configurations
from tests.robustness.simulation.consensus_checker import require
from tests.robustness.simulation.disk import Disk
from tests.robustness.simulation.trace import describe

OPENED: Final = "a link"
CLOSED: Final = "the end of the link"

Item = LinkMessage | str | bytes
"""A message, client bytes, or the opening or closing of a link."""


def everybody(member: int) -> bool:
    return True


class Member:
    def __init__(self, member_id: int, first: Configuration, *, early_commits: bool = True) -> None:
        self.id = member_id
        self.first = first
        self.early_commits = early_commits
        self.disk = Disk()
        self.writes: WriteBatch | None = None
        """The write batch that the disk is writing."""
        self.hangs = False
        """Whether the disk is so slow that the peer has been told about it."""
        self.fetches: list[Fetch] = []
        self.ends: set[Link] = set()
        self.view: list[Proposal] = []
        """The history as the replica above the peer sees it."""
        self.question: tuple[int, int, int] | None = None
        """A pending linearizable read: its epoch, its ping round, and the zxid that it will return."""
        self.answer: int | None = None
        """The zxid that a linearizable read has returned."""
        self.sent: list[tuple[Link, Item]] = []
        self.peer = self._start()

    # -- starts and crashes ----------------------------------------------------------------------------

    configuration_in = staticmethod(configuration_in)

    def _load_configurations(self) -> tuple[Configuration | None, list[tuple[int, Configuration]]]:
        """Return the snapshot's configuration, if it has one, and the changes in the log."""
        return stored_configurations(self.disk)

    def _epoch_tag(self) -> int:
        """A member leads each epoch at most once, so its id is unique among that epoch's tags."""
        return self.id

    def _start(self) -> Peer:
        disk = self.disk
        first, changes = self._load_configurations()
        first = first or self.first
        peer = Peer(
            self.id,
            first.quorum,
            last_zxid=disk.last_zxid,
            epochs=disk.epochs,
            ends=disk.ends(disk.snapshot),
            base=disk.snapshot,
            observers=sorted(first.observers),
            changes=changes,
            configuration_in=self.configuration_in,
            lineage=disk.lineage,
            policy=PeerPolicy(
                is_known=everybody, commits_early=self.early_commits, new_epoch_tag=self._epoch_tag
            ),
        )
        self.view = list(disk.history)
        peer.ready.take_messages()
        return peer

    @property
    def writes_in_flight(self) -> int:
        """The number of disk writes that a crash may interrupt."""
        return len(self.disk.parts(self.writes)) if self.writes else 0

    def crash(self, written: int) -> None:
        """Crash after `written` of the writes in flight, and restart at once. A later restart needs no event
        of its own, because the search can delay the member's next step."""
        if self.writes is not None:
            for part in self.disk.parts(self.writes)[:written]:
                part()
        for end in sorted(self.ends):
            self._close(end)
        self.writes, self.fetches, self.question, self.hangs = None, [], None, False
        self.peer = self._start()

    def start_from_snapshot(self) -> None:
        """Take a snapshot of the applied entries, purge the log before it, and restart."""
        self.disk.snapshot = self.disk.purged = min(self.peer.committed, self.peer.history.durable)
        self.crash(0)

    def wipe(self) -> None:
        """Erase the disk. The member restarts as a recovering one."""
        self.disk.wipe()
        self.writes = None
        self.crash(0)

    # -- events ----------------------------------------------------------------------------------------

    def lead(self) -> None:
        """Act as if this member had won an election."""
        self.peer._core.lead()
        self._collect_output()

    def follow(self, leader: int, number: int) -> None:
        """Act as if `leader` had won an election, and open a link to it."""
        self.peer.follow(leader)
        link = Link(leader, number)
        self.sent.append((link, OPENED))
        self.ends.add(link)
        assert self.peer.link_opened(link)
        self._collect_output()

    def deliver(self, sender: int, number: int, item: Item) -> None:
        peer, link = self.peer, Link(sender, number)
        if item == OPENED:
            if peer.link_opened(link):
                self.ends.add(link)
            else:
                self.sent.append((link, CLOSED))
        elif item == CLOSED:
            self.ends.discard(link)
            peer.link_closed(link)
        else:
            assert isinstance(item, LinkMessage)
            peer.receive(link, item)
        self._collect_output()

    def lose_link(self, sender: int, number: int) -> None:
        """Break a link. The other end notices that in a later event."""
        link = Link(sender, number)
        self._close(link)
        self.peer.link_closed(link)
        self._collect_output()

    def written(self) -> None:
        assert self.writes is not None
        work, self.writes = self.writes, None
        self.disk.write(work)
        self.peer.persisted(work.ticket)
        self._collect_output()

    def read(self) -> None:
        """Read history from the disk for a follower."""
        fetch = self.fetches.pop(0)
        snapshot, proposals = self.disk.read(fetch.after)
        self.peer.fetched(fetch, snapshot, [entry for entry in proposals if entry.first_zxid <= fetch.until])
        self._collect_output()

    def propose(self, payload: bytes) -> None:
        zxid = self.peer.as_leader().next_zxid
        self.peer.as_leader().propose(Proposal(zxid, zxid, payload))
        self._collect_output()

    def read_all(self) -> None:
        """Begin a linearizable read, which must see everything that is committed by now."""
        role = self.peer.role
        assert isinstance(role, Leading)
        self.question = role.epoch, role.start_ping_round(), role.maybe_committed
        self._collect_output()

    def tick(self) -> None:
        """Let time pass, which also ends a stall of the disk."""
        self.hangs = False
        self.peer.report_disk_health(True)
        self.peer.tick()
        if self.peer.needs_entry_for_admission and self.peer.may_propose:
            self._propose_noop()
        self._collect_output()

    def time_out(self) -> None:
        """Act as if the leader or the quorum had timed out."""
        self.peer.step_down()
        self._collect_output()

    def transfer_leadership(self) -> None:
        self.peer.transfer_leadership()
        self._collect_output()

    def hang(self) -> None:
        self.hangs = True
        self.peer.report_disk_health(False)
        self._collect_output()

    # -- outputs ---------------------------------------------------------------------------------------

    def _collect_output(self) -> None:
        """Carry out what the peer has decided."""
        peer = self.peer
        require(peer._core.refusal is None, "%d refuses a leader although no disk is stale", self.id)
        self._run_iteration()
        if isinstance(peer.role, Following) and peer.role.link is None:
            peer.step_down()  # this also covers a retry, which is `follow` with the same leader
            self._run_iteration()
        for to, message in peer.ready.take_messages():
            if isinstance(to, Link) and to in self.ends:
                assert not isinstance(message, Vote)
                self._check(message)
                self.sent.append((to, message))
        for end in sorted(self.ends.difference(peer.role.links)):
            self._close(end)
        self.fetches += peer.ready.take_fetches()
        if self.question is not None:
            self._answer(*self.question)

    def _run_iteration(self) -> None:
        """Do what the replica would do in one iteration of the server's loop."""
        peer = self.peer
        if peer.needs_entry_for_reconfig:
            self._propose_noop()
        if self.writes is None and (work := peer.take_writes()) is not None:
            self.writes = work
            self._update_view(work)
        peer.ready.payloads.clear()

    def _propose_noop(self) -> None:
        zxid = self.peer.as_leader().next_zxid
        self.peer.as_leader().propose(Proposal(zxid, zxid, b""))

    def _answer(self, epoch: int, number: int, answer: int) -> None:
        role = self.peer.role
        if not isinstance(role, Leading) or role.epoch != epoch:
            self.question = None
        elif role.is_ping_round_confirmed(number):
            self.question, self.answer = None, answer

    def _close(self, end: Link) -> None:
        self.ends.discard(end)
        self.sent.append((end, CLOSED))

    def _update_view(self, work: WriteBatch) -> None:
        if work.truncate is not None:
            self.view = [entry for entry in self.view if entry.last_zxid <= work.truncate]
        if work.install is not None:
            self.view = self.disk.unpack(work.install)
        self.view += work.proposals

    @property
    def serves(self) -> bool:
        """Whether the member serves clients."""
        return False

    @property
    def all_ends(self) -> set[Link]:
        return self.ends

    @property
    def leads(self) -> int:
        """The epoch in which this member is the established leader, or 0."""
        role = self.peer.role
        return role.epoch if isinstance(role, Leading) and role.established else 0

    def _check(self, message: LinkMessage) -> None:
        disk = self.disk
        match message:
            case AckEpoch(epoch, current, ends):
                holds = disk.epochs.accepted >= epoch and disk.epochs.current >= current
                holds = holds and ends[-1] == disk.last_zxid and set(ends) <= {0, *disk.ends()}
            case AckNewLeader(epoch, zxid):
                holds = disk.epochs.current >= epoch and disk.last_zxid >= zxid
            case Ack(zxid):
                holds = disk.last_zxid >= zxid
            case _:
                return
        require(holds, "%d says what is not on its disk: %s", self.id, describe(message))
