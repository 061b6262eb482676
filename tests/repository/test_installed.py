"""What is installed shares its place with others: a program may have a `recipes` or `demos` of its own."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

from coord.cli.checkout import checkout_version
from tests.support.extent import by_night
from tests.support.tools import require_module

ROOT = Path(__file__).parents[2]

PROGRAM = """
import recipes, demos
assert (recipes.WHOSE, demos.WHOSE) == ("a cook's", "a band's")
import coord, coord.aio, coord.blocking, coord.testing, pytest_coord
from coord.recipes import Election, Lock
assert coord.blocking.Lock.__name__ == coord.aio.Lock.__name__ == Lock.__name__
"""

SHORT_NAME = """
import recipes, coord.recipes
from recipes import Election, Lock
assert Lock is coord.recipes.Lock
assert sorted(recipes.__all__) == sorted(coord.recipes.__all__)
"""

WITHOUT_FORKS = """
import asyncio, multiprocessing.util, os, subprocess, sys, trio
for name in ("register_at_fork", "fork", "getuid", "geteuid"):
    delattr(os, name)
for name in ("fcntl", "grp", "pwd", "resource", "termios"):
    sys.modules[name] = None
import coord.aio, coord.blocking
"""

VERSION = r"\d+\.\d+\.\d+\S*"

Run = Callable[..., str]


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder that somebody installs coord into."""
    require_module("hatch_vcs")
    place = tmp_path_factory.mktemp("wheel")
    (wheel,) = WheelBuilder(str(ROOT)).build(directory=str(place), versions=["standard"])
    zipfile.ZipFile(wheel).extractall(place / "installed")
    return place / "installed"


@pytest.fixture(params=[by_night("checkout"), "wheel"])
def home(request: pytest.FixtureRequest) -> Path:
    """Where Python finds coord."""
    return ROOT if request.param == "checkout" else request.getfixturevalue("installed")


@pytest.fixture
def run(home: Path, tmp_path: Path) -> Run:
    def run(*arguments: str, folders: tuple[Path, ...] = ()) -> str:
        path = os.pathsep.join(map(str, (*folders, home)))
        done = subprocess.run(
            [sys.executable, "-P", *arguments],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": path},
            text=True,
            capture_output=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    return run


def test_the_client_is_imported_where_python_lacks_what_windows_has_not(run: Run) -> None:
    run("-c", WITHOUT_FORKS)


def test_a_program_may_have_recipes_and_demos_of_its_own(run: Run, tmp_path: Path) -> None:
    (tmp_path / "recipes.py").write_text('WHOSE = "a cook\'s"\n')
    (tmp_path / "demos").mkdir()
    (tmp_path / "demos" / "__init__.py").write_text('WHOSE = "a band\'s"\n')
    run("-c", PROGRAM, folders=(tmp_path,))
    assert "--layout" in run("-m", "coord", "lock", "--help", folders=(tmp_path,))
    assert "coord demo scheduler" in run("-m", "coord", "demo", "--list", folders=(tmp_path,))


def test_the_short_name_of_the_recipes_is_the_same_thing(run: Run) -> None:
    run("-c", SHORT_NAME)


def test_nothing_but_coord_and_recipes_takes_a_name_from_others(installed: Path) -> None:
    found = {path.name for path in installed.iterdir() if not path.name.endswith(".dist-info")}
    assert found == {"coord", "recipes", "pytest_coord"}


def test_the_wheel_has_a_version(installed: Path) -> None:
    (information,) = installed.glob("*.dist-info")
    found = re.fullmatch(rf"coord-({VERSION})\.dist-info", information.name)
    assert found, information
    assert f"\nVersion: {found[1]}\n" in (information / "METADATA").read_text()


def test_a_checkout_has_the_version_of_its_newest_tag(tmp_path: Path) -> None:
    def git(*arguments: str) -> None:
        identity = ("-c", "user.name=Ann", "-c", "user.email=ann@example.org")
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, check=True, capture_output=True)

    assert checkout_version(tmp_path) == ""
    git("init")
    git("commit", "--allow-empty", "--message=one")
    assert checkout_version(tmp_path) == ""
    git("tag", "v1.2.0")
    assert checkout_version(tmp_path) == "1.2.0"
    git("commit", "--allow-empty", "--message=two")
    assert re.fullmatch(r"1\.2\.0-1-g[0-9a-f]+", checkout_version(tmp_path))
