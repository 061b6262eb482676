"""Reads, checks and updates the lists of mutants. The top of ``mutants.txt`` describes their format."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from tests.robustness.exploration.scenarios import LARGE, SCENARIOS
from tests.robustness.simulation.seeds import PARTS

ROOT: Final = Path(__file__).parents[3]
OWN: Final = Path(__file__).with_name("mutants.txt")
TIMETABLE: Final = ROOT / "tests/robustness/timetable_mutants.txt"
SEMAPHORE: Final = ROOT / "tests/robustness/semaphore_mutants.txt"
RATE_LIMITERS: Final = ROOT / "tests/robustness/rate_limiter_mutants.txt"
LISTS: Final = (OWN, TIMETABLE, SEMAPHORE, RATE_LIMITERS)


class Mutant(NamedTuple):
    name: str
    module: str
    """A module in coord/zab; with a slash, a module in coord; with `.py`, a file of the simulator."""
    old: str
    new: str
    seed: str = ""
    """The seed of the simulator that detects the mutant, if any."""
    scenario: str = ""
    """The model checker's scenario that detects the mutant, if any."""
    test: str = ""
    """The test that detects the mutant, if any."""
    reason: str = ""
    """Why the mutant needs a test."""
    part: str = ""
    """The part of the simulator that runs the seed, if that is not the default for the module."""

    @property
    def file(self) -> Path:
        if self.module.endswith(".py"):
            return Path("tests/robustness/simulation", self.module)
        return Path("coord", "" if "/" in self.module else "zab", self.module + ".py")

    @property
    def simulated_by(self) -> str:
        """The part of the simulator that runs the seed."""
        return self.part or ("members" if "/" in self.module else "peers")

    def source(self, root: Path = ROOT) -> str:
        """Return the mutated text of the file."""
        return (root / self.file).read_text().replace(self.old, self.new)


def mutants(file: Path = OWN) -> list[Mutant]:
    """Parse ``mutants.txt``, or another file in the same format."""
    return [mutant for block in file.read_text().split("\n\n") if (mutant := _parse(block))]


def _parse(block: str) -> Mutant | None:
    """Return None if the block is prose."""
    heading, *lines = block.strip("\n").split("\n")
    if not lines or not lines[0].startswith("- "):
        return None
    name, _, module = heading.removesuffix("]").partition(" [")
    old = "\n".join(line[2:] for line in lines if line.startswith("- "))
    new = "\n".join(line[2:] for line in lines if line.startswith("+ "))
    notes = dict(line.split(": ", 1) for line in lines if not line.startswith(("- ", "+ ")))
    return Mutant(name, module, old, new, **notes)


def replace_seeds(file: Path, seeds: Mapping[str, str]) -> None:
    """Rewrite the file with new seeds, which are given by the names of their mutants."""
    blocks = file.read_text().split("\n\n")
    for index, block in enumerate(blocks):
        mutant = _parse(block)
        if mutant and mutant.name in seeds:
            blocks[index] = re.sub(r"(?m)^seed: .*$", f"seed: {seeds[mutant.name]}", block)
    file.write_text("\n\n".join(blocks))


def problems(mutant: Mutant, root: Path = ROOT) -> Iterator[str]:
    """Yield the reasons why the mutant cannot be applied to the sources, or cannot be judged."""
    yield from _problems_with_the_change(mutant, root)
    yield from _problems_with_the_detector(mutant, root)


def _problems_with_the_change(mutant: Mutant, root: Path) -> Iterator[str]:
    file = root / mutant.file
    if not file.is_file():
        yield f"{mutant.file} does not exist"
    elif (count := file.read_text().count(mutant.old)) != 1:
        yield f"expected its text once in {mutant.file}, but found it {count} times"
    elif mutant.new == mutant.old:
        yield "it changes nothing"
    else:
        try:
            compile(mutant.source(root), file, "exec")
        except SyntaxError as error:
            yield f"the mutated file does not compile: {error}"


def _problems_with_the_detector(mutant: Mutant, root: Path) -> Iterator[str]:
    count = sum(map(bool, (mutant.seed, mutant.scenario, mutant.test)))
    if count != 1:
        yield (
            f"expected one `seed`, `scenario` or `test` that detects it, but found {count}; "
            "to find a seed, write `seed: 0` and run the mutant with --update"
        )
    if mutant.seed and not mutant.seed.isdecimal():
        yield f"expected a number as its seed, but found {mutant.seed!r}"
    if mutant.simulated_by not in PARTS:
        yield f"the simulator has no part {mutant.part!r}"
    if mutant.scenario and mutant.scenario not in SCENARIOS | LARGE:
        yield f"the explorer has no scenario {mutant.scenario!r}"
    # Tests are the usual way to check a recipe's own rules, so they need no reason.
    if bool(mutant.test) != bool(mutant.reason) and not mutant.module.startswith("recipes/"):
        yield "it must have both `test` and `reason`, or neither"
    if mutant.test and not _test_exists(mutant.test, root):
        yield f"the test {mutant.test} does not exist"


def _test_exists(test: str, root: Path) -> bool:
    path, _, case = test.partition("::")
    function = case.partition("[")[0]
    return (root / path).is_file() and f"def {function}(" in (root / path).read_text()
