"""Makes coord's internal sizes tiny, so that a short test crosses their thresholds often.

A seed chooses a subset of the sizes that the modules of `PACKAGES` define or import. A *size* is an integer
constant from `LARGE` up, or a smaller one whose name has one of `SIZE_WORDS`. Durations and the names in
`FIXED` are not sizes. A new constant therefore takes part by default.

Every module that imports a size gets the same tiny value, and so does a default argument. A value that a
module derives from a size at import time does not follow it, but is a size of its own.

Synopsis::

    @pytest.mark.small_constants
    @pytest.mark.parametrize("seed", seeds(usual=5, nightly=1000))
    def test_the_model_with_small_constants(seed):
        with small_constants(seed):
            check_the_model(seed)
"""

from __future__ import annotations

import inspect
import pkgutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from importlib import import_module
from random import Random
from types import FunctionType, ModuleType
from typing import Final

import pytest

import coord
from tests.support.extent import NIGHTLY, QUICK
from tests.support.fixed_constants import FIXED

PACKAGES: Final = (
    "coord.client.",
    "coord.recipes.",
    "coord.replica.",
    "coord.server.",
    "coord.state.",
    "coord.storage.",
    "coord.tools.subtrees.",
    "coord.wire.frames",
)
OPTIONAL_PACKAGES: Final = ("coord.cli", "coord.console", "coord.contrib", "coord.internal.system")
"""Their modules can need an extra or another operating system, so they are not imported in advance."""
LARGE: Final = 120
SIZE_WORDS: Final = frozenset({"BATCH", "BATCHES", "FEW", "FLIGHT", "MAX", "PER", "SAMPLE", "SAMPLED"})
DURATION_WORDS: Final = frozenset({"MILLISECONDS", "MS", "SECOND", "SECONDS", "TICKS"})
"""A rate per second counts as a duration, because a tiny one causes long pauses."""

Constant = tuple[str, int]
"""A name and its shipped value. Unrelated modules can use the same name for different values."""


def seeds(*, usual: int, nightly: int) -> range:
    """Return the seeds for the current extent. ``make quick`` runs one."""
    if NIGHTLY:
        return range(nightly)
    return range(1 if QUICK else usual)


@contextmanager
def small_constants(seed: int) -> Iterator[None]:
    """Make the sizes that `seed` chooses tiny during the block. An exception gets a note that lists them."""
    _import_coord()
    modules = _loaded_modules()
    tiny = _choose_values(seed, modules)
    try:
        with pytest.MonkeyPatch.context() as patch:
            for module in modules:
                _shrink(patch, module, tiny)
            yield
    except BaseException as error:
        values = ", ".join(f"{name}={value}" for (name, _), value in sorted(tiny.items()))
        error.add_note(f"Seed {seed} made these constants tiny: {values}")
        raise
    finally:
        for module in _loaded_modules() - modules:
            _restore(module, tiny)


@cache
def _import_coord() -> None:
    """A module that is first imported during the block would keep the values that it derives from sizes."""
    own_directory = coord.__path__[:1]  # `coord demo` appends the whole checkout
    for found in pkgutil.walk_packages(own_directory, "coord."):
        if not found.name.startswith(OPTIONAL_PACKAGES) and not found.name.endswith("__main__"):
            import_module(found.name)


def _loaded_modules() -> set[ModuleType]:
    return {module for name, module in list(sys.modules.items()) if name.startswith("coord.")}


def _constants_of(module: ModuleType) -> list[Constant]:
    return [(name, value) for name, value in vars(module).items() if type(value) is int and name.isupper()]


def _is_size(name: str, value: int) -> bool:
    words = set(name.split("_"))
    if name in FIXED or words & DURATION_WORDS:
        return False
    smallest = 2 if words & SIZE_WORDS else LARGE
    return smallest <= value < 2**31 - 1  # Larger values are masks and the bounds of integer types.


def _choose_values(seed: int, modules: set[ModuleType]) -> dict[Constant, int]:
    """The choice for one constant does not depend on the others, so a new one leaves the seeds intact."""
    share = Random(seed).choice([0.3, 0.6, 0.9])
    included = [module for module in modules if module.__name__.startswith(PACKAGES)]
    constants = {constant for module in included for constant in _constants_of(module)}
    tiny = {}
    for name, shipped in constants:
        if _is_size(name, shipped):
            random = Random(f"{seed} {name}")
            value = random.choice([7, 37, 100] if "BYTES" in name else [1, 2, 3, 7])
            if random.random() < share and value < shipped:
                tiny[name, shipped] = value
    return tiny


def _shrink(patch: pytest.MonkeyPatch, module: ModuleType, tiny: dict[Constant, int]) -> None:
    chosen = {constant: tiny[constant] for constant in _constants_of(module) if constant in tiny}
    if not chosen:
        return
    for (name, _), value in chosen.items():
        patch.setattr(module, name, value)
    for function in _functions_of(module):
        if function.__defaults__:
            defaults = tuple(_shrink_default(function, default, chosen) for default in function.__defaults__)
            patch.setattr(function, "__defaults__", defaults)
        for key, default in (function.__kwdefaults__ or {}).items():
            patch.setitem(function.__kwdefaults__ or {}, key, _shrink_default(function, default, chosen))


def _functions_of(module: ModuleType) -> list[FunctionType]:
    """Return the functions and methods that the module defines."""
    members = list(vars(module).values())
    members += [method for member in members if type(member) is type for method in vars(member).values()]
    functions = [member for member in members if type(member) is FunctionType]
    return [function for function in functions if function.__globals__ is vars(module)]


def _shrink_default(function: FunctionType, default: object, chosen: dict[Constant, int]) -> object:
    for (name, shipped), value in chosen.items():
        if default is shipped and f"= {name}" in inspect.getsource(function):
            return value
    return default


def _restore(module: ModuleType, tiny: dict[Constant, int]) -> None:
    """Give the shipped values to a module that has imported tiny ones."""
    for (name, shipped), value in tiny.items():
        if vars(module).get(name) is value:
            setattr(module, name, shipped)
