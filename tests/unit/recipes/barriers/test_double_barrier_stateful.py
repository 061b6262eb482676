"""The double barrier under random faults: no member passes too early, and none waits forever.

`History`, a recursive watch, shows which members may be inside. The blocks' own start and end times, in one
process and one virtual time, show which members had to wait for others.
"""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

import coord
from coord import EventType, WatchEvent
from recipes import KAZOO, BarrierLost, DoubleBarrier
from tests.unit.recipes.faults import EXPIRE, FAULTS, Member, Step, World, stateful

PATH = "/phase"
READY = PATH + "/ready"


@dataclass
class History:
    """The members of all rounds, as far as the events of their znodes show."""

    count: int
    present: set[str] = field(default_factory=set)
    counted: set[str] = field(default_factory=set)
    """paths of the members that existed when `ready` was created"""
    allowed: set[str] = field(default_factory=set)
    """those, and all that came while one of them was there; some of these were too late to enter"""
    ready: bool = False

    def hear(self, event: WatchEvent) -> None:
        if event.path == READY:
            self.ready = event.type in (EventType.CREATED, EventType.DATA_CHANGED)
            if event.type is EventType.CREATED:
                assert len(self.present) >= self.count
                assert not self.present & self.counted, "a new round before the old one was over"
                self.counted |= self.present
                self.allowed |= self.present
        elif event.path.startswith(PATH + "/"):
            if event.type is EventType.CREATED:
                if self.ready and self.present & self.allowed:
                    self.allowed.add(event.path)
                self.present.add(event.path)
            elif event.type is EventType.DELETED:
                self.present.discard(event.path)

    async def follow(self, zk: coord.Client, task_status: trio.TaskStatus[None]) -> None:
        async with zk.add_watch(PATH) as events:
            task_status.started()
            async for event in events:
                assert isinstance(event, WatchEvent)
                self.hear(event)


class Attempts:
    """The tasks that pass the barrier: at most one for each member."""

    def __init__(self, count: int, *, guaranteed: bool) -> None:
        self.count = count
        self.guaranteed = guaranteed
        self.in_progress: dict[int, trio.Event] = {}
        self.inside: dict[object, str] = {}
        self.done = 0

    async def go_through(self, member: Member, leave: trio.Event) -> None:
        me = object()
        self.in_progress[member.index] = leave
        ahead: set[object] = set()
        try:
            async with DoubleBarrier(member.zk, PATH, self.count, layout=KAZOO) as place:
                self.inside[me] = place.path
                try:
                    await leave.wait()
                    ahead = set(self.inside) - {me}
                finally:
                    del self.inside[me]
            still = ahead & self.inside.keys()
            assert not (self.guaranteed and still), (
                f"{member} continued while {[self.inside[other] for other in still]} had not finished"
            )
            self.done += 1
        except BarrierLost:
            pass
        finally:
            if self.in_progress.get(member.index) is leave:
                del self.in_progress[member.index]

    def start(self, member: Member) -> None:
        if member.index not in self.in_progress:
            member.start(self.go_through, member, trio.Event())

    def finish(self, index: int) -> None:
        if index in self.in_progress:
            self.in_progress[index].set()


async def play(world: World, steps: list[Step], count: int, *, guaranteed: bool = True) -> None:
    """With `guaranteed` False, sessions may end without warning, so others may continue before a block has
    stopped."""
    await world.zk.ensure_path(PATH)
    history, attempts = History(count), Attempts(count, guaranteed=guaranteed)
    async with trio.open_nursery() as nursery:
        await nursery.start(history.follow, world.zk)
        for step in steps:
            member = world.members[step.member]
            if step.action == "enter":
                attempts.start(member)
            elif step.action == "leave":
                attempts.finish(step.member)
            else:
                await world.inflict(step)
            await world.settle()
            assert set(attempts.inside.values()) <= history.allowed
        await world.heal()
        for _ in range(2):  # members of a running round finish it, and then all make one more
            for index in list(attempts.in_progress):
                attempts.finish(index)
            await world.settle()
            assert attempts.inside == {}
            for member in world.members:
                attempts.start(member)
            await world.settle()
        for index in list(attempts.in_progress):
            attempts.finish(index)
        await world.settle()
        assert attempts.in_progress == {}
        assert attempts.done >= len(world.members)
        assert set(await world.zk.children(PATH)) == set()
        nursery.cancel_scope.cancel()


ACTIONS = ("enter", "enter", "leave", "leave", *FAULTS)


@stateful(*ACTIONS, members=3, examples=12)
async def test_random_histories_are_valid_if_all_three_members_are_needed(
    world: World, steps: list[Step]
) -> None:
    await play(world, steps, 3)


@stateful(*ACTIONS, members=3, examples=12)
async def test_random_histories_are_valid_if_two_of_three_members_are_needed(
    world: World, steps: list[Step]
) -> None:
    await play(world, steps, 2)


@stateful(EXPIRE, *ACTIONS, members=3, examples=12)
async def test_two_of_three_whose_sessions_end_without_warning(world: World, steps: list[Step]) -> None:
    await play(world, steps, 2, guaranteed=False)
