"""What restarts of members cost a partitioner. `Floor` fails a test if an item has two workers."""

from __future__ import annotations

import pytest
import trio

from coord.recipes.member_tracker import MemberTracker
from tests.unit.recipes.faults import TIMEOUT, open_world
from tests.unit.recipes.partitioner.floor import Floor
from tests.unit.recipes.partitioner.test_partitioner_sticky import LETTERS, Run

SETTLE = 5
both_algorithms = pytest.mark.parametrize("sticky", [False, True])


async def start_group(world, floor, names, sticky):
    runs = {name: Run(world.members[0], floor, name, sticky=sticky, settle=SETTLE) for name in names}
    await trio.sleep(SETTLE + 1)
    assert sorted(floor.at) == list(LETTERS)
    floor.calls.clear()
    return runs


@pytest.mark.slow
@both_algorithms
async def test_overlapping_restarts_move_no_item(autojump_clock, caplog, sticky):
    """Each member stops before the previous one has returned. The restarts take 24 seconds."""
    floor, names = Floor(), "stuvwxyz"
    async with open_world(1) as world:
        runs = await start_group(world, floor, names, sticky)
        before = dict(floor.at)
        for first, second in zip(names[::2], names[1::2], strict=True):
            runs[first].scope.cancel()
            runs[second].scope.cancel()
            for name in (first, second):
                await trio.sleep(1)
                Run(world.members[0], floor, name, sticky=sticky, settle=SETTLE)
            await trio.sleep(4)
            assert floor.at == before
        assert "keep changing" not in caplog.text


@pytest.mark.slow
@both_algorithms
async def test_a_group_that_starts_runs_each_item_once(autojump_clock, sticky):
    """The locks exist from an earlier run, but nobody holds them."""
    floor = Floor()
    async with open_world(1) as world:
        (await start_group(world, floor, "x", sticky))["x"].scope.cancel()
        for name in "xyz":
            await trio.sleep(SETTLE - 1)
            Run(world.members[0], floor, name, sticky=sticky, settle=SETTLE)
        await trio.sleep(SETTLE + 1)
        assert sorted(item for _, item in floor.calls) == list(LETTERS)


@pytest.mark.slow
@both_algorithms
async def test_a_member_resumes_when_it_learns_its_items(autojump_clock, sticky):
    floor = Floor()
    async with open_world(1) as world:
        runs = await start_group(world, floor, "xy", sticky)
        before = dict(floor.at)
        runs["y"].scope.cancel()
        await trio.sleep(1)
        restarted = Run(world.members[0], floor, "y", (), sticky=sticky, settle=SETTLE)
        await trio.sleep(1)
        restarted.partitioner.set_items(set(LETTERS))
        await trio.sleep(0.1)
        assert floor.at == before


@pytest.mark.slow
@both_algorithms
async def test_a_member_resumes_at_once_in_a_new_session(autojump_clock, sticky):
    floor = Floor()
    async with open_world(1) as world:
        await start_group(world, floor, "x", sticky)
        (member,) = world.members
        member.proxy.close()
        await trio.sleep(2 * TIMEOUT)
        assert floor.at == {}
        member.proxy.reopen()
        reopened_at = trio.current_time()
        await floor.until(x=LETTERS)
        assert trio.current_time() - reopened_at < SETTLE


def settled_tracker(can_return=lambda name: True):
    tracker = MemberTracker(SETTLE, can_return)
    tracker.begin_session("abc", 0)
    tracker.advance(SETTLE)
    return tracker


def test_an_absent_member_is_dropped_although_the_list_keeps_changing():
    tracker = settled_tracker()
    tracker.observe("ab", 10)
    tracker.observe("abd", 13)
    assert (tracker.counted, tracker.deadline) == (set("abc"), 15)
    tracker.advance(15)
    assert (tracker.counted, tracker.deadline) == (set("ab"), 18)


def test_without_names_only_a_stable_list_counts():
    tracker = settled_tracker(lambda name: False)
    tracker.observe("ab", 10)
    tracker.observe("abd", 13)
    assert (tracker.counted, tracker.deadline) == (set("abc"), 18)
    tracker.advance(18)
    assert tracker.counted == set("abd")


def test_a_named_member_in_a_crash_loop_is_excluded_until_it_is_stable():
    tracker = settled_tracker()
    for now in range(10, 50, 4):
        tracker.observe("ab", now)
        tracker.observe("abc", now + 2)
        assert tracker.counted == set("abc" if now < 25 else "ab")
    assert tracker.excludes_unstable
    tracker.advance(tracker.deadline)
    assert (tracker.counted, tracker.excludes_unstable) == (set("abc"), False)
