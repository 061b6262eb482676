"""The parts of the simulator that run coord's real members or clients, with small constants."""

from __future__ import annotations

import pytest

from tests.robustness.simulation.seeds import PARTS
from tests.support.small_constants import seeds, small_constants

SEEDS = {
    "members": seeds(usual=3, nightly=500),
    "survivors": seeds(usual=1, nightly=300),
    "recipes": seeds(usual=2, nightly=400),
    "caches": seeds(usual=1, nightly=200),
    "barriers": seeds(usual=1, nightly=50),
}
CASES = [
    pytest.param(part, seed, marks=[pytest.mark.slow] if part == "barriers" else [])
    for part in SEEDS
    for seed in SEEDS[part]
]


@pytest.mark.small_constants
@pytest.mark.parametrize(("part", "seed"), CASES)
def test_small_constants_break_no_invariant(part: str, seed: int) -> None:
    with small_constants(seed):
        PARTS[part](seed, None).run()
