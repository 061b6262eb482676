"""`small_constants` reaches every use of a size, reports the tiny values, and restores the shipped ones."""

from __future__ import annotations

import inspect
import sys
from types import ModuleType

import pytest

from coord.state import steps, tree
from coord.tools.subtrees import walk
from tests.support.small_constants import small_constants


def sizes() -> tuple[int, ...]:
    """Return a constant and its imported copy, and then another constant and its use as a default."""
    default = inspect.signature(walk.batches).parameters["count"].default
    return steps.STEP, vars(tree)["STEP"], walk.BATCH_SIZE, default


def test_imports_and_defaults_follow_their_constant() -> None:
    shipped = sizes()
    seen = set()
    for seed in range(4):
        with small_constants(seed):
            seen.add(sizes())
        assert sizes() == shipped
    assert all(step == imported and size == default for step, imported, size, default in seen)
    assert min(step for step, *_ in seen) < 10
    assert min(default for *_, default in seen) < 10


def test_a_failure_names_the_seed_and_the_tiny_constants() -> None:
    with pytest.raises(KeyError, match=r"Seed 3 made these constants tiny: \w+=\d"), small_constants(3):
        raise KeyError


def test_a_module_that_is_imported_during_the_block_gets_the_shipped_value(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    late = ModuleType("coord.late")
    with small_constants(3):
        monkeypatch.setitem(sys.modules, late.__name__, late)
        vars(late)["BATCH_SIZE"] = walk.BATCH_SIZE
        assert late.BATCH_SIZE < 10
    assert late.BATCH_SIZE == walk.BATCH_SIZE
