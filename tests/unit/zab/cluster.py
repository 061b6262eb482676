"""A cluster of peers that a test drives step by step: it decides when each message, tick and write happens.

A `Cluster` holds the links and messages between the peers, and their unfinished disk writes. `run` executes
every enabled step, in a fixed order, until none is left. Delivered messages are appended to `delivered`,
which the scripts print.

Synopsis::

    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run()
    cluster.propose(cluster.leader, b"a")
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from itertools import count

from coord.wire.peer_messages import LinkMessage, Proposal, Vote
from coord.zab.configuration import Configuration, Majority, Quorum
from coord.zab.following import Following
from coord.zab.history import RECENT_BYTES_MAX
from coord.zab.interfaces import Fetch, Link, LinkKind, PeerPolicy, WriteBatch
from coord.zab.leading import Leading
from coord.zab.peer import IN_FLIGHT_BYTES_MAX, Peer, Role
from coord.zab.timing import Timing
from tests.robustness.simulation.configurations import configuration_in, stored_configurations
from tests.robustness.simulation.disk import Disk
from tests.robustness.simulation.trace import describe, format_zxid

STEPS_MAX = 10_000


@dataclass
class Host:
    """The machine of one member. Its disk survives a crash."""

    disk: Disk = field(default_factory=Disk)
    peer: Peer | None = None
    role: Role | None = None
    work: deque[WriteBatch] = field(default_factory=deque)
    """The write batches that were taken from the peer, but are not written yet."""
    fetches: deque[Fetch] = field(default_factory=deque)
    disk_hangs: bool = False


@dataclass
class Connection:
    """A link. Each direction keeps the order of its messages."""

    number: int
    follower: int
    leader: int
    in_flight: dict[int, deque[LinkMessage]]
    """The undelivered messages for each receiver."""

    def end_of(self, member: int) -> Link:
        return Link(self.leader if member == self.follower else self.follower, self.number)


class Cluster:
    def __init__(
        self,
        voters: Sequence[int],
        observers: Sequence[int] = (),
        *,
        quorum: Quorum | None = None,
        timing: Timing | None = None,
        recent_bytes: int = RECENT_BYTES_MAX,
        in_flight_bytes: int = IN_FLIGHT_BYTES_MAX,
        early_commits: bool = False,
    ) -> None:
        self.quorum = quorum or Majority(voters)
        self.observers = list(observers)
        self.timing = timing
        self.recent_bytes = recent_bytes
        self.in_flight_bytes = in_flight_bytes
        self.early_commits = early_commits
        self._tags = count(1)
        self.masters: dict[int, int] = {}
        """Maps each observer to the follower that is its observer master."""
        self.hosts = {member: Host() for member in [*voters, *observers]}
        self.delivered: list[str] = []
        self.votes: deque[tuple[int, int, Vote]] = deque()
        self.connections: list[Connection] = []
        self.held: Callable[[int, int, LinkMessage | Vote], bool] = lambda sender, to, message: False
        """Returns True for the messages that are held back."""
        self._cut: set[tuple[int, int]] = set()  # (sender, receiver)
        self._connections_opened = 0

    # -- members --------------------------------------------------------------------------------------

    def peer(self, member: int) -> Peer:
        peer = self.hosts[member].peer
        assert peer is not None, f"{member} is not running"
        return peer

    @property
    def running(self) -> list[int]:
        return [member for member, host in self.hosts.items() if host.peer is not None]

    @property
    def leader(self) -> int:
        """The one established leader."""
        (leader,) = [member for member in self.running if self.peer(member).leading]
        return leader

    def leading(self, member: int) -> Leading:
        role = self.peer(member).role
        assert isinstance(role, Leading)
        return role

    def log(self, member: int) -> list[bytes]:
        return [proposal.payload for proposal in self.hosts[member].disk.history]

    def start(self, *members: int) -> None:
        for member in members:
            host = self.hosts[member]
            assert host.peer is None
            disk = host.disk
            first, changes = stored_configurations(disk)
            first = first or Configuration(self.quorum, frozenset(self.observers))
            host.peer = Peer(
                member,
                first.quorum,
                last_zxid=disk.last_zxid,
                epochs=disk.epochs,
                ends=disk.ends(disk.snapshot),
                base=disk.snapshot,
                observers=sorted(first.observers),
                changes=changes,
                configuration_in=configuration_in,
                lineage=disk.lineage,
                timing=self.timing,
                recent_bytes=self.recent_bytes,
                in_flight_bytes=self.in_flight_bytes,
                policy=PeerPolicy(
                    is_known=self.hosts.__contains__,
                    serves_observers=bool(self.masters),
                    commits_early=self.early_commits,
                    new_epoch_tag=lambda: next(self._tags),
                ),
            )
            host.role = host.peer.role
            self._collect_output(member)

    def crash(self, *members: int, survive: int = 0) -> None:
        """Stop members. Only the first `survive` parts of their unfinished writes reach the disk."""
        for member in members:
            host = self.hosts[member]
            parts = [part for work in host.work for part in host.disk.parts(work)]
            for part in parts[:survive]:
                part()
            host.work.clear()
            host.fetches.clear()
            host.peer = None
            self.votes = deque(vote for vote in self.votes if member not in vote[:2])
            self.break_links(member)

    # -- steps -----------------------------------------------------------------------------------------

    def tick(self, *members: int, times: int = 1) -> None:
        for _ in range(times):
            for member in members or self.running:
                self.peer(member).tick()
                self._collect_output(member)

    def propose(self, member: int, *payloads: bytes) -> None:
        for payload in payloads:
            zxid = self.peer(member).as_leader().next_zxid
            self.peer(member).as_leader().propose(Proposal(zxid, zxid, payload))
            self._collect_output(member)

    def step_down(self, member: int) -> None:
        self.peer(member).step_down()
        self._collect_output(member)

    def write(self, member: int) -> bool:
        """Let the disk write one batch. Return False if there is none."""
        host = self.hosts[member]
        if not host.work:
            return False
        work = host.work.popleft()
        host.disk.write(work)
        self.peer(member).persisted(work.ticket)
        self._collect_output(member)
        return True

    def read(self, member: int) -> bool:
        """Answer one `Fetch` of the peer from its disk. False if there is none."""
        host = self.hosts[member]
        if not host.fetches:
            return False
        fetch = host.fetches.popleft()
        self.peer(member).fetched(fetch, *host.disk.read(fetch.after))
        self._collect_output(member)
        return True

    def snapshot(self, member: int) -> None:
        """Replace the committed part of the log with a snapshot."""
        disk = self.hosts[member].disk
        disk.snapshot = disk.purged = min(self.peer(member).committed, disk.last_zxid)

    def cut(self, first: int, other: int) -> None:
        """Cut both directions between the two. Their links break."""
        self.cut_one_way(first, other)
        self.cut_one_way(other, first)

    def cut_one_way(self, member: int, to: int) -> None:
        """`member` no longer receives anything from `to`. Links need both directions, so theirs break."""
        self._cut.add((to, member))
        self.votes = deque(vote for vote in self.votes if vote[:2] != (to, member))
        self.break_links(member, to)

    def heal(self, first: int, other: int) -> None:
        self._cut -= {(first, other), (other, first)}

    def break_links(self, *members: int) -> None:
        """Break all links of a member, or those between two. Messages in flight are lost."""
        for connection in list(self.connections):
            if connection in self.connections and set(members) <= {connection.follower, connection.leader}:
                self._close(connection)

    def connect(self, member: int) -> bool:
        """Open a link from a follower without one to its leader. False if that is not possible."""
        role = self.peer(member).role
        if not isinstance(role, Following) or role.link is not None:
            return False
        to = self.masters.get(member, role.leader)
        if not self._passes(member, to) or not self._passes(to, member):
            return False
        self._connections_opened += 1
        connection = Connection(self._connections_opened, member, to, {member: deque(), to: deque()})
        kind = LinkKind.FROM_OBSERVER if member in self.masters else LinkKind.DIRECT
        if not self.peer(to).link_opened(connection.end_of(to), kind):
            return False
        self.connections.append(connection)
        self._collect_output(to)
        kind = LinkKind.DIRECT if to == role.leader else LinkKind.TO_OBSERVER_MASTER
        assert self.peer(member).link_opened(connection.end_of(member), kind)
        self._collect_output(member)
        return True

    def deliver_vote(self) -> bool:
        for index, (sender, to, vote) in enumerate(self.votes):
            if self._passes(sender, to) and not self.held(sender, to, vote):
                del self.votes[index]
                self.delivered.append(f"{sender} -> {to}  {describe(vote)}")
                self.peer(to).receive_vote(sender, vote)
                self._collect_output(to)
                return True
        return False

    def deliver(self, connection: Connection, to: int) -> bool:
        """Deliver the next message in that direction. False if there is none."""
        sender = connection.end_of(to).member
        waiting = connection.in_flight[to]
        if connection not in self.connections or not waiting or self.held(sender, to, waiting[0]):
            return False
        message = waiting.popleft()
        self.delivered.append(f"{sender} -> {to}  {describe(message)}")
        self.peer(to).receive(connection.end_of(to), message)
        self._collect_output(to)
        return True

    def move(self) -> bool:
        """Do one thing that can happen without a tick. False if there is none."""
        return (
            self.deliver_vote()
            or any(self.write(member) for member in self.running if not self.hosts[member].disk_hangs)
            or any(self.read(member) for member in self.running if not self.hosts[member].disk_hangs)
            or any(
                self.deliver(connection, to)
                for connection in self.connections
                for to in (connection.leader, connection.follower)
            )
            or any(self.connect(member) for member in self.running)
        )

    def run_until_idle(self) -> None:
        """Do everything that can happen without a tick."""
        for _ in range(STEPS_MAX):
            if not self.move():
                return
        raise AssertionError("the peers never stop sending messages")

    def run(self, ticks: int = 12) -> None:
        """Let some ticks pass, and do everything that can happen in between."""
        self.run_until_idle()
        for _ in range(ticks):
            self.tick()
            self.run_until_idle()

    def run_until(self, condition: Callable[[], bool], ticks: int = 600) -> None:
        self.run_until_idle()
        for _ in range(ticks):
            if condition():
                return
            self.tick()
            self.run_until_idle()
        raise AssertionError("the condition is never met")

    def serves(self, members: Collection[int] | None = None) -> bool:
        """Whether all these members have the same live leader."""
        peers = [self.peer(member) for member in members or self.running]
        return all(peer.has_live_leader for peer in peers) and len({peer.leader for peer in peers}) == 1

    # -- between the peers ----------------------------------------------------------------------------

    def _passes(self, first: int, other: int) -> bool:
        running = self.hosts[first].peer is not None and self.hosts[other].peer is not None
        return running and (first, other) not in self._cut

    def _collect_output(self, member: int) -> None:
        host, peer = self.hosts[member], self.peer(member)
        for to, message in peer.ready.take_messages():
            if isinstance(message, Vote):
                assert not isinstance(to, Link)
                if self._passes(member, to):
                    self.votes.append((member, to, message))
            else:
                assert isinstance(to, Link)
                for connection in self.connections:
                    if connection.number == to.number:
                        connection.in_flight[to.member].append(message)
        if peer.role is not host.role:
            host.role = peer.role
            self.break_links(member)
        while (work := peer.take_writes()) is not None:
            host.work.append(work)
        host.fetches.extend(peer.ready.take_fetches())

    def _close(self, connection: Connection) -> None:
        self.connections.remove(connection)
        for member in (connection.follower, connection.leader):
            peer = self.hosts[member].peer
            if peer is not None:
                peer.link_closed(connection.end_of(member))
                self._collect_output(member)


def state(cluster: Cluster, member: int) -> str:
    """A member's line in a script's output."""
    host = cluster.hosts[member]
    stored = b" ".join(cluster.log(member)).decode() or "nothing"
    if host.peer is None:
        return f"{member} is down; on disk: {stored}"
    peer = host.peer
    match peer.role:
        case Leading(epoch=epoch, established=established):
            role = f"leads epoch {epoch}" if established else "wants to lead"
        case Following(leader=leader, established=established):
            role = f"follows {leader}" if established else f"joins {leader}"
        case _:
            role = "looks"
    zxids = f"logged {format_zxid(peer.history.logged)}, committed {format_zxid(peer.committed)}"
    return f"{member} {role}; {zxids}; on disk: {stored}"
