"""pip accepts each line that the installation page gives for a project's requirements.txt."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

from tests.repository.docs.documents import ROOT
from tests.support.tools import missing_program, require
from tests.support.waiting import WAIT_SECONDS

TEXT = (ROOT / "docs" / "howto" / "installation.md").read_text(encoding="utf-8")
GIT_LINE, URL_LINE, PATH_LINE = re.findall(r"^\| A .* \| `(.+)` \|$", TEXT, re.MULTILINE)
WHEEL_NAME = re.compile(r"coord-[\w.]+-py3-none-any\.whl")


def assert_pip_finds_coord(line: str, project: Path) -> None:
    (project / "requirements.txt").write_text(line, encoding="utf-8")
    offline = ["--dry-run", "--no-deps", "--no-index", "--no-build-isolation", "--ignore-installed"]
    command = [sys.executable, "-m", "pip", "install", *offline, "-r", "requirements.txt"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert "Would install coord-" in done.stdout, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("line", [URL_LINE, PATH_LINE])
def test_a_wheel(line: str, tmp_path: Path) -> None:
    vendor = tmp_path / "vendor"
    vendor.mkdir()
    (wheel,) = WheelBuilder(str(ROOT)).build(directory=str(vendor), versions=["standard"])
    line = WHEEL_NAME.sub(Path(wheel).name, line)
    assert_pip_finds_coord(line.replace("https://files.example.org", vendor.as_uri()), tmp_path)


@pytest.mark.slow
def test_a_git_repository(tmp_path: Path) -> None:
    repository = tmp_path / "coord.git"
    for package in ("coord", "demos", "pytest_coord", "recipes"):
        shutil.copytree(ROOT / package, repository / package, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, repository)
    require(missing_program("git"))
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.org"]
    for arguments in (["init"], ["add", "."], ["commit", "-m", "Add coord"], ["tag", "COMMIT"]):
        subprocess.run([*git, *arguments], cwd=repository, check=True, capture_output=True)
    assert_pip_finds_coord(GIT_LINE.replace("https://git.example.org", tmp_path.as_uri()), tmp_path)
