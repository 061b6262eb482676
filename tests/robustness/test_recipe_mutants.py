"""Mutation tests for recipes: the named test must detect each bug in a recipe's list of mutants."""

from __future__ import annotations

import pytest

from tests.robustness.simulation.mutant_list import RATE_LIMITERS, SEMAPHORE, TIMETABLE, Mutant, mutants
from tests.robustness.simulation.mutants import verdict

MUTANTS = [mutant for file in (TIMETABLE, SEMAPHORE, RATE_LIMITERS) for mutant in mutants(file)]


@pytest.mark.nightly
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_every_mutant_is_noticed(mutant: Mutant) -> None:
    found = verdict(mutant)
    assert found.is_detected, found.explanation
