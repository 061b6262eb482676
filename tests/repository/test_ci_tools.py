""".ci/install provides each program at the level whose tests run it."""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

ROOT = Path(__file__).parents[2]
PACKAGES = {
    "cc": "gcc",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "keytool": "default-jdk-headless",
    "pgrep": "procps",
    "ps": "procps",
    "redis-cli": "redis-server",
    "systemd-analyze": "systemd",
}
"""The Debian package that installs each program, if their names differ."""
UNDECLARED = {"curl", "fish", "ip", "openssl", "pgrep", "ps", "zsh"}
"""Programs that `make test-all` runs without naming them in `missing_program`, as the manual's pages do."""


def level_of(source: str) -> str:
    if "mark.nightly" in source:
        return "nightly"
    return "all" if re.search(r"mark\.(java|browser)", source) else "test"


def declared_programs(level: str) -> Iterator[str]:
    """Yield the programs that the functions of this level pass to `missing_program`."""
    for file in (ROOT / "tests").rglob("test_*.py"):
        text = file.read_text(encoding="utf-8")
        if "missing_program" not in text:
            continue
        statements = {node: ast.unparse(node) for node in ast.parse(text).body}
        markers = "".join(source for source in statements.values() if source.startswith("pytestmark"))
        for node, source in statements.items():
            is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            if is_function and level_of(markers + source) == level:
                yield from re.findall(r"missing_program\('([\w-]+)'\)", markers + source)


def requested_packages(level: str, directory: Path) -> set[str]:
    """Run .ci/install with an almost empty PATH, and with an apt-get that only prints its arguments."""
    for name, body in {"id": "echo 0", "apt-get": 'echo "$@" >&2'}.items():
        (directory / name).write_text(f"#!/bin/sh\n{body}\n")
        (directory / name).chmod(0o755)
    (directory / "env").symlink_to(shutil.which("env"))
    done = subprocess.run(
        [ROOT / ".ci/install", level],
        env={"PATH": str(directory)},
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        check=True,
    )
    return set(done.stderr.split())


@pytest.mark.slow
@pytest.mark.parametrize("level", ["test", "all", "nightly"])
def test_each_level_installs_the_programs_of_its_tests(level: str, tmp_path: Path) -> None:
    declared = set(declared_programs(level))
    assert declared
    needed = {PACKAGES.get(program, program) for program in declared | UNDECLARED}
    assert needed - requested_packages(level, tmp_path) == set()
