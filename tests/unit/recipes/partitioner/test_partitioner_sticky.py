"""The sticky allocation, changing items, and members that disagree about the items or the algorithm."""

from __future__ import annotations

from collections import Counter
from hashlib import sha256

import pytest
import trio

from coord.recipes.partitioner import sticky_share_of
from recipes import LayoutConflict, Partitioner
from tests.unit.recipes.faults import FAULTS, TIMEOUT, Step, World, open_world, stateful
from tests.unit.recipes.partitioner.floor import Floor
from tests.unit.recipes.partitioner.test_partitioner import PATH

LETTERS = "abcdefgh"


def owner_of(item, names):
    """The model: the formula in docs/design/recipes.md."""
    return max(names, key=lambda name: sha256(f"sticky-{name}__party__/{item}".encode()).digest())


def allocation(items_by_name):
    """An item is worked on if its owner lists it."""
    return {
        item: name
        for name, items in items_by_name.items()
        for item in items
        if owner_of(item, items_by_name) == name
    }


class Run:
    """A member's call of `run`, until `scope` is cancelled."""

    def __init__(self, member, floor, name, items=LETTERS, **options):
        options = {"name": name, "sticky": True, "settle": 1, **options}
        self.partitioner = Partitioner(member.zk, PATH, set(items), **options)
        self.scope = trio.CancelScope()
        member.start(self._run, floor.worker(name))

    async def _run(self, worker):
        with self.scope:
            await self.partitioner.run(worker)


@pytest.mark.slow
def test_the_formula_is_fixed_and_the_shares_are_roughly_even():
    members = [f"sticky-host{number}__party__" for number in range(10)]
    shares = [sticky_share_of(member, members, range(1000)) for member in members]
    assert sorted(item for share in shares for item in share) == list(range(1000))
    assert [len(share) for share in shares] == [100, 91, 112, 83, 96, 114, 81, 108, 112, 103]


@pytest.mark.slow
async def test_only_the_items_that_must_move_are_interrupted(autojump_clock):
    floor = Floor()
    async with open_world(3) as world:
        runs = [Run(world.members[index], floor, name) for index, name in enumerate("xy")]
        await trio.sleep(2)
        before, floor.calls = dict(floor.at), []
        third = Run(world.members[2], floor, "z")
        await trio.sleep(2)
        moved = floor.of("z")
        assert 0 < len(moved) < len(LETTERS)
        assert sorted(floor.calls) == [("z", item) for item in moved]

        floor.calls.clear()
        third.scope.cancel()
        await trio.sleep(2)
        assert floor.at == before
        assert sorted(item for _, item in floor.calls) == list(moved)

        floor.calls.clear()
        for run in runs:
            run.partitioner.set_items(iter("bcdefghi"))
        await trio.sleep(0.1)  # less than `settle`
        assert sorted(floor.at) == list("bcdefghi")
        assert floor.calls == [(owner_of("i", "xy"), "i")]


@pytest.mark.slow
async def test_unnamed_members_with_equal_identifiers_share_the_items(autojump_clock):
    floor, items = Floor(), [f"item{number}" for number in range(32)]
    async with open_world(2) as world:
        for member, name in zip(world.members, "xy", strict=True):
            partitioner = Partitioner(member.zk, PATH, items, "same", sticky=True, settle=1)
            member.start(partitioner.run, floor.worker(name))
        await trio.sleep(2)
        assert sorted(floor.at) == sorted(items)
        assert Counter(floor.at.values()).keys() == {"x", "y"}


@pytest.mark.parametrize("sticky", [False, True])
async def test_set_items_before_settling_and_with_invalid_items(autojump_clock, sticky):
    floor = Floor()
    async with open_world(1) as world:
        partitioner = Run(world.members[0], floor, "x", "a", sticky=sticky).partitioner
        await trio.sleep(0.5)
        partitioner.set_items({"b"})
        await trio.sleep(0.1)
        assert floor.calls == []
        for invalid in ("text", ["a/b"], ["a", 1]):
            with pytest.raises(ValueError, match=r"items must|invalid item name"):
                partitioner.set_items(invalid)
        await floor.until(x="b")
        partitioner.set_items(())
        await floor.until(x="")
        assert floor.calls == [("x", "b")]


@pytest.mark.slow
@pytest.mark.parametrize("sticky", [False, True])
async def test_a_newcomer_with_the_other_algorithm_is_rejected(autojump_clock, sticky):
    floor = Floor()
    async with open_world(1) as world:
        Run(world.members[0], floor, "x", sticky=sticky)
        await floor.until(x=LETTERS)
        with trio.fail_after(5), pytest.raises(LayoutConflict, match=f"sticky={not sticky}"):
            await Partitioner(world.zk, PATH, set(LETTERS), sticky=not sticky).run(floor.worker("y"))
        await trio.sleep(2)
        assert len(await world.zk.children(f"{PATH}/party")) == 1
        assert (floor.of("x"), len(floor.calls)) == (LETTERS, len(LETTERS))


@pytest.mark.slow
@pytest.mark.parametrize("sticky", [False, True])
async def test_every_item_has_an_owner_in_a_mixed_group(autojump_clock, caplog, sticky):
    """The second member joins while the first one's session has expired."""
    floor = Floor()
    async with open_world(2) as world:
        Run(world.members[0], floor, "x", sticky=sticky)
        await floor.until(x=LETTERS)
        world.members[0].proxy.close()
        await trio.sleep(2 * TIMEOUT)
        second = Run(world.members[1], floor, "y", sticky=not sticky)
        await floor.until(y=LETTERS)
        assert "different value of sticky" not in caplog.text
        await world.heal()
        assert floor.of("y") == LETTERS
        assert f"{PATH} ignores members with a different value of sticky" in caplog.text
        second.scope.cancel()
        await floor.until(x=LETTERS)


@stateful("join", "join", "leave", "set_items", "set_items", "compare", *FAULTS, steps=20, examples=10)
async def test_the_allocation_matches_the_model(world: World, steps: list[Step]) -> None:
    floor = Floor()  # it fails if two workers have the same item
    runs: dict[str, Run] = {}
    items: dict[str, str] = {}

    async def compare():
        await world.heal()
        assert floor.at == allocation(items)

    def join(index, name):
        runs[name], items[name] = Run(world.members[index], floor, name, "abcd"), "abcd"

    join(0, "0.first")
    join(1, "1.first")
    for number, step in enumerate(steps):
        name = next((name for name in runs if name.startswith(str(step.member))), None)
        if step.action == "join" and not name:
            join(step.member, f"{step.member}.{number}")
        elif step.action in ("leave", "crash") and name:
            if step.action == "crash":
                await world.inflict(step)
            runs.pop(name).scope.cancel()
            del items[name]
        elif step.action == "set_items" and name:
            items[name] = LETTERS[step.number % 4 :][: step.number]
            runs[name].partitioner.set_items(set(items[name]))
        elif step.action == "compare":
            await compare()
        elif step.action in FAULTS:
            await world.inflict(step)
        await world.settle()
    await compare()

    # When the members agree again, every item has a worker, and none of the running workers is interrupted.
    running, floor.calls = dict(floor.at), []
    for name, run in runs.items():
        items[name] = LETTERS
        run.partitioner.set_items(set(LETTERS))
    await trio.sleep(1)
    assert floor.at == allocation(items)
    assert sorted(item for _, item in floor.calls) == sorted(floor.at.keys() - running.keys())
    for tokens in floor.tokens.values():
        assert tokens == sorted(set(tokens))
