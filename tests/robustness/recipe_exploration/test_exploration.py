"""A few schedules of each recipe, and planted bugs. ``make explore-recipes`` runs thousands of schedules."""

from __future__ import annotations

import pytest

from coord.recipes.base import contender_queue
from tests.robustness.recipe_exploration.contenders import CONTENDERS, BarrierScenario
from tests.robustness.recipe_exploration.explorer import explore, run_schedule
from tests.robustness.recipe_exploration.schedules import Choice, Schedule, all_schedules
from tests.support.extent import nightly_only

BARRIERS = [name for name, scenario in CONTENDERS.items() if isinstance(scenario, BarrierScenario)]


def test_all_schedules_are_tried_with_the_fewest_deviations_first() -> None:
    seen = []
    for schedule in all_schedules(changes=1, faults=1):
        order = ""
        left = ["a1", "b1"]
        while left:
            chosen, fault = schedule.choose(left, [["lost"]] * len(left))
            order += left.pop(chosen) + fault + " "
        seen.append(order)
    assert seen[:4] == ["a1 b1 ", "a1lost b1 ", "b1 a1 ", "b1lost a1 "]
    assert sorted(seen) == sorted(
        [*("a1 b1 ", "a1lost b1 ", "a1 b1lost "), *("b1 a1 ", "b1lost a1 ", "b1 a1lost ")]
    )


@pytest.mark.slow
@pytest.mark.parametrize("recipe", [nightly_only(name) if name in BARRIERS else name for name in CONTENDERS])
def test_contenders_without_faults(recipe: str) -> None:
    outcome = explore(recipe, changes=1, faults=0)
    if outcome.schedules < 10 and not outcome.failure:  # a lock sends so few requests that more is affordable
        outcome = explore(recipe, changes=2, faults=0)
    assert outcome.ended
    assert not outcome.failure
    assert outcome.schedules >= 10


@pytest.mark.slow
@pytest.mark.parametrize("recipe", BARRIERS)
def test_a_barrier_in_the_default_order(recipe: str) -> None:
    run_schedule(recipe, CONTENDERS[recipe].contenders, Schedule())


@pytest.mark.slow
def test_a_broken_recipe_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """The planted bug: a contender never sees a predecessor."""
    monkeypatch.setattr(contender_queue, "ahead_of", lambda own, queue: [])
    outcome = explore("lock", contenders=2, changes=1, faults=0)
    assert "AssertionError(\"a holder beside ['holder']\")" in outcome.failure
    assert "step" in outcome.failure


@pytest.mark.parametrize(
    ("recipe", "violation"),
    [("lock with a timeout", "a holder beside ['holder']"), ("two readers", "a writer beside ['reader']")],
)
def test_a_lock_that_is_granted_when_its_predecessor_is_gone_is_found(recipe, violation, monkeypatch):
    """The textbook bug: a waiter does not check the queue again after its predecessor's znode is deleted."""
    ahead_of, waited = contender_queue.ahead_of, set()

    def ahead_only_once(own, queue):
        ahead = [] if own.name in waited else ahead_of(own, queue)
        waited.add(own.name)
        return ahead

    monkeypatch.setattr(contender_queue, "ahead_of", ahead_only_once)
    assert not explore("lock", changes=0, faults=0).failure, "two contenders cannot show this bug"
    assert violation in explore(recipe, changes=1, faults=0).failure


def test_two_readers_hold_the_lock_together():
    assert run_schedule("two readers", 3, Schedule()).peak == 2


def test_a_schedule_that_replays_differently_is_an_error() -> None:
    schedule = Schedule({0: Choice(waits=1)})
    with pytest.raises(AssertionError, match="the same schedule led somewhere else"):
        schedule.choose(["a1"], [[]])
