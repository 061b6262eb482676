"""The faults that the nemesis injects, by name. The affected members are chosen at random.

Each method starts a fault, and `EnsembleProcesses.revive` ends it. If the member must recover by itself, the
method waits for that.

Only one disk is lost at a time, while all others are healthy, and its member catches up before the next
fault. Every acknowledged write therefore stays on the disks of a quorum.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import trio

import coord
from coord.server.supervisor import LONGEST_PAUSE_SECONDS
from tests.robustness.nemesis.changes import Reconfigurations
from tests.robustness.nemesis.probes import Probes
from tests.robustness.nemesis.workload import Journal
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.ensemble.snapshot_history import outrun_log, snapshot_history

CONCURRENT_FAULTS = (
    *("kill the leader", "stop the leader", "send the leader away", "kill some", "kill all", "split"),
    *("cut off the leader", "nobody hears the leader", "cut some ways", "reset connections"),
    *("hang the disk of the leader", "slow down a disk", "slow down a network"),
)
"""The faults that may coincide with a reconfiguration. They lose no disk, because it may hold the change."""

LARGE_ZNODES, LARGE_BYTES = 40, 800_000
JOINING_BYTES_PER_SECOND = 5_000_000

LEAVE_BEHIND = "leave a member far behind"
"""Only a run with tight memory draws this fault."""


@dataclass(frozen=True)
class Faults:
    ensemble: EnsembleProcesses
    changes: Reconfigurations
    probes: Probes
    journal: Journal
    random: Random
    report: Callable[[str], None]
    nursery: trio.Nursery
    timeout: float
    """The seconds within which the ensemble must serve after everything is healed."""

    async def inject(self, name: str) -> None:
        """Start the fault. Return when it is in effect, or over."""
        begin, _ = KINDS[name]
        await begin(self)

    # -- processes ------------------------------------------------------------------------------------

    async def _kill_leader(self) -> None:
        leader = await self.ensemble.leader()
        probes = self.probes.without(leader)
        self.ensemble.kill(leader)
        await self.probes.measure("killed", probes)

    async def _stop_leader(self) -> None:
        leader = await self.ensemble.leader()
        probes = self.probes.without(leader)
        self.ensemble.pause(leader)
        if self.random.random() < 0.7:
            await self.probes.measure("stopped", probes)
        for path in self.journal.registers:
            self.nursery.start_soon(self._read_from_paused, leader, path)

    async def _read_from_paused(self, member: int, path: str) -> None:
        """Queue a read that the paused leader sees first when it resumes. It must notice that it was
        replaced."""
        with suppress(coord.SessionExpired):
            await self.journal.read(self.probes.clients[member], -1, path)

    async def _kill_follower(self) -> None:
        self.ensemble.kill(await self._follower())

    async def _stop_follower(self) -> None:
        self.ensemble.pause(await self._follower())

    async def _kill_some(self) -> None:
        ids = self.ensemble.ids
        self.ensemble.kill(*self.random.sample(ids, self.random.randrange(1, len(ids))))

    async def _kill_all(self) -> None:
        self.ensemble.kill(*self.ensemble.ids)

    async def _leave_behind(self) -> None:
        """Kill the member that has loaded the fewest snapshots from a leader, and let it miss much log."""
        ids = self.random.sample(self.ensemble.ids, len(self.ensemble.ids))
        self.ensemble.kill(min(ids, key=lambda member: snapshot_history(self.ensemble, member).restarts))
        with trio.fail_after(self.timeout):
            await outrun_log(self.ensemble)

    async def _restart(self) -> None:
        await self._shut_down(self._any_member())

    async def _shut_down_leader(self) -> None:
        leader = await self.ensemble.leader()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._shut_down, leader)
            await self.probes.measure("sent away", self.probes.without(leader))

    async def _shut_down(self, member: int) -> None:
        status = await self.ensemble.stop(member)
        assert status == 0, f"member {member} ended with status {status}"

    # -- disks ----------------------------------------------------------------------------------------

    async def _hang_disk_of_leader(self) -> None:
        await self._hang_disk(await self.ensemble.leader())

    async def _hang_disk_of_follower(self) -> None:
        await self._hang_disk(await self._follower())

    async def _hang_disk(self, member: int) -> None:
        self.ensemble.hang_disk(member)
        await trio.sleep(self.random.uniform(2, 5))

    async def _stall_disk(self) -> None:
        """Stall a disk briefly, as real disks sometimes do."""
        member = self._any_member()
        self.ensemble.hang_disk(member)
        await trio.sleep(1)
        self.ensemble.heal_disk(member)

    async def _slow_down_disk(self) -> None:
        self.ensemble.slow_down_disk(self._any_member(), self.random.choice((0.01, 0.1, 0.5)))
        await trio.sleep(2)

    async def _kill_leader_on_slow_disks(self) -> None:
        """The next leader and its followers must write to their disks before they can serve."""
        for member in self.ensemble.ids:
            self.ensemble.slow_down_disk(member, self.random.choice((0.05, 0.2, 0.5)))
        await self._kill_leader()

    async def _fill_disk(self) -> None:
        member = self._any_member()
        self.ensemble.fail_disk(member, errno.ENOSPC)
        await self.ensemble.until_gone(member)
        await trio.sleep(self.random.random())
        await self._until_returned(member)

    async def _fail_disk_for_moments(self) -> None:
        member = self._any_member()
        for _ in range(3):
            self.ensemble.fail_disk(member, errno.EIO)
            await trio.sleep(self.random.random())
            self.ensemble.heal_disk(member)
            await trio.sleep(self.random.random())
        await self._until_returned(member)

    async def _until_returned(self, member: int) -> None:
        """Wait until the member has rejoined by itself. It probes its disk only after a backoff."""
        self.ensemble.heal_disk(member)
        await self.ensemble.until_all_serve(LONGEST_PAUSE_SECONDS + self.timeout)

    async def _replace_disk(self) -> None:
        await self._join_with_empty_disk(self._any_member())

    async def _replace_disk_far_away(self) -> None:
        member = self._any_member()
        self.ensemble.proxy.slow_down(member, self._others(member), JOINING_BYTES_PER_SECOND)
        await self._join_with_empty_disk(member)

    async def _replace_majority(self) -> None:
        """Replace the disks one at a time, after a reconfiguration that has made every zoo.cfg outdated."""
        await self._change_members()
        ids = self.ensemble.ids
        for member in self.random.sample(ids, len(ids) // 2 + 1):
            self.ensemble.kill(member)
            self.ensemble.wipe(member, new_machine=self.random.random() < 0.5)
            self.ensemble.spawn(member)
            await self.ensemble.until_all_serve(self.timeout)
            await self.ensemble.until(
                lambda member=member: "blank" not in self.ensemble.epochs(member), "its vote"
            )

    async def _join_with_empty_disk(self, member: int) -> None:
        """Replace a member's disk, so that it must fetch a large history."""
        async with self.ensemble.connect() as zk:
            await zk.ensure_path("/large")
            for _ in range(LARGE_ZNODES):
                with suppress(coord.ConnectionLost):  # one more or less does not matter
                    await zk.create("/large/n-", os.urandom(LARGE_BYTES), sequential=True)
            self.ensemble.kill(member)
            self.ensemble.wipe(member)
            self.ensemble.spawn(member)
            seconds = LARGE_ZNODES * LARGE_BYTES / JOINING_BYTES_PER_SECOND
            await self.ensemble.until_all_serve(2 * seconds + self.timeout)
            while await zk.exists("/large"):
                with suppress(coord.ConnectionLost):
                    await zk.delete_recursive("/large")

    # -- the network ----------------------------------------------------------------------------------

    async def _cut_off_leader(self) -> None:
        self._cut_off([await self.ensemble.leader()])

    async def _cut_off_somebody(self) -> None:
        self._cut_off([self._any_member()])

    async def _split(self) -> None:
        ids = self.ensemble.ids
        self._cut_off(self.random.sample(ids, len(ids) // 2))

    async def _mute_leader(self) -> None:
        leader = await self.ensemble.leader()
        for other in self._others(leader):
            self.ensemble.proxy.cut(leader, other)

    async def _deafen_leader(self) -> None:
        leader = await self.ensemble.leader()
        for other in self._others(leader):
            self.ensemble.proxy.cut(other, leader)

    async def _cut_some_ways(self) -> None:
        for source, target in self._random_routes():
            self.ensemble.proxy.cut(source, target)

    async def _delay_some_ways(self) -> None:
        for source, target in self._random_routes():
            self.ensemble.proxy.delay(source, target, self.random.choice((0.02, 0.1, 0.5)))

    async def _slow_down_network(self) -> None:
        member = self._any_member()
        self.ensemble.proxy.slow_down(member, self._others(member), self.random.choice((20_000, 200_000)))
        await trio.sleep(2)

    async def _reset_some(self) -> None:
        for source, target in self._random_routes():
            self.ensemble.proxy.reset(source, target)

    def _cut_off(self, group: Sequence[int]) -> None:
        self.ensemble.proxy.separate(group, [member for member in self.ensemble.ids if member not in group])

    # -- the name service ------------------------------------------------------------------------------

    async def _kill_leader_without_lookups(self) -> None:
        """The other members must serve again while their lookups still fail or hang."""
        leader = await self.ensemble.leader()
        self.random.choice((self.ensemble.fail_lookups, self.ensemble.hang_lookups))()
        self.ensemble.kill(leader)
        await self.ensemble.until_all_serve(self.timeout)
        served = trio.current_time()
        await self.ensemble.until(lambda: self.journal.written[-1:] > [served], "a write", self.timeout)

    # -- reconfiguration -------------------------------------------------------------------------------

    async def _change_members(self) -> None:
        """Reconfigure without other faults. The leader may be removed, too."""
        self.changes.begin()
        await self.changes.wait_until_done(self.timeout)

    async def _change_members_during_fault(self) -> None:
        """Reconfigure during another fault. The change may complete only after that fault has ended."""
        self.changes.begin()
        await trio.sleep(self.random.choice((0, 0.01, 0.03, 0.1)))
        fault = self.random.choice(CONCURRENT_FAULTS)
        self.report(f"... and {fault}")
        await self.inject(fault)

    # -- choice of members -----------------------------------------------------------------------------

    def _any_member(self) -> int:
        return self.random.choice(self.ensemble.ids)

    async def _follower(self) -> int:
        return self.random.choice(self._others(await self.ensemble.leader()))

    def _others(self, member: int) -> list[int]:
        return [other for other in self.ensemble.ids if other != member]

    def _random_routes(self) -> list[tuple[int, int]]:
        routes = [(member, other) for member in self.ensemble.ids for other in self._others(member)]
        return self.random.sample(routes, self.random.randrange(1, len(routes) // 2 + 1))


KINDS: dict[str, tuple[Callable[[Faults], Awaitable[None]], int]] = {
    "kill the leader": (Faults._kill_leader, 6),
    "kill a follower": (Faults._kill_follower, 2),
    "kill some": (Faults._kill_some, 2),
    "kill all": (Faults._kill_all, 1),
    LEAVE_BEHIND: (Faults._leave_behind, 0),
    "stop the leader": (Faults._stop_leader, 4),
    "stop a follower": (Faults._stop_follower, 2),
    "restart somebody": (Faults._restart, 2),
    "send the leader away": (Faults._shut_down_leader, 3),
    "hang the disk of the leader": (Faults._hang_disk_of_leader, 3),
    "hang the disk of a follower": (Faults._hang_disk_of_follower, 2),
    "stall a disk for a second": (Faults._stall_disk, 2),
    "slow down a disk": (Faults._slow_down_disk, 3),
    "kill the leader while all disks are slow": (Faults._kill_leader_on_slow_disks, 2),
    "fill a disk": (Faults._fill_disk, 2),
    "fail a disk for moments": (Faults._fail_disk_for_moments, 2),
    "replace a disk": (Faults._replace_disk, 1),
    "replace a disk behind a slow network": (Faults._replace_disk_far_away, 1),
    "replace a majority of the disks": (Faults._replace_majority, 1),
    "cut off the leader": (Faults._cut_off_leader, 2),
    "cut off somebody": (Faults._cut_off_somebody, 1),
    "split": (Faults._split, 1),
    "nobody hears the leader": (Faults._mute_leader, 2),
    "the leader hears nobody": (Faults._deafen_leader, 2),
    "cut some ways": (Faults._cut_some_ways, 2),
    "delay some ways": (Faults._delay_some_ways, 2),
    "slow down a network": (Faults._slow_down_network, 2),
    "reset connections": (Faults._reset_some, 2),
    "kill the leader while lookups fail or hang": (Faults._kill_leader_without_lookups, 3),
    "change the members": (Faults._change_members, 4),
    "change the members during a fault": (Faults._change_members_during_fault, 4),
}
"""By name, each fault's method and its number of occurrences per round."""

NETWORK_FAULTS = {
    *("replace a disk behind a slow network", "cut off the leader", "cut off somebody", "split"),
    *("nobody hears the leader", "the leader hears nobody", "cut some ways", "delay some ways"),
    *("slow down a network", "reset connections", "change the members during a fault"),
}
"""These faults need the proxy between the members, which cannot read their handshakes if TLS is used."""
