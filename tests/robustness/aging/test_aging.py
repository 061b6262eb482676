"""Tests that nothing grows with history, and that the check itself can fail.

Each module of scenarios runs in a new process, so that the census sees nothing of other tests, and the
lowered limits reach none of them.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.conformance.table import RECIPES
from tests.robustness.aging.growth import KnownGrowth, growth_rates, violations
from tests.robustness.aging.lowered_limits import lower_limit

ROOT = Path(__file__).parents[3]
SCENARIO_FILES = sorted(Path(__file__).with_name("scenarios").glob("*.py"))
PROCESS_SECONDS = 570
"""The restarts wait for many disk syncs, which can take minutes on a busy machine."""


def run_scenarios(module: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "tests.robustness.aging", module],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=PROCESS_SECONDS,
    )


@pytest.mark.slow
@pytest.mark.timeout(PROCESS_SECONDS + 30)
@pytest.mark.parametrize("module", [file.stem for file in SCENARIO_FILES])
def test_more_churn_takes_no_more_resources(module: str) -> None:
    result = run_scenarios(f"scenarios.{module}")
    assert result.returncode == 0, result.stdout


@pytest.mark.slow
def test_the_census_names_deliberate_leaks() -> None:
    result = run_scenarios("deliberate_leaks")
    assert result.returncode == 1, result.stdout
    assert "Tree.nodes: expected a growth of at most 0 per cycle, got 1.0" in result.stdout
    assert "objects of LiveSession: expected a growth of at most 0 per cycle, got 1.0" in result.stdout
    assert "descriptors: expected a growth of at most 0 per cycle, got 2.0" in result.stdout


def test_every_recipe_has_a_scenario() -> None:
    source = "".join(file.read_text(encoding="utf-8") for file in SCENARIO_FILES)
    used = set(re.findall(r"\brecipes\.(\w+)\(", source))
    assert [recipe for recipe in RECIPES if recipe not in used] == []


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        (Counter(known=10, other=4), []),
        (Counter(known=10, other=5), ["other: expected a growth of at most 0 per cycle, got 0.5"]),
        (Counter(known=20), ["known: expected a growth of at most 1 per cycle, got 2.0"]),
        (Counter(), ["nothing grows for this reason, so remove it: It is live state."]),
    ],
)
def test_an_exception_covers_only_its_own_growth(after: Counter[str], expected: list[str]) -> None:
    known = KnownGrowth("It is live state.", names=["known"], per_cycle=1)
    assert violations(growth_rates(Counter(), after, cycles=10), [known]) == expected


def test_a_limit_that_no_longer_exists_is_an_error() -> None:
    with pytest.raises(LookupError, match=r"coord\.limits\.RENAMED_MAX"):
        lower_limit("coord.limits.RENAMED_MAX", 5)
