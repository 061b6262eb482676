"""Despite crashes, lost sessions and lost replies, `Once` never repeats a recorded turn or overlaps two
runs."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

import trio

import coord
from recipes import Once
from tests.unit.recipes.faults import EXPIRE, FAULTS, Member, Step, World, stateful
from tests.unit.recipes.once.released_once import released_turn

PATH = "/jobs/report"
KINDS = ("parallel", "parallel", "serial", "released")


class Failed(Exception):
    """Raised in a block whose turn is to be done again."""


@dataclass(eq=False)
class Work:
    """A worker in its block."""

    name: str
    is_alone: bool
    order: trio.Event = field(default_factory=trio.Event)
    fails: bool = False


@dataclass
class History:
    overlapping: bool
    """whether two workers may overlap for a moment, because another client has closed a session"""
    inside: list[Work] = field(default_factory=list)
    done: Counter[str] = field(default_factory=Counter)
    over: bool = False
    """whether all blocks end at once"""

    async def ask(self, member: Member, name: str) -> None:
        kind = KINDS[member.index]
        try:
            if kind == "released":
                async with released_turn(member.zk, PATH, name) as is_due:
                    await self.work(Work(name, is_alone=True), is_due=is_due)
            else:
                async with Once(member.zk, PATH, parallel=kind == "parallel").turn(name) as grant:
                    await self.work(Work(name, is_alone=kind == "serial"), is_due=grant is not None)
        except (Failed, coord.CoordError):
            return
        self.done[name] = 1

    async def work(self, mine: Work, *, is_due: bool) -> None:
        if not is_due:
            return
        assert not self.done[mine.name], "it is done already"
        for other in self.inside:
            beside = other.name != mine.name and not (other.is_alone or mine.is_alone)
            assert beside or self.overlapping
        self.inside.append(mine)
        try:
            if not self.over:
                await mine.order.wait()
            if mine.fails:
                raise Failed
        finally:
            self.inside.remove(mine)


async def play(world: World, steps: list[Step], *, overlapping: bool) -> None:
    history = History(overlapping)
    asked = set[str]()
    for step in steps:
        member = world.members[step.member]
        name = f"R{step.number % 3}"
        if step.action == "ask":
            asked.add(name)
            member.start(history.ask, member, name)
        elif step.action in ("succeed", "fail"):
            for running in history.inside[:1]:
                running.fails = step.action == "fail"
                running.order.set()
        else:
            await world.inflict(step)
        await world.settle()
    history.over = True
    for running in history.inside:
        running.order.set()
    await world.heal()
    assert history.inside == []
    for name in asked:
        async with Once(world.zk, PATH).turn(name, wait=False) as grant:
            assert grant is None or not history.done[name]


@stateful("ask", "ask", "succeed", "fail", *FAULTS, members=4, steps=40)
async def test_each_turn_is_done_once_whatever_happens(world: World, steps: list[Step]) -> None:
    await play(world, steps, overlapping=False)


@stateful("ask", "ask", "succeed", "fail", EXPIRE, *FAULTS, members=4, steps=40)
async def test_a_recorded_turn_is_not_repeated(world: World, steps: list[Step]) -> None:
    await play(world, steps, overlapping=True)
