"""Random mutation tests: change one place in the sources at a time, and check that a test fails.

The mutants of the consensus code are chosen by hand (`tests.robustness.simulation.mutants`). These cover the
recipes, clients, servers and commands. Each is a small change, such as a different comparison or an omitted
call. Some have no observable effect, so a person must review the survivors to decide whether a test is
missing.

Synopsis::

    python -m tests.robustness.random_mutants --count 20 --seed 7

The exit status is 1 if fewer than half of the mutants are detected.
"""

from __future__ import annotations

import argparse
import ast
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from tests.robustness.simulation.mutant_list import ROOT

PACKAGES: Final = ("bridge", "cli", "client", "config", "operating", "recipes", "server", "storage")
"""The packages of coord that are mutated."""
TIERS: Final = ("tests/unit", "tests/integration")
TIMEOUT_SECONDS: Final = 900

OPPOSITES: Final[dict[type[ast.cmpop], str]] = {
    ast.Lt: "<=",
    ast.LtE: "<",
    ast.Gt: ">=",
    ast.GtE: ">",
    ast.Eq: "!=",
    ast.NotEq: "==",
    ast.Is: "is not",
    ast.IsNot: "is",
    ast.In: "not in",
    ast.NotIn: "in",
}


class Change(NamedTuple):
    file: Path
    node: ast.expr | ast.stmt | ast.keyword
    replacement: str
    """The source text that replaces the node."""

    def __str__(self) -> str:
        where = f"{self.file.relative_to(ROOT)}:{self.node.lineno}"
        return f"{where}: {ast.unparse(self.node)} -> {self.replacement}"


def changes(file: Path) -> Iterator[Change]:
    """Yield every possible mutation of the functions in a file."""
    text = file.read_text()
    for function in ast.walk(ast.parse(text)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for statement in function.body:
                for node in ast.walk(statement):
                    for replacement in _replacements(node, text):
                        assert isinstance(node, ast.expr | ast.stmt)
                        yield Change(file, node, replacement)


def _replacements(node: ast.AST, text: str) -> Iterator[str]:
    match node:
        case ast.Compare(left, [operator], [right]):
            yield f"({ast.unparse(left)} {OPPOSITES[type(operator)]} {ast.unparse(right)})"
        case ast.BoolOp(operator, values):
            other = " or " if isinstance(operator, ast.And) else " and "
            yield f"({other.join(f'({ast.unparse(operand)})' for operand in values)})"
        case ast.UnaryOp(ast.Not(), value):
            yield f"({ast.unparse(value)})"
        case ast.Constant(bool(value)):
            yield str(not value)
        case ast.Constant(int(value)):
            yield str(value + 1)
        case ast.Expr(ast.Call() | ast.Await()):
            yield "pass"
        case ast.Return(ast.expr()):
            yield "return None"


def applied(change: Change) -> str:
    """Return the file's text with the change applied."""
    lines = change.file.read_bytes().splitlines(keepends=True)  # offsets are in bytes
    node = change.node
    assert node.end_lineno is not None
    assert node.end_col_offset is not None
    before = b"".join(lines[: node.lineno - 1]) + lines[node.lineno - 1][: node.col_offset]
    after = lines[node.end_lineno - 1][node.end_col_offset :] + b"".join(lines[node.end_lineno :])
    return (before + change.replacement.encode() + after).decode()


def selections(package: str) -> list[list[str]]:
    """Return pytest's arguments for the package's own tests, which detect most mutants, and for the rest."""
    own = [f"{tier}/{package}" for tier in TIERS if (ROOT / tier / package).is_dir()]
    assert own, f"expected tests of coord/{package} in a directory named {package} below one of {TIERS}"
    return [own, [*TIERS, *(f"--ignore={directory}" for directory in own)]]


def detected_by(change: Change) -> str | None:
    """Return the test that detects the change, or None if all tests pass.

    A test counts only if it fails a second time, and passes without the change.
    """
    package = change.file.relative_to(ROOT).parts[1]
    with tempfile.TemporaryDirectory() as directory:
        copy = copy_sources(Path(directory))
        (copy / change.file.relative_to(ROOT)).write_text(applied(change))
        for selection in selections(package):
            cases = ["-n2", *selection]
            while by := first_failure(copy, cases):
                if not by.startswith("tests/") or (
                    first_failure(copy, [by]) and not first_failure(ROOT, [by])
                ):
                    return by
                print(f"left out, since it fails for another reason: {by}", flush=True)
                cases.append(f"--deselect={by}")
    return None


def copy_sources(directory: Path) -> Path:
    """Copy the project into `directory`. The bytecode is included, and stays valid for unchanged files."""
    left_out = shutil.ignore_patterns(".*", "*.edn", "*.egg-info", "_build", "build")
    return shutil.copytree(ROOT, directory / "coord", ignore=left_out)


def first_failure(sources: Path, cases: list[str], timeout: float = TIMEOUT_SECONDS) -> str:
    """Return the first test that fails, or whose fixture fails, or ""."""
    try:
        run = subprocess.run(
            [sys.executable, "-m", "pytest", "-xq", "-p", "no:cacheprovider", "--timeout=100", *cases],
            cwd=sources,
            env={**os.environ, "PYTHONPATH": str(sources)},  # child processes also import these sources
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return "a test that waits forever"
    report = r"^(?:FAILED|ERROR) (\S.*?)(?: - .*)?$|^ImportError while loading (conftest)"
    failed = re.search(report, run.stdout + run.stderr, re.MULTILINE)
    has_passed = run.returncode == 0 or "session-timeout" in run.stdout
    assert failed or has_passed, run.stdout[-1000:] + run.stderr[-1000:]
    return failed[1] or failed[2] if failed else ""


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.random_mutants", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--count", type=int, default=20)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    arguments = parser.parse_args()
    os.environ["COORD_TEST_EXTENT"] = "quick"
    rng = random.Random(arguments.seed)
    files = sorted(file for package in PACKAGES for file in (ROOT / "coord" / package).rglob("*.py"))
    every = [change for file in files for change in changes(file)]
    print(f"{arguments.count} of {len(every):,} mutants, --seed {arguments.seed}", flush=True)
    alive = 0
    for change in rng.sample(every, arguments.count):
        by = detected_by(change)
        alive += by is None
        print(f"{'LIVES' if by is None else 'detected_by '} {change}; {by or 'no test fails'}", flush=True)
    print(f"{arguments.count - alive} of {arguments.count} were seen")
    return int(2 * alive > arguments.count)


if __name__ == "__main__":
    sys.exit(main())
