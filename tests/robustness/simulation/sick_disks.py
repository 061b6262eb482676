"""What befalls disks: they hang, are slow, fail, are full, lie and lose things.

Owns the faults, and after which of them a member comes back blank: a start sees that something is gone. Only
such lies as the design claims to survive (docs/design/disks.md), and nothing is
lost that the others could not do without.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from coord.wire.peer_messages import Proposal
    from tests.robustness.simulation.cluster import Cluster
    from tests.robustness.simulation.member import Member

RETURNS_AFTER = 20.0
"""So many ticks after its disk failed, or was still full, a member tries again."""


class SickDisks:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._random = cluster.random

    def actions(self) -> dict[str, Callable[[], None]]:
        copy = self._cluster.copy
        again = {"prepare": partial(self._prepare_again, copy)} if copy else {}
        return {
            **again,
            "stall": partial(self._hang, [5, 30, 100]),
            "hang_disk": partial(self._hang, [200, 400]),
            "slow_disk": self._slow,
            "fail_disk": self._fail,
            "fill_disk": self._fill,
            "wipe": self._wipe,
            "rot": self._rot,
            "put_back": self._put_back,
        }

    def heal(self, member: Member) -> None:
        member.stalled_until = 0.0
        member.disk_fails = member.disk_is_full = False
        member.slowness = 1.0

    # -- it takes its time ----------------------------------------------------------------------------

    def _hang(self, longest: list[int]) -> None:
        member = self._cluster.someone()
        ticks = self._random.choice(longest) * self._random.random()
        self._cluster.note(member.id, "has a disk that hangs for %.1f ticks", ticks)
        member.stalled_until = self._cluster.now + ticks

    def _slow(self) -> None:
        member = self._cluster.someone()
        member.slowness = self._random.choice([10, 50, 200])
        self._cluster.note(member.id, "has a disk that is %d times as slow", member.slowness)
        self._cluster.timeline.after(self._random.uniform(20, 200), partial(setattr, member, "slowness", 1.0))

    # -- it takes nothing -----------------------------------------------------------------------------

    def _fail(self) -> None:
        member = self._cluster.someone()
        member.disk_fails = member.up

    def _fill(self) -> None:
        member = self._cluster.someone()
        member.disk_is_full = True
        room = partial(setattr, member, "disk_is_full", False)
        self._cluster.timeline.after(self._random.uniform(5, 60), room)

    def failed(self, member: Member) -> None:
        """A write has failed, and the member has ended. It returns by itself; the power may fail before."""
        if self._random.random() < 0.3:
            self._cluster.timeline.after(
                RETURNS_AFTER * self._random.random(), partial(self._lose_power, member)
            )
        self._cluster.timeline.after(RETURNS_AFTER, partial(self._cluster._start, member))

    def _lose_power(self, member: Member) -> None:
        if not member.up:
            member.disk.lose_power()
            self._cluster.chronicle.disk_changed()

    # -- it forgets -----------------------------------------------------------------------------------

    def _wipe(self) -> None:
        disk = (victim := self._cluster.someone()).disk
        if self._random.random() < 0.7:
            self._lose(victim, "has an empty disk", disk.wipe)
        else:
            self._lose(victim, "has lost its log", disk.lose_log)

    def _rot(self) -> None:
        victim = self._cluster.someone()
        self._lose(victim, "has a log whose last record rots", victim.disk.rot)

    def _put_back(self) -> None:
        victim = self._cluster.someone()
        restore = partial(victim.disk.restore_backup, victim.disk.copy())
        lose = partial(self._lose, victim, "has a disk that is put back from a backup", restore)
        self._cluster.in_trouble(self._random.uniform(5, 200), lose)

    def _prepare_again(self, copy: Proposal) -> None:
        """It forgets all that it has promised, and begins with the copy."""
        victim = self._cluster.someone()
        if victim.id in self._cluster.quorum.voters:
            self._lose(victim, "is prepared again", partial(self._prepare, victim, copy))

    def _prepare(self, victim: Member, copy: Proposal) -> None:
        victim.disk.prepare(copy)
        self._cluster.chronicle.forget_unused(victim)

    def _lose(self, victim: Member, what: str, lose: Callable[[], None]) -> None:
        if self._cluster.can_do_without(victim):
            self._cluster.take_down(victim)
            self._cluster.note(victim.id, what)
            lose()
            victim.disk.write_again()  # what its next start makes of it
            self._cluster.chronicle.disk_changed()
