"""A simulated member: a `Peer` with a disk, links and a clock. It replaces the server's I/O layer.

It fulfills the contract of a `Peer`'s caller: writes reach the disk in order, links are closed when the role
changes, and a follower without a link keeps reconnecting. It reports each event to the `ConsensusChecker`
before the event takes effect.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from coord.wire.peer_messages import Append, Install, LinkMessage, MemberRole, Pong, Proposal, Vote
from coord.zab.configuration import Configuration
from coord.zab.election import seeded_vote_counts
from coord.zab.following import Following
from coord.zab.interfaces import Fetch, Link, LinkKind, PeerPolicy, WriteBatch
from coord.zab.leading import Leading
from coord.zab.peer import Peer, Role
from tests.robustness.simulation.configurations import configuration_in, stored_configurations
from tests.robustness.simulation.consensus_checker import require
from tests.robustness.simulation.disk import Disk
from tests.robustness.simulation.network import Endpoint
from tests.robustness.simulation.process import Process
from tests.robustness.simulation.trace import describe, format_zxid

if TYPE_CHECKING:
    from tests.robustness.simulation.cluster import Cluster

RECONNECT_TICKS = 0.2
RECONNECT_TICKS_MAX = 4.0
WRITE_BATCHES_MAX = 20


class Member(Process):
    def __init__(self, cluster: Cluster, member_id: int, disk: Disk | None = None) -> None:
        super().__init__(cluster.timeline)
        self.id = member_id
        self.disk = disk or Disk()
        self.saved_configuration: Configuration | None = None
        """The last configuration, which is saved apart from the log (see `saved_membership`)."""
        self.up = False
        self.peer: Peer
        self.applied = 0
        """The number of proposals that the member has applied."""
        self.view: list[Proposal] = []
        """The history as the replica above the peer sees it."""
        self.clock_rate = 1.0
        self.sync_time = 0.1
        self.slowness = 1.0
        """The factor by which the disk is slower than normal."""
        self.depth = 1
        """The number of write batches that the disk always accepts at once."""
        self.stalled_until = 0.0
        self.writes_until = 0.0
        """When the last write ends. Healing a slow disk does not shorten that write."""
        self.disk_fails = False
        self.disk_is_full = False
        self._cluster = cluster
        self._random = cluster.random
        self._ends: dict[Link, Endpoint] = {}
        self._in_flight: deque[WriteBatch] = deque()
        self._writes_since = 0.0
        self._queued_behind_history: dict[Link, list[LinkMessage]] = {}
        """For each link that is streaming history, the messages that wait until the stream ends."""
        self._role: Role
        self._connecting = False
        self._connect_pause = RECONNECT_TICKS

    # -- lifecycle --------------------------------------------------------------------------------------

    def start(self) -> None:
        assert not self.up
        cluster, disk = self._cluster, self.disk
        self.up = True
        self.incarnation += 1
        self.paused_until = 0.0
        disk.write_again()
        cluster.note(self.id, "starts with %s, epochs %s", format_zxid(disk.last_zxid), tuple(disk.epochs))
        self.view = list(disk.history)
        self._recover()
        self.applied = disk.count(disk.snapshot)
        self._ends, self._in_flight, self._connecting = {}, deque(), False
        self._queued_behind_history = {}
        self._role = self.peer.role
        self._later(self.clock_rate * self._random.random(), self._tick)
        self._process_outputs()

    _configuration_in = staticmethod(configuration_in)

    def _stored_configurations(self) -> tuple[Configuration | None, list[tuple[int, Configuration]]]:
        """Return the snapshot's configuration, if it has one, and the changes in the log."""
        return stored_configurations(self.disk)

    def _recover(self) -> None:
        """Rebuild the in-memory state from the disk."""
        cluster, disk = self._cluster, self.disk
        first, changes = self._stored_configurations()
        self.saved_configuration = changes[-1][1] if changes else first or self.saved_configuration
        if first is None:
            first = cluster.first if changes or self.saved_configuration is None else self.saved_configuration
        self.peer = Peer(
            self.id,
            first.quorum,
            last_zxid=disk.last_zxid,
            epochs=disk.epochs,
            ends=disk.ends(disk.snapshot),
            base=disk.snapshot,
            observers=sorted(first.observers),
            changes=changes,
            configuration_in=self._configuration_in,
            lineage=disk.lineage,
            timing=cluster.timing,
            recent_bytes=cluster.recent_bytes,
            in_flight_bytes=cluster.in_flight_bytes,
        )
        # Like a server, the member sets the policy after the peer has sent its first votes.
        self.peer.update_policy(self._policy())

    def _policy(self) -> PeerPolicy:
        cluster = self._cluster
        return PeerPolicy(
            is_known=cluster.members.__contains__,
            contacted_members=cluster.members.keys,
            serves_observers=cluster.has_observer_masters,
            commits_early=cluster.early_commits,
            new_epoch_tag=lambda: int(1000 * cluster.now) << 8 | self.id,
        )

    def crash(self, *, host_too: bool, disk_failed: bool = False) -> None:
        """End the process. With `host_too`, the host loses power, so no link is closed in an orderly way."""
        assert self.up
        self.up = False
        self.incarnation += 1
        stop = self.disk.fail if disk_failed else self.disk.crash
        left = stop(self._in_flight, self._random)
        self._cluster.note(self.id, "%s: %s", "loses power" if host_too else "ends", left)
        if host_too:
            self.disk.lose_power()
        for end in self._ends.values():
            if host_too:
                self._cluster.network.vanish(end)
            else:
                self._cluster.network.close(end)
        self._cluster.checker.disk_changed()

    def pause(self, ticks: float) -> None:
        self._cluster.note(self.id, "is stopped for %.1f ticks", ticks)
        self._pause(ticks)

    # -- inputs -----------------------------------------------------------------------------------------

    def _tick(self) -> None:
        self._later(self.clock_rate, self._tick)
        self.peer.report_disk_health(self._disk_responsive)
        self.peer.tick()
        if self.peer._core.ticks % 2:
            self.disk.save_watermark(self.peer._core.durable_watermark)
        if self.peer._core.ticks % 25 == 0:
            self._cluster.checker.compare_lineages(self)
        self._process_outputs()

    def receive_vote(self, sender: int, vote: Vote) -> None:
        if self.up and not self.defer(partial(self.receive_vote, sender, vote)):
            self._cluster.note(self.id, "<- %d  %s", sender, describe(vote))
            self.peer.receive_vote(sender, vote)
            self._process_outputs()

    def receive(self, end: Endpoint, message: LinkMessage) -> None:
        self._cluster.note(self.id, "<- %d  %s", end.link.member, describe(message))
        if self._cluster.inject_on_receive(self, end, message):
            return
        self.peer.receive(end.link, message)
        self._process_outputs()

    def receive_part(self, end: Endpoint) -> None:
        """Receive part of a large message. A follower sends `Pong`, because the leader's pings are stuck
        behind it.
        """
        self.peer.link_active(end.link)
        if isinstance(self.peer.role, Following) and self.peer.role.link == end.link:
            self.peer.send(end.link, Pong(0))
        self._process_outputs()

    def accepted(self, end: Endpoint) -> None:
        """Accept a link from a member that takes this one for its leader or observer master."""
        is_observer = self._cluster.has_observer_masters and end.link.member not in self.peer.quorum.voters
        if self.peer.link_opened(end.link, LinkKind.FROM_OBSERVER if is_observer else LinkKind.DIRECT):
            self._ends[end.link] = end
        else:
            self._cluster.network.close(end)
        if self.peer.leading and self._random.random() < 0.3:
            self._cluster.checker.read_started(self)  # while one of the learners is not following yet
        self._process_outputs()

    def connected(self, end: Endpoint | None) -> None:
        """Handle the end of a connection attempt. `end` is None if it failed."""
        self._connecting = False
        if end is not None:
            wanted = isinstance(self._role, Following) and self._role.leader == end.link.member
            kind = LinkKind.DIRECT if wanted else LinkKind.TO_OBSERVER_MASTER
            if (wanted or self._may_use_observer_master) and self.peer.link_opened(end.link, kind):
                self._ends[end.link] = end
            else:
                self._cluster.network.close(end)
        self._process_outputs()

    def disconnected(self, end: Endpoint) -> None:
        self._cluster.note(self.id, "<- %d  (closed)", end.link.member)
        del self._ends[end.link]
        self.peer.link_closed(end.link)
        self._process_outputs()

    def propose(self, payload: bytes, entries: int) -> None:
        first = self.peer.as_leader().next_zxid
        proposal = Proposal(first, first + entries - 1, payload)
        self._cluster.note(self.id, "proposes %s", format_zxid(proposal.last_zxid))
        self._cluster.checker.proposed(self, proposal)
        self.peer.as_leader().propose(proposal)
        self._process_outputs()

    def step_down(self) -> None:
        self._cluster.note(self.id, "is told to step down")
        self.peer.step_down()
        self._process_outputs()

    def transfer_leadership(self) -> None:
        self._cluster.note(self.id, "is told to hand over")
        self.peer.transfer_leadership()
        self._process_outputs()

    def follow(self, leader: int) -> None:
        """Take the role that an election of `leader` would assign."""
        peer = self.peer
        if leader != self.id:
            peer._core.follow(leader, seeded_voter=self._seeded_vote_counts(leader))
        elif peer._core.may_lead:
            peer._core.lead()
        self._process_outputs()

    def _seeded_vote_counts(self, leader: int) -> bool:
        """Return whether this member's vote would count for `leader` in an election, if it is seeded."""
        disk = self._cluster.members[leader].disk
        return seeded_vote_counts(
            self.peer._core, Vote(0, leader, disk.epochs.current, disk.last_zxid, MemberRole.LEADING)
        )

    # -- outputs ----------------------------------------------------------------------------------------

    def _process_outputs(self) -> None:
        """Carry out the peer's outputs, as the I/O layer does after each input."""
        self._update_links()
        self._begin_work()
        self.peer.ready.payloads.clear()
        self._finish_iteration()

    @property
    def _may_use_observer_master(self) -> bool:
        """Whether this member may synchronize from an observer master."""
        return (
            self._cluster.has_observer_masters
            and not self.peer.is_voter
            and not self.peer.ready.direct_link_requested
        )

    def _update_links(self) -> None:
        self._leave_observer_master()
        self._send()
        if self.peer.role is not self._role:
            self._change_role()

    def _leave_observer_master(self) -> None:
        """Disconnect from the observer master if this member has become a voter, or may become one."""
        role = self.peer.role
        link = role.link if isinstance(role, Following) else None
        if link in self._ends and link.member != self.peer.leader and not self._may_use_observer_master:
            self._cluster.network.close(self._ends.pop(link))
            self.peer.link_closed(link)

    def _finish_iteration(self) -> None:
        fetches = self.peer.ready.take_fetches()
        for fetch in fetches:
            self._later(self._random.expovariate(2.0), partial(self._fetch, fetch))
        self._cluster.checker.progress(self)
        self._connect()

    def _send(self) -> None:
        for to, message in self.peer.ready.take_messages():
            self._cluster.checker.sent(self, to, message)
            if isinstance(message, Vote):
                assert not isinstance(to, Link)
                self._cluster.network.send_vote(self, self._cluster.members[to], message)
            elif to in self._queued_behind_history:
                assert isinstance(to, Link)
                self._queued_behind_history[to].append(message)
            elif isinstance(to, Link) and to in self._ends:
                self._cluster.network.send(self._ends[to], message)

    def _change_role(self) -> None:
        self._role = self.peer.role
        self._cluster.note(self.id, "is %s", describe_role(self._role))
        # A sole voter that resumes leads again before its disk is checked, because no other member can lead.
        alone = self.peer.quorum.voters == {self.id}
        able = self.peer._core.disk_responsive or alone or not isinstance(self._role, Leading)
        require(able, "%d is to lead with a disk that does not answer", self.id)
        for end in self._ends.values():
            self._cluster.network.close(end)
        self._ends.clear()
        self._connect_pause = RECONNECT_TICKS

    @property
    def has_capacity(self) -> bool:
        """Whether the disk's bounded queue has room for another batch."""
        return len(self._in_flight) < WRITE_BATCHES_MAX

    @property
    def _disk_responsive(self) -> bool:
        writes_for = self._cluster.now - self._writes_since
        return not self._in_flight or writes_for < self._cluster.disk_timeout

    def _accepts_writes(self) -> bool:
        """Return whether to begin another batch, also when commits outrun the disk
        (`coord.replica.iteration`).
        """
        return len(self._in_flight) < self.depth or (self.has_capacity and self.peer.disk_lags_commits)

    def _begin_work(self) -> None:
        while self._accepts_writes() and (work := self.peer.take_writes()) is not None:
            self._update_view(work)
            self._in_flight.append(work)
            if len(self._in_flight) == 1:
                self._begin_write()

    def _update_view(self, work: WriteBatch) -> None:
        if work.truncate is not None:
            self.view = [entry for entry in self.view if entry.last_zxid <= work.truncate]
        if work.install is not None:
            self.view = self.disk.unpack(work.install)
            self.applied = max(self.applied, len(self.view))
            self._cluster.checker.installed(self)
        self.view += work.proposals

    def _begin_write(self) -> None:
        self._writes_since = self._cluster.now
        ticks = self.slowness * self.sync_time * self._random.uniform(0, 2)
        self.writes_until = self._cluster.now + ticks
        self._later(ticks, self._written)

    def _written(self) -> None:
        hangs_for = self.stalled_until - self._cluster.now
        if hangs_for > 0:
            self._later(min(hangs_for, 5.0), self._written)  # the disk may be healed earlier
            return
        if self.disk_fails or self.disk_is_full:
            self._cluster.note(self.id, "has a disk that %s", "fails" if self.disk_fails else "is full")
            self.disk_fails = False
            self.crash(host_too=False, disk_failed=True)
            self._cluster.disks.failed(self)
            return
        work = self._in_flight.popleft()
        self.disk.write(work)
        self._save_configuration(work)
        self._cluster.note(self.id, "has work %d on disk", work.ticket)
        if work.truncate is not None or work.install is not None or work.epochs is not None:
            self._cluster.checker.disk_changed()
        if self._in_flight:
            self._begin_write()
        self._persisted(work)
        self._process_outputs()

    def _save_configuration(self, work: WriteBatch) -> None:
        """Save the configuration that a batch contains, before this member acknowledges the batch."""
        if work.truncate is not None:
            first, changes = self._stored_configurations()
            self.saved_configuration = changes[-1][1] if changes else first
        for what in ([work.install] if work.install is not None else []) + work.proposals:
            self.saved_configuration = self._configuration_in(what) or self.saved_configuration

    def _persisted(self, work: WriteBatch) -> None:
        self.peer.persisted(work.ticket)

    def _fetch(self, fetch: Fetch) -> None:
        """Read history for a learner, and either pass it to the peer or stream it directly to the link."""
        snapshot, proposals = self.disk.read(fetch.after)
        proposals = [entry for entry in proposals if entry.first_zxid <= fetch.until]
        if self._random.random() < 0.3:
            self.peer.fetched(fetch, snapshot, proposals)
            self._process_outputs()
        elif fetch.link in self._ends:
            history: list[Install | Append] = [*map(Append, proposals)]
            self._queued_behind_history[fetch.link] = []
            self._stream_history(fetch, deque([snapshot, *history] if snapshot is not None else history))

    def _stream_history(self, fetch: Fetch, history: deque[Install | Append]) -> None:
        """Send the next few messages of the history, and schedule the rest."""
        end = self._ends.get(fetch.link)
        if end is None:
            del self._queued_behind_history[fetch.link]
            return
        self.peer.link_active(fetch.link)
        for _ in range(min(len(history), self._random.randint(1, 10))):
            message = history.popleft()
            self._cluster.checker.sent(self, fetch.link, message)
            self._cluster.network.send(end, message)
            reached = message.zxid if isinstance(message, Install) else message.proposal.last_zxid
            fetch = fetch._replace(after=reached)
        if history:
            self._later(self._random.expovariate(2.0), partial(self._stream_history, fetch, history))
            return
        for message in self._queued_behind_history.pop(fetch.link):
            self._cluster.network.send(end, message)
        self.peer.fetched(fetch, None, [])
        self._process_outputs()

    def _connect(self) -> None:
        if isinstance(self._role, Following) and self._role.link is None and not self._connecting:
            self._connecting = True
            pause, self._connect_pause = (
                self._connect_pause,
                min(2 * self._connect_pause, RECONNECT_TICKS_MAX),
            )
            self._later(pause * self._random.random(), self._open)

    def _open(self) -> None:
        if isinstance(self._role, Following) and self._role.link is None:
            to = self._role.leader
            if self._may_use_observer_master and self._random.random() < 0.9:
                to = self._random.choice(sorted({*self.peer.quorum.voters} - {self.id}))
            self.peer.ready.take_direct_link_request()
            self._cluster.network.connect(self, self._cluster.members[to])
        else:
            self._connecting = False


def describe_role(role: Role) -> str:
    match role:
        case Leading():
            return "leading"
        case Following(leader=leader):
            return f"following {leader}"
        case _:
            return "looking"
