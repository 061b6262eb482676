"""What is installed shares its place with others: a program may have a `recipes` or `demos` of its own."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

from coord.cli.checkout import checkout_version
from tests.support.extent import by_night
from tests.support.tools import missing_program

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


def build_wheel(source: Path, directory: Path) -> Path:
    (wheel,) = WheelBuilder(str(source)).build(directory=str(directory), versions=["standard"])
    return Path(wheel)


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the contents of the wheel."""
    place = tmp_path_factory.mktemp("wheel")
    zipfile.ZipFile(build_wheel(ROOT, place)).extractall(place / "installed")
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


def git(directory: Path, *arguments: str) -> None:
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    subprocess.run(["git", *identity, *arguments], cwd=directory, check=True, capture_output=True)


@pytest.mark.needs(missing_program("git"))
def test_a_wheel_is_built_from_a_shallow_clone(tmp_path: Path) -> None:
    origin = tmp_path / "origin"
    (origin / "demos").mkdir(parents=True)
    for name in ("pyproject.toml", "README.md", "LICENSE", "demos/scheduler.py"):
        shutil.copy(ROOT / name, origin / name)
    git(origin, "init")
    git(origin, "add", ".")
    git(origin, "commit", "--message=one")
    git(origin, "commit", "--allow-empty", "--message=two")
    git(tmp_path, "clone", "--depth=1", origin.as_uri(), "clone")
    assert re.match(rf"coord-{VERSION}-py3", build_wheel(tmp_path / "clone", tmp_path).name)


@pytest.mark.needs(missing_program("git"))
def test_a_checkout_has_the_version_of_its_newest_tag(tmp_path: Path) -> None:
    assert checkout_version(tmp_path) == ""
    git(tmp_path, "init")
    git(tmp_path, "commit", "--allow-empty", "--message=one")
    assert checkout_version(tmp_path) == ""
    git(tmp_path, "tag", "v1.2.0")
    assert checkout_version(tmp_path) == "1.2.0"
    git(tmp_path, "commit", "--allow-empty", "--message=two")
    assert re.fullmatch(r"1\.2\.0-1-g[0-9a-f]+", checkout_version(tmp_path))
