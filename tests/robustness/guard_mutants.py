"""Mutation tests for the guards of locks, elections, barriers and the broker registry.

A mutant drops a linearizable read, a sync, a version, a transaction's check, a call of `ensure` or an option
that is passed on, or it weakens a condition. The fast tests that execute its line then run for 15 seconds at
most. Some guards are redundant, so a person must review the survivors.

Synopsis::

    python -m tests.robustness.guard_mutants coord/recipes/lock.py --conditions 20
"""

from __future__ import annotations

import argparse
import ast
import random
import re
import tempfile
from collections.abc import Iterator
from importlib.util import cache_from_source
from pathlib import Path
from typing import Final

from coverage import CoverageData

from tests.robustness.random_mutants import Change, applied, copy_sources, first_failure
from tests.robustness.simulation.mutant_list import ROOT

TESTS: Final = ("tests/unit/recipes", "tests/conformance")
FAST: Final = "not (slow or java or nightly)"
SECONDS_PER_MUTANT: Final = 15
HANG_SECONDS: Final = SECONDS_PER_MUTANT + 5
"""No test starts after `SECONDS_PER_MUTANT`, so a run that lasts this long has a test that hangs."""

GUARD_CALLS: Final = ("check", "check_state", "check_unchanged", "ensure", "sync")
WITHOUT_GUARD: Final = {"linearizable": "False", "version": "-1", "ensure": "lambda: None"}
"""The value that turns each keyword argument off."""


def dropped_guards(file: Path) -> Iterator[Change]:
    for node in ast.walk(ast.parse(file.read_text())):
        match node:
            case ast.Expr(ast.Call(ast.Attribute(attr=name)) | ast.Await(ast.Call(ast.Attribute(attr=name)))):
                if name in GUARD_CALLS:
                    yield Change(file, node, "pass")
            case ast.Call(ast.Attribute(attr="check"), [_, version]):
                yield Change(file, version, "-1")
            case ast.keyword(name) if name in WITHOUT_GUARD:
                yield Change(file, node, f"{name}={WITHOUT_GUARD[name]}")


def dropped_options(file: Path) -> Iterator[Change]:
    """Replace an optional parameter of a public function by its default, wherever it is passed on."""
    tree = ast.parse(file.read_text())
    defaults = {"acl": "None"} | dict(_defaults(tree))
    for value in _passed_values(tree):
        match value:
            case ast.Name(name) | ast.Attribute(attr=name) if name.lstrip("_") in defaults:
                yield Change(file, value, defaults[name.lstrip("_")])


def _defaults(tree: ast.AST) -> Iterator[tuple[str, str]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not re.match("_[a-z]", node.name):
            positional = zip(reversed(node.args.args), reversed(node.args.defaults), strict=False)
            keyword_only = zip(node.args.kwonlyargs, node.args.kw_defaults, strict=True)
            for parameter, default in [*positional, *keyword_only]:
                if default is not None and parameter.arg not in WITHOUT_GUARD:
                    yield parameter.arg, ast.unparse(default)


def _passed_values(tree: ast.AST) -> Iterator[ast.expr]:
    for node in ast.walk(tree):
        match node:
            case ast.Call(args=arguments):
                yield from arguments
            case ast.keyword(value=value) | ast.Assign([ast.Attribute()], value):
                yield value


def weakened_conditions(file: Path) -> Iterator[Change]:
    """Drop one operand of ``and`` or ``or``, or make a simple condition always or never true."""
    for node in ast.walk(ast.parse(file.read_text())):
        match node:
            case ast.BoolOp(operator, operands):
                for operand in operands:
                    yield Change(file, operand, str(isinstance(operator, ast.And)))
            case ast.If(test) | ast.IfExp(test) | ast.comprehension(ifs=[test]):
                if not isinstance(test, ast.BoolOp):
                    yield Change(file, test, "True")
                    yield Change(file, test, "False")


def measure_coverage(sources: Path) -> CoverageData:
    """Run the fast tests once, and record which of them execute each line."""
    options = ["--numprocesses=auto", "--cov=coord/recipes", "--cov-context=test", "--cov-report="]
    failure = first_failure(sources, [*options, "-m", FAST, *TESTS])
    assert not failure, f"expected all tests to pass without a mutant, but this one fails: {failure}"
    data = CoverageData(str(sources / ".coverage"))
    data.read()
    return data


def covering_tests(contexts_by_line: dict[int, list[str]], change: Change) -> list[str]:
    """Return the tests that execute the changed line. There may be too many, so those come first whose file
    mentions the changed name most often."""
    contexts = contexts_by_line.get(change.node.lineno, ())
    tests = {context.rpartition("|")[0] for context in contexts if context}
    name = _changed_name(change)
    mentions = {file: (ROOT / file).read_text().count(name) for file in set(map(_file_of, tests))}
    return sorted(tests, key=lambda test: (-mentions[_file_of(test)], test))


def _changed_name(change: Change) -> str:
    """Return the first name after the last dot, such as ``policy`` for ``self._policy``, or ""."""
    found = re.search(r"[a-z]\w*", ast.unparse(change.node).rpartition(".")[2])
    return found[0] if found else ""


def _file_of(test: str) -> str:
    return test.partition("::")[0]


def detected_by(change: Change, tests: list[str], sources: Path) -> str:
    """Return the first of `tests` that fails with the change, or ""."""
    if not tests:
        return ""
    mutated = sources / change.file.relative_to(ROOT)
    _replace_module(mutated, applied(change))
    listing = sources / "tests.txt"
    listing.write_text("\n".join(tests))
    arguments = [f"--session-timeout={SECONDS_PER_MUTANT}", f"@{listing}"]
    try:
        return first_failure(sources, arguments, timeout=HANG_SECONDS)
    finally:
        _replace_module(mutated, change.file.read_text())


def _replace_module(file: Path, text: str) -> None:
    """Python would keep the old bytecode if the size is equal, and both writes are within one second."""
    file.write_text(text)
    Path(cache_from_source(file)).unlink(missing_ok=True)


def _recipe_module(text: str) -> Path:
    file = Path(text).resolve()
    if file not in (ROOT / "coord" / "recipes").rglob("*.py"):
        raise argparse.ArgumentTypeError(f"expected a Python file below coord/recipes, got {text}")
    return file


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.guard_mutants", description=__doc__.split("\n")[0]
    )
    parser.add_argument("modules", nargs="+", type=_recipe_module, help="files below coord/recipes")
    parser.add_argument("--conditions", type=int, default=0, help="how many conditions to weaken")
    parser.add_argument("--seed", type=int, default=0, help="selects those conditions")
    arguments = parser.parse_args()
    if arguments.conditions < 0:
        parser.error(f"--conditions must be at least 0, got {arguments.conditions}")
    files = arguments.modules
    mutants = [change for file in files for change in (*dropped_guards(file), *dropped_options(file))]
    conditions = [change for file in files for change in weakened_conditions(file)]
    mutants += random.Random(arguments.seed).sample(conditions, min(arguments.conditions, len(conditions)))
    survivors = 0
    with tempfile.TemporaryDirectory() as directory:
        sources = copy_sources(Path(directory).resolve())
        print("measuring which tests execute each line, which takes a few minutes", flush=True)
        coverage = measure_coverage(sources)
        for change in mutants:
            contexts = coverage.contexts_by_lineno(str(sources / change.file.relative_to(ROOT)))
            test = detected_by(change, covering_tests(contexts, change), sources)
            survivors += not test
            print(f"{change}; detected by {test}" if test else f"{change}; SURVIVES", flush=True)
    print(f"{survivors} of {len(mutants)} mutants have survived")


if __name__ == "__main__":
    main()
