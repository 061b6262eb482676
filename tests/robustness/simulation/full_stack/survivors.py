"""Simulates the permanent loss of members, at the first moment at which all members are ready.

`Ensemble` restarts every member before it requires progress, so it cannot tell whether the ensemble could
rely on a member that was ready. Here the members start one after another. Some runs then replace a disk, or
inject the usual faults. As soon as all members serve, some of them end for good. The survivors are a quorum,
so they must elect a leader and serve their clients.

Synopsis::

    Survivors(seed=7).run()
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from tests.robustness.simulation.full_stack.ensemble import Ensemble
from tests.robustness.simulation.full_stack.member import FullMember
from tests.robustness.simulation.member import Member

BOOTSTRAP_DELAY = 30
"""The 1.5 seconds for which a server with an empty disk listens for an existing ensemble."""
START_TICKS = 100
"""The members start within this number of ticks."""
FAULT_TICKS = 150
POLL_TICKS = 0.02
"""The interval between two readiness checks. It is no longer than a typical write or message."""


class Survivors(Ensemble):
    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, trace)
        self.is_calm = False  # clients may disconnect, because several members can end at once
        self.timing = replace(self.timing, bootstrap_delay=BOOTSTRAP_DELAY)
        self._ended: list[FullMember] = []
        for member in self.members.values():
            member.disk.wipe()

    def run(self) -> None:
        self._announce(f"voters {sorted(self.quorum.voters)}, observers {self.observers}, {self.timing}")
        self._start_one_after_another()
        self._wait_until_ready()
        if self.random.random() < 0.6:
            self.random.choice([self._replace_disk, self._inject_faults])()
            self._wait_until_ready()
        self._end_members()
        self._require_progress_of_survivors()

    def _start_one_after_another(self) -> None:
        self._injects_faults = False
        starts = [self.random.uniform(0, START_TICKS) for _ in self.members]
        for member, moment in zip(self.members.values(), starts, strict=True):
            self.timeline.at(moment, partial(self._start, member))
        self._begin_work()
        self.timeline.run(max(starts))
        self.heal()

    def _start(self, member: Member) -> None:
        if member not in self._ended:
            super()._start(member)

    def _wait_until_ready(self) -> None:
        def all_serve() -> bool:
            return all(member.up and member.replica.serving for member in self.full_members)

        self._wait(all_serve, self.now + self._progress_timeout, POLL_TICKS)

    def _inject_faults(self) -> None:
        self._injects_faults = True
        self._begin_faults()
        self.timeline.run(FAULT_TICKS)
        self.heal()

    def _replace_disk(self) -> None:
        member = self.pick_member()
        if not self.has_quorum_without(member):
            return
        self.counts["replaced disks"] += 1
        member.crash(host_too=False)
        self.note(member.id, "has an empty disk")
        member.disk.wipe()
        self.checker.disk_changed()
        self._start(member)

    def _end_members(self) -> None:
        """End as many voters as the quorum allows. Unlike `has_quorum_without`, this relies on all others."""
        remaining = set(self.quorum.voters)
        for member_id in self.random.sample(sorted(remaining), len(remaining)):
            if self.quorum.reached(remaining - {member_id}):
                remaining.remove(member_id)
                self._end(self.full_member(member_id))

    def _end(self, member: FullMember) -> None:
        self.counts["members that ended for good"] += 1
        self.note(member.id, "ends for good")
        self._ended.append(member)
        member.crash(host_too=self.random.random() < 0.3)

    def _require_progress_of_survivors(self) -> None:
        survivors = [member for member in self.full_members if member not in self._ended]
        since = self.now

        def has_progress() -> bool:
            for client in self.clients:
                client.read_unless_done(since)  # a client that chooses its actions at random may not read
            has_leader = any(member.peer.leading for member in survivors)
            return has_leader and self._serve(survivors, self.clients, since)

        self._wait(has_progress, since + self._progress_timeout + 200)
        self.checker.disk_changed()
