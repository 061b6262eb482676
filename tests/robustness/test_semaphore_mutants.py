"""Mutation tests for `Semaphore`: the named test must detect each bug in semaphore_mutants.txt."""

from __future__ import annotations

import pytest

from tests.robustness.simulation.mutant_list import SEMAPHORE, Mutant, mutants
from tests.robustness.simulation.mutants import verdict


@pytest.mark.nightly
@pytest.mark.parametrize("mutant", mutants(SEMAPHORE), ids=lambda mutant: mutant.name)
def test_every_mutant_of_the_semaphore_is_detected(mutant: Mutant) -> None:
    found = verdict(mutant)
    assert found.is_detected, found.explanation
