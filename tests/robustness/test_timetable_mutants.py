"""The timetable, broken on purpose in one place after another: do the tests of its promise notice?"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.robustness.simulation.mutants import ROOT, Mutant, make_copy, mutants, mutated, seen_by_tests

MUTANTS = mutants(Path(__file__).with_name("timetable_mutants.txt"))
CASES = [
    "--timeout=100",  # some wait for ever
    *("tests/unit/recipes/test_timetable_rules.py", "tests/unit/recipes/test_timetable_stateful.py"),
    "tests/unit/recipes/test_timetable.py",
]


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_every_mutant_changes_the_sources(mutant: Mutant) -> None:
    file, text = mutated(mutant, ROOT)
    assert text != file.read_text()


@pytest.mark.nightly
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_every_mutant_is_noticed(mutant: Mutant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COORD_TEST_EXTENT", "usual")
    make_copy(mutant, tmp_path)
    assert seen_by_tests(tmp_path, CASES)
