"""A few seeds of the cyclic barrier. ``make verify`` runs more of them, and their mutants."""

from __future__ import annotations

from random import Random

import pytest

from tests.robustness.simulation.recipes.cyclic_barrier import draw_plan
from tests.robustness.simulation.seeds import checked_events
from tests.support.seed_search import run_until_seen


def test_a_plan_has_actions_for_each_member() -> None:
    assert {len(draw_plan(Random(seed), 3)) for seed in range(20)} == {3}


@pytest.mark.slow
@pytest.mark.timeout(600)  # it takes several seeds until every result has occurred
def test_the_cyclic_barrier_keeps_its_rules() -> None:
    results = {"passed waits", "passed exits", "abandoned waits", "lost grants", "Failure", "BarrierBroken"}
    run_until_seen(results, lambda seed: checked_events("barriers", seed), at_most=30)
