"""The differences between operating systems stay in `coord.internal.system` (docs/design/systems.md)."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "coord/internal/system"

FOR_ONE_SYSTEM = {
    "coord/bridge/fast_path.py": "reads replies in the caller's thread, only on Linux",
    "coord/client/cleanup/process.py": "starts the cleanup process, only on Linux",
    "coord/operating/takeover/zookeeper_process.py": "finds a running ZooKeeper, only on Linux",
    "coord/server/disk/forked_process.py": "forks the server",
    "demos/replicated_log.py": "locks a broker's directory with flock",
}
"""The modules outside the package that may use one system directly."""

POSIX_MODULES = ("fcntl", "grp", "pty", "pwd", "resource", "termios", "tty", "posix")
WINDOWS_MODULES = ("msvcrt", "nt", "ntpath", "winreg", "_winapi", "_overlapped", "ctypes.wintypes")
IMPLEMENTATIONS = ("coord.internal.system.posix", "coord.internal.system.windows")
ONE_SYSTEM_MODULES = (*POSIX_MODULES, *WINDOWS_MODULES, *IMPLEMENTATIONS)
QUESTIONS = ("sys.platform", "os.name", "platform.system", "ctypes.WinDLL", "ctypes.windll")
WORDS = (*(name.split(".")[-1] for name in ONE_SYSTEM_MODULES), "platform", "win32", "WinDLL", "windll")
MAY_DEPEND = re.compile(rf"\b({'|'.join(WORDS)}|os\.name|from os)\b")
"""Matches each file that can contain such a use. Parsing only those files keeps the test fast."""

SUBJECTS = sorted(
    {path.name for path in (PACKAGE / "posix").glob("[a-z]*.py")} - {"cgroups.py", "watchdog.py"}
)


def system_uses(source: str) -> Iterator[str]:
    """Yield each import of a module of one system, and each question about the system."""
    for node in ast.walk(ast.parse(source)):
        names = []
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names = [f"{node.module}.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            if f"{node.value.id}.{node.attr}" in QUESTIONS:
                yield ast.unparse(node)
        elif isinstance(node, ast.Constant) and node.value == "win32":
            yield "win32"
        for name in names:
            if name in QUESTIONS or any(f"{name}.".startswith(f"{module}.") for module in ONE_SYSTEM_MODULES):
                yield name


def depends_on_system(source: str) -> bool:
    return bool(MAY_DEPEND.search(source)) and any(system_uses(source))


def test_only_the_listed_modules_use_one_system_directly() -> None:
    found = {
        path.relative_to(ROOT).as_posix()
        for directory in ("coord", "recipes", "pytest_coord", "demos")
        for path in (ROOT / directory).rglob("*.py")
        if PACKAGE not in path.parents and depends_on_system(path.read_text(encoding="utf-8"))
    }
    assert found == set(FOR_ONE_SYSTEM)


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ("import fcntl", True),
        ("def f():\n from pwd import getpwuid", True),
        ("import msvcrt as runtime", True),
        ("from ctypes import wintypes", True),
        ("ctypes.windll.kernel32", True),
        ("from coord.internal.system import windows", True),
        ("from coord.internal.system.posix.files import rename", True),
        ("sys.platform.startswith('win')", True),
        ("from sys import platform", True),
        ("os.name == 'nt'", True),
        ("platform.system()", True),
        ("name == 'win32'", True),
        ("from coord.internal.system.files import rename", False),
        ("import resources, platform; resource = platform.uname()", False),
    ],
)
def test_uses_of_one_system_are_found(source: str, is_found: bool) -> None:
    assert depends_on_system(source) is is_found


def definitions(statements: list[ast.stmt]) -> dict[str, object]:
    """Return the names that the statements define, with the parameters of functions and public methods."""
    found: dict[str, object] = {}
    for node in statements:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            found[node.name] = type(node), ast.unparse(node.args)
        elif isinstance(node, ast.ClassDef):
            members = definitions(node.body).items()
            found[node.name] = {name: value for name, value in members if not re.match("_[a-z]", name)}
        elif isinstance(node, ast.AnnAssign):
            found[ast.unparse(node.target)] = "constant"
    return found


@pytest.mark.parametrize("subject", SUBJECTS)
def test_both_systems_define_the_names_of_a_subject_alike(subject: str) -> None:
    chooser, posix, windows = (
        ast.parse((PACKAGE / directory / subject).read_text(encoding="utf-8")).body
        for directory in ("", "posix", "windows")
    )
    (exported,) = (ast.literal_eval(node.value) for node in chooser if isinstance(node, ast.Assign))
    on_posix = definitions(posix)
    on_windows = definitions(windows)
    assert {name: on_windows[name] for name in exported} == {name: on_posix[name] for name in exported}
