"""Injects disk faults: hangs, slowness, write errors, full disks, corruption and data loss.

A member that has lost data notices it at startup, and returns as a recovering voter. Only faults that the
design claims to survive are injected (docs/design/storage.md), and a member loses data only if the others
still form a quorum.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from coord.wire.peer_messages import Proposal
    from tests.robustness.simulation.cluster import Cluster
    from tests.robustness.simulation.member import Member

RESTART_TICKS = 20.0
"""The number of ticks after which a member tries to restart, if its disk has failed or is still full."""


class DiskFaults:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._random = cluster.random

    def actions(self) -> dict[str, Callable[[], None]]:
        copy = self._cluster.seeded_prefix
        again = {"reseed": partial(self._reseed, copy)} if copy else {}
        return {
            **again,
            "stall": partial(self._hang, [5, 30, 100]),
            "hang_disk": partial(self._hang, [200, 400]),
            "slow_disk": self._slow,
            "fail_disk": self._fail,
            "fill_disk": self._fill,
            "wipe": self._wipe,
            "corrupt_log": self._corrupt_log,
            "restore_backup": self._restore_backup,
        }

    def heal(self, member: Member) -> None:
        member.stalled_until = 0.0
        member.disk_fails = member.disk_is_full = False
        member.slowness = 1.0

    # -- latency ----------------------------------------------------------------------------------------

    def _hang(self, longest: list[int]) -> None:
        member = self._cluster.pick_member()
        ticks = self._random.choice(longest) * self._random.random()
        self._cluster.note(member.id, "has a disk that hangs for %.1f ticks", ticks)
        member.stalled_until = self._cluster.now + ticks

    def _slow(self) -> None:
        member = self._cluster.pick_member()
        member.slowness = self._random.choice([10, 50, 200])
        self._cluster.note(member.id, "has a disk that is %d times as slow", member.slowness)
        self._cluster.timeline.after(self._random.uniform(20, 200), partial(setattr, member, "slowness", 1.0))

    # -- write errors -----------------------------------------------------------------------------------

    def _fail(self) -> None:
        member = self._cluster.pick_member()
        member.disk_fails = member.up

    def _fill(self) -> None:
        member = self._cluster.pick_member()
        member.disk_is_full = True
        room = partial(setattr, member, "disk_is_full", False)
        self._cluster.timeline.after(self._random.uniform(5, 60), room)

    def failed(self, member: Member) -> None:
        """Schedule the restart of a member that a failed write has stopped, and possibly a power failure
        first.
        """
        if self._random.random() < 0.3:
            self._cluster.timeline.after(
                RESTART_TICKS * self._random.random(), partial(self._lose_power, member)
            )
        self._cluster.timeline.after(RESTART_TICKS, partial(self._cluster._start, member))

    def _lose_power(self, member: Member) -> None:
        if not member.up:
            member.disk.lose_power()
            self._cluster.checker.disk_changed()

    # -- data loss --------------------------------------------------------------------------------------

    def _wipe(self) -> None:
        disk = (victim := self._cluster.pick_member()).disk
        if self._random.random() < 0.7:
            self._lose(victim, "has an empty disk", disk.wipe)
        else:
            self._lose(victim, "has lost its log", disk.lose_log)

    def _corrupt_log(self) -> None:
        victim = self._cluster.pick_member()
        self._lose(victim, "has a log whose last record rots", victim.disk.corrupt_log)

    def _restore_backup(self) -> None:
        victim = self._cluster.pick_member()
        restore = partial(victim.disk.restore_backup, victim.disk.copy())
        lose = partial(self._lose, victim, "has a disk that is put back from a backup", restore)
        self._cluster.schedule_fault(self._random.uniform(5, 200), lose)

    def _reseed(self, copy: Proposal) -> None:
        """Seed a voter again, so that it forgets its promises and restarts with the prefix `copy`."""
        victim = self._cluster.pick_member()
        if victim.id in self._cluster.quorum.voters:
            self._lose(victim, "is seeded again", partial(self._seed, victim, copy))

    def _seed(self, victim: Member, copy: Proposal) -> None:
        victim.disk.seed(copy)
        self._cluster.checker.forget_unused(victim)

    def _lose(self, victim: Member, what: str, lose: Callable[[], None]) -> None:
        if self._cluster.has_quorum_without(victim):
            self._cluster.take_down(victim)
            self._cluster.note(victim.id, what)
            lose()
            victim.disk.write_again()  # as its next start would
            self._cluster.checker.disk_changed()
