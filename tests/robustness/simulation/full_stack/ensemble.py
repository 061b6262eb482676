"""Simulates full members and their clients in virtual time. One seed determines the entire run.

This extends `Cluster` by one layer: the members are replicas with sessions and watches, and clients generate
the workload. During the fault phase, `ConsensusChecker` checks consensus, `StateChecker` checks the state
machines, and a `WatchChecker` checks what each client receives. After healing, every client must complete a
write and a linearizable read, abandoned sessions must expire along with their ephemeral znodes, and all
members must converge on the same state.

In a *calm* run, the only fault is that leaders crash, and no client of a surviving member may be
disconnected.

Synopsis::

    Ensemble(seed=7).run()
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any

from coord import config as settings
from coord.config import Config
from coord.limits import REPORT_INTERVAL_TICKS
from coord.replica.members.peer_info import PeerInfo
from coord.wire.peer_messages import LinkMessage, Proposal
from coord.zab.configuration import Hierarchical, Quorum
from coord.zab.timing import Timing
from tests.robustness.histories.linearizability import NotLinearizable, Operation, State, check
from tests.robustness.simulation.cluster import Cluster
from tests.robustness.simulation.consensus_checker import Violation, require
from tests.robustness.simulation.faults import Faults
from tests.robustness.simulation.full_stack.client import SECONDS_PER_TICK, Client
from tests.robustness.simulation.full_stack.faults import ClientFaults
from tests.robustness.simulation.full_stack.member import EXPIRY_TICK, FullMember
from tests.robustness.simulation.full_stack.state_checker import StateChecker
from tests.robustness.simulation.member import Member
from tests.robustness.simulation.network import Conditions, Endpoint
from tests.robustness.simulation.trace import format_zxid
from tests.support.backlog import with_own_backlog

FIRST_CLIENT = 101
DRIFT = 0.01
"""The maximum clock drift, which is a hundred times that of a quartz clock."""


class Ensemble(Cluster):
    proposal_bytes = 150
    may_seed = False

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        self.state_checker = StateChecker(lambda: self.now, self._lease_end)
        self.operations: list[Operation] = []
        self.counts: Counter[str] = Counter()
        self.names: list[tuple[int, str]] = []
        super().__init__(seed, trace)
        random = self.random
        self.config = Config(
            members=member_settings(sorted(self.quorum.voters), self.observers),
            **groups_of(self.quorum),
            my_id=min(self.quorum.voters),  # all members share this Config; only the peers need their ids
            max_client_cnxns=0,
            snap_count=random.choice([10, 40, 150, 100_000]),
            local_sessions_enabled=seed % 3 == 1,
            local_sessions_upgrading_enabled=True,
            early_commits=self.early_commits,
            observer_master_port=2191 * self.has_observer_masters,
        )
        self.peer_infos = PeerInfos(self)
        self.client_faults = ClientFaults.draw(random)
        self.think_time = random.choice([2.0, 5.0, 15.0])
        """The mean number of ticks between two actions of a client."""
        self.is_calm = random.random() < 0.15
        if self.is_calm:
            self._be_calm()
        timeouts = [8.0, 12.0] if self.is_calm else [4.0, 4.0, 4.0, 6.0, 6.0, 10.0, 20.0]
        ids = range(FIRST_CLIENT, FIRST_CLIENT + random.choice([2, 3, 4, 5]))
        self.clients = [Client(self, client_id, random.choice(timeouts)) for client_id in ids]
        for client in self.clients:
            client.clock_rate = random.uniform(1 - DRIFT, 1 + DRIFT)

    def _be_calm(self) -> None:
        """Disable all faults except crashes of the leader."""
        self.faults, self.client_faults = Faults.none(), ClientFaults.none()
        self.network.conditions = Conditions(jitter=False)
        self.timing = Timing()
        for member in self.members.values():
            member.sync_time = 0.1

    def _draw_spares(self) -> list[int]:
        return []

    def _make_member(self, member_id: int) -> FullMember:
        member = FullMember(self, member_id)
        member.clock_rate = self.random.uniform(1 - DRIFT, 1 + DRIFT)
        member.sync_time = self.random.choice([0.02, 0.1, 0.1, 1.0])
        return member

    def full_member(self, member_id: int) -> FullMember:
        member = self.members[member_id]
        assert isinstance(member, FullMember)
        return member

    @property
    def full_members(self) -> list[FullMember]:
        return [self.full_member(member_id) for member_id in self.members]

    def committed_upto(self, zxid: int) -> list[Proposal]:
        """Return the committed history up to `zxid`, which must be the end of a proposal."""
        upto = [entry for entry in self.checker.committed if entry.last_zxid <= zxid]
        require(upto[-1:] != [] and upto[-1].last_zxid == zxid, "a snapshot at %#x, in the middle", zxid)
        return upto

    # -- events that clients report ---------------------------------------------------------------------

    def _lease_end(self, session_id: int) -> float:
        mine = [client.lease_valid_until for client in self.clients if client.core.id == session_id]
        return max(mine, default=-inf)

    def named(self, zxid: int, path: str) -> None:
        """Record that the creation of a sequential znode was acknowledged."""
        self.names.append((zxid, path))

    def check_disconnect(self, client: int, member: int) -> None:
        """Check that a client may have lost its connection although its member is still running."""
        # An observer polls for the leader at its own pace, and may find it too late for its clients.
        exempt = not self.is_calm or member not in self.quorum.voters
        require(exempt, "%d is disconnected from %d, though only leaders die", client, member)

    # -- workload and faults ----------------------------------------------------------------------------

    def _begin_work(self) -> None:
        for client in self.clients:
            client.start()
        self.random.choice(self.clients).create_shared_nodes()
        if self.is_calm:
            self._repeat(120, partial(self._inject, "leader dies", self._kill_leader))
        for fault, action in self._client_actions().items():
            rate = getattr(self.client_faults, fault)
            if rate:
                self._repeat(1 / rate, partial(self._inject, fault, action))

    def _actions(self) -> dict[str, Callable[[], None]]:
        actions = super()._actions()
        del actions["snapshot"]  # members take their own snapshots
        del actions["change"]  # these changes use the payload format of bare peers
        return actions

    def _client_actions(self) -> dict[str, Callable[[], None]]:
        return {
            "hang_up": self._hang_up,
            "reset_client": self._reset_client,
            "cut_client": partial(self._cut_client, one_way=False),
            "cut_client_one_way": partial(self._cut_client, one_way=True),
            "pause_client": self._pause_client,
            "abandon_session": lambda: self._some_client().abandon_session(),
            "strand": self._strand,
            "overtake": self._overtake,
            "pass_through": self._pass_through,
            "move_during_write": self._move_during_write,
        }

    def _some_client(self) -> Client:
        return self.random.choice(self.clients)

    def _require_progress_despite_fault(self, one: Member) -> None:
        if not self.is_calm:
            self._require_progress_without(one)

    def _require_progress_despite_lost_packets(self) -> None:
        self.is_calm = False  # Clients may disconnect, because the faulty leader stalls instead of dying.
        super()._require_progress_despite_lost_packets()

    def _kill_leader(self) -> None:
        """Crash the leader, if all members are serving and the other voters form a quorum."""
        members = self.full_members
        if not all(member.up and member.replica.serving for member in members):
            return
        for member in members:
            if member.peer.leading and self.quorum.reached(self.quorum.voters - {member.id}):
                member.crash(host_too=self.random.random() < 0.3)
                self.timeline.after(self.random.uniform(20, 60), partial(self._start, member))

    def _on_leader_paused(self, member: Member, ticks: float) -> None:
        for client in self.random.sample(self.clients, self.random.choice([1, 2])):
            client.pause(ticks)  # the old leader would reject a client that had seen newer zxids
            self.schedule_fault(ticks + self.random.uniform(0, 5), partial(client.visit, member.id))

    def _hang_up(self) -> None:
        client = self._some_client()
        client.hang_up(client.end)

    def _move_during_write(self) -> None:
        """Pause all disks, so that the clients resume their sessions before their writes are committed."""
        ticks = self.random.uniform(5, 15)
        for member in self.full_members:
            self.note(member.id, "has a disk that pauses for %.1f ticks", ticks)
            member.stalled_until = max(member.stalled_until, self.now + ticks)
        for client in self.clients:
            client.write_and_hang_up()

    def _reset_client(self) -> None:
        ends = [client.end for client in self.clients if client.end is not None]
        if ends:
            end = self.random.choice(ends)
            self.note(end.member.id, "-- %d  connection is reset", end.link.member)
            self.network.reset(end)

    def _cut_client(self, *, one_way: bool) -> None:
        client = self._some_client()
        inbound = not one_way or self.random.random() < 0.5
        outbound = not one_way or not inbound
        self.note(client.id, "is cut off: it%s%s", " hears nothing" * inbound, " is not heard" * outbound)
        routes = [(member, client.id) for member in self.members if inbound]
        routes += [(client.id, member) for member in self.members if outbound]
        self._cut_for_a_while(routes)

    def _cut_for_a_while(self, routes: Sequence[tuple[int, int]]) -> None:
        """Block these (sender, receiver) routes, and later unblock only them."""
        for route in routes:
            self.network.block(*route)
        self._unblock_later(self.random.choice([3, 30, 100]) * self.random.random(), routes)

    def _unblock_later(self, delay: float, routes: Sequence[tuple[int, int]]) -> None:
        for route in routes:
            self.timeline.after(delay, partial(self.network.unblock, *route))

    def _strand(self) -> None:
        """Move a client without its member noticing. The member receives the client's last requests late."""
        client = self._some_client()
        end = client.end
        if end is not None:
            self.note(client.id, "-- %d  no way between them", end.link.member)
            self._cut_for_a_while(_both_directions(client.id, end.link.member))
            self.timeline.after(self.random.uniform(0, 20), partial(client.hang_up, end))

    def _overtake(self) -> None:
        """Make a client's newer requests overtake its older ones.

        The client moves to the leader, unnoticed by its member, which is partitioned from the leader. Then
        the leader crashes, and the member returns with the client's old requests.
        """
        client = self._some_client()
        leaders = [member for member in self.full_members if member.up and member.peer.leading]
        if not leaders or client.end is None or client.end.link.member == leaders[0].id:
            return
        leader, left = leaders[0], client.end.link.member
        self.note(client.id, "-- %d  is to be overtaken at %d", left, leader.id)
        between_members = _both_directions(left, leader.id)
        for route in between_members:
            self.network.block(*route)
        leaves = self.random.uniform(3, 10)
        self.schedule_fault(leaves, partial(self._cut_for_a_while, _both_directions(client.id, left)))
        self.schedule_fault(leaves, partial(client.visit, leader.id))
        dies = leaves + self.random.uniform(5, 12)
        self.schedule_fault(dies, partial(self.take_down, leader))
        self._unblock_later(dies, between_members)

    def _pass_through(self) -> None:
        """Move a client to a member that is partitioned from the leader, and from there to the leader.

        The member does not notice the second move, and its report of the session reaches the leader late.
        """
        client = self._some_client()
        leaders = [member.id for member in self.full_members if member.up and member.peer.leading]
        if not leaders or len(self.members) == 1:
            return
        passed = self.random.choice([member_id for member_id in self.members if member_id != leaders[0]])
        between_members = _both_directions(passed, leaders[0])
        for route in between_members:
            self.network.block(*route)
        client.visit(passed)
        leaves = self.random.uniform(4, 8)
        self.schedule_fault(leaves, partial(self._cut_for_a_while, _both_directions(client.id, passed)))
        self.schedule_fault(leaves, partial(client.visit, leaders[0]))
        self._unblock_later(leaves + self.random.uniform(2, 8), between_members)

    def _pause_client(self) -> None:
        """Pause a client, either briefly or for roughly its session timeout."""
        client = self._some_client()
        timeout = client.timeout / SECONDS_PER_TICK
        client.pause(self.random.choice([20 * self.random.random(), timeout * self.random.uniform(0.3, 2.2)]))

    def inject_on_receive(self, member: Member, end: Endpoint, message: LinkMessage) -> bool:
        return not self.is_calm and super().inject_on_receive(member, end, message)

    def totals(self) -> Counter[str]:
        self.counts["events"] = sum(client.events for client in self.clients)
        return super().totals() + self.counts + self.state_checker.counts

    # -- liveness and final checks ----------------------------------------------------------------------

    def heal(self) -> None:
        for client in self.clients:
            client.resume()
            client.go_anywhere()
        super().heal()

    def _require_progress(self) -> None:
        healed = self.now
        everybody = self.full_members
        self._wait(
            lambda: self._serve(everybody, self.clients, healed), healed + self._progress_timeout + 200
        )
        self._announce("half of the clients vanish")
        gone = self.random.sample(self.clients, len(self.clients) // 2)
        for client in gone:
            client.vanish()
        longest = max(client.timeout for client in self.clients) / SECONDS_PER_TICK
        timeout = (
            longest * 7 / 6
            + (2 * self.config.peer_timeout_ticks + REPORT_INTERVAL_TICKS + 4) * EXPIRY_TICK
            + 20
        )
        self._wait(self._only_live_clients_have_sessions, self.now + (1 + 2 * DRIFT) * timeout)
        self._announce("nobody asks for anything any more")
        for client in self.clients:
            client.silent = True
        self._wait(self._all_is_done, self.now + 10 * self.timing.ping + 50)
        self.checker.disk_changed()
        self._run_final_checks()

    def _progress_of_all_but(self, faulty: Member) -> Callable[[], bool]:
        """Return a progress condition that exempts `faulty` and the clients that wait for it."""
        since, others = self.now, [member for member in self.full_members if member is not faulty]

        def elsewhere() -> list[Client]:
            return [
                client for client in self.clients if client.end is None or client.end.link.member != faulty.id
            ]

        near_deadline = since + self.disk_timeout + self._progress_timeout - 40

        def has_progress() -> bool:
            if self.now > near_deadline:  # a client that chooses its actions at random may not have read yet
                for client in elsewhere():
                    client.read_unless_done(since)
            return others[0].peer.leader != faulty.id and self._serve(others, elsewhere(), since)

        return has_progress

    def _serve(self, members: Sequence[FullMember], clients: Sequence[Client], since: float) -> bool:
        """Return whether `members` serve, and each client has completed a write and a read begun after
        `since`.
        """
        return (
            len({member.peer.leader for member in members}) == 1
            and all(member.replica.serving for member in members)
            and all(client.wrote_at >= since and client.read_at >= since for client in clients)
        )

    def _live_sessions(self) -> set[int]:
        return {client.core.id for client in self.clients if client.up}

    def _only_live_clients_have_sessions(self) -> bool:
        living = self._live_sessions()
        replicas = [member.replica for member in self.full_members]
        local = {session_id for replica in replicas for session_id in replica.local.connections}
        return all(replica.machine.sessions.timeouts.keys() | local == living for replica in replicas)

    def _all_is_done(self) -> bool:
        if any(member.entries_beyond_snapshot > 3 * self.config.snap_count for member in self.full_members):
            return False
        if any(member.replica.has_unapplied_commits for member in self.full_members):
            return False
        machines = [with_own_backlog(member.replica.machine) for member in self.full_members]
        last = max(member.peer.history.logged for member in self.full_members)
        same = {(machine.zxid, machine.digest) for machine in machines} == {(last, machines[0].digest)}
        return same and self._no_request_is_pending()

    def _no_request_is_pending(self) -> bool:
        connections = [
            connection for member in self.full_members for connection in member.replica.clients.connections
        ]
        return not any(connection.outstanding for connection in connections) and all(
            client.is_idle for client in self.clients if client.up
        )

    def _run_final_checks(self) -> None:
        """Run the checks that need the complete history."""
        for member in self.full_members:
            self.state_checker.compare_all(member.replica.machine)
            self._check_client_names(member)
        try:
            check(self.operations, State(b"", 0))
        except NotLinearizable as error:
            raise Violation(str(error)) from None
        numbers: dict[str, str] = {}
        for zxid, path in sorted(self.names):
            parent = path.rpartition("/")[0]
            require(path[-10:] > numbers.get(parent, ""), "%s at %#x has a number given before", path, zxid)
            numbers[parent] = path[-10:]

    def _check_client_names(self, member: FullMember) -> None:
        """Check that the member knows the name of each session's newest connection, and no other names."""
        names, sessions = member.replica.context.names, member.replica.machine.sessions.timeouts
        require(len(names) <= len(sessions), "%d keeps the name of an ended session", member.id)
        for client in self.clients:
            if client.up and client.end is not None and client.core.connected and client.core.id in sessions:
                server = self.full_member(client.end.link.member).replica
                expected = server.context.by_session[client.core.id].client_name
                known = names.name_of(client.core.id)
                require(known == expected, "%d has the name %r instead of %r", member.id, known, expected)

    def _state(self) -> str:
        members = [
            f"{member.id}: leader {member.peer.leader}, {format_zxid(member.replica.machine.zxid)}, "
            f"serving {member.replica.serving}"
            for member in self.full_members
        ]
        clients = [
            f"{client.id}: session {client.core.id:#x}, connected {client.core.connected}, "
            f"wrote {client.wrote_at:.0f}, read {client.read_at:.0f}"
            for client in self.clients
        ]
        return "; ".join([*members, *clients])


def groups_of(quorum: Quorum) -> dict[str, Any]:
    """Return the quorum's groups and weights as arguments for `Config`."""
    if not isinstance(quorum, Hierarchical):
        return {}
    groups = {number: frozenset(group) for number, group in enumerate(quorum.all_groups, 1)}
    return {
        "groups": groups,
        "weights": {voter: w for group in quorum.all_groups for voter, w in group.items()},
    }


class PeerInfos:
    """Provides the `PeerInfo` that each member would send in a handshake now."""

    def __init__(self, ensemble: Ensemble) -> None:
        self._ensemble = ensemble

    def get(self, member: int, unknown: PeerInfo) -> PeerInfo:
        other = self._ensemble.full_member(member)
        return other.replica.members.peer_info() if other.up else unknown

    def keys(self) -> tuple[int, ...]:
        return tuple(self._ensemble.members)


def member_settings(voters: Sequence[int], observers: Sequence[int]) -> dict[int, settings.Member]:
    def settings_for(member: int, role: str) -> settings.Member:
        return settings.Member("127.0.0.1", 1000 + member, 2000 + member, role)

    return {
        **{member: settings_for(member, "participant") for member in voters},
        **{member: settings_for(member, "observer") for member in observers},
    }


def _both_directions(one: int, other: int) -> list[tuple[int, int]]:
    return [(one, other), (other, one)]
