"""Each third-party bug that `tests/known_bugs.md` lists has a test with its number in the name.

The name is `test_pitfall_9_…` (or `test_pitfalls_9_16_…`) for clients and recipes, and `test_s07_…` for
servers. Alternatively, a test module's docstring gives a reason: ``Pitfall 19: cannot occur, since …``.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
LIST = (TESTS / "known_bugs.md").read_text(encoding="utf-8")


def listed(prefix: str) -> set[int]:
    return {int(number) for number in re.findall(rf"^\| {prefix}(\d+) \|", LIST, re.MULTILINE)}


def numbers_in_names(names: str) -> set[int]:
    """The numbers in the names of tests that match."""
    found: set[int] = set()
    for path in TESTS.rglob("test_*.py"):
        text = path.read_text(encoding="utf-8")
        for numbers in re.findall(rf"^ *(?:async )?def test_{names}", text, re.MULTILINE):
            found |= {int(number) for number in re.findall(r"\d+", numbers)}
        if names == PITFALLS and path != Path(__file__):
            excused = re.findall(r"^Pitfall (\d+): cannot occur, since ", text, re.MULTILINE)
            found |= {int(number) for number in excused}
    return found


PITFALLS = r"pitfalls?_((?:\d+_)+)"
SCENARIOS = r"((?:s\d\d_)+)"


@pytest.mark.slow
@pytest.mark.parametrize(("prefix", "names"), [("", PITFALLS), ("S", SCENARIOS)])
def test_each_known_fault_has_its_test(prefix: str, names: str) -> None:
    numbers = listed(prefix)
    assert numbers == numbers_in_names(names) == set(range(1, max(numbers) + 1))
