"""Mutation tests for `Timetable`: the named test must detect each bug in timetable_mutants.txt."""

from __future__ import annotations

import pytest

from tests.robustness.simulation.mutant_list import TIMETABLE, Mutant, mutants
from tests.robustness.simulation.mutants import verdict


@pytest.mark.nightly
@pytest.mark.parametrize("mutant", mutants(TIMETABLE), ids=lambda mutant: mutant.name)
def test_every_mutant_is_noticed(mutant: Mutant) -> None:
    found = verdict(mutant)
    assert found.is_detected, found.explanation
