"""The Makefile creates a usable .venv, and the GitHub workflows run every group of tests."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.tools import missing_program
from tests.support.waiting import WAIT_SECONDS
from tests.windows.variables import DISPOSABLE_PROFILE

pytestmark = pytest.mark.needs(missing_program("make"))

ROOT = Path(__file__).parents[2]
CREATE_VENV = ".venv/pyvenv.cfg"

# Stands in for another interpreter: it reports another version, and leaves out pip, which is slow to install.
OTHER_PYTHON = """#!/bin/sh
case $1 in
--version) echo "Python 3.{minor}.0" ;;
-c) exec {python} -c "import sys; sys.version_info = (3, {minor}, 0); $2" ;;
*) {python} "$@" --without-pip && rm .venv/bin/python && cp "$0" .venv/bin/python ;;
esac
"""


@pytest.fixture
def project(tmp_path):
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path)
    for minor in (9, 11, 12):
        script = tmp_path / f"python3.{minor}"
        script.write_text(OTHER_PYTHON.format(minor=minor, python=sys.executable))
        script.chmod(0o755)
    return tmp_path


def make(directory, *arguments):
    # An outer make passes its variables, such as PYTHON, in the environment.
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(
        ["make", *arguments],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )


def version_in(project):
    return subprocess.check_output([project / ".venv/bin/python", "--version"], text=True).strip()


@pytest.mark.parametrize(("python", "said"), [("./python3.9", "Python 3.9.0"), ("./missing", "./missing")])
def test_an_unusable_python_is_refused_before_anything_is_created(project, python, said):
    result = make(project, "demo", f"PYTHON={python}")
    assert result.returncode != 0
    assert "coord needs Python 3.11 or newer" in result.stderr
    assert said in result.stderr
    assert "make demo PYTHON=" in result.stderr
    assert not (project / ".venv").exists()


@pytest.mark.slow
@pytest.mark.parametrize("previous", ["./python3.9", "./python3.11"])
def test_a_venv_of_another_python_is_replaced(project, previous):
    subprocess.run([previous, "-m", "venv", ".venv"], cwd=project, check=True)
    (project / ".venv/.runs").touch()
    assert make(project, CREATE_VENV, "PYTHON=./python3.12").returncode == 0
    assert version_in(project) == "Python 3.12.0"
    assert not (project / ".venv/.runs").exists()


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [[], ["PYTHON=./python3.12"], ["PYTHON=./python3.9"]])
def test_a_usable_venv_is_kept(project, arguments):
    assert make(project, CREATE_VENV, "PYTHON=./python3.12").returncode == 0
    (project / ".venv/.runs").touch()
    make(project, CREATE_VENV, *arguments)
    assert version_in(project) == "Python 3.12.0"
    assert (project / ".venv/.runs").exists()


def test_the_demo_does_not_install_the_test_tools(project):
    steps = make(project, "--dry-run", "demo", "PYTHON=./python3.12").stdout
    assert "--editable" in steps
    assert "[dev]" not in steps


def installations(project, *arguments):
    steps = make(project, "--dry-run", "PYTHON=./python3.12", *arguments).stdout
    return [line for line in steps.splitlines() if re.search(r"-m pip .* install ", line)]


def test_the_pins_apply_to_the_usual_installation_but_not_to_the_nightly_extras(project):
    pip, demo, tools, nightly, kerberos = installations(project, "nightly-tools")
    assert "--constraint constraints.txt" in pip
    for command in (demo, tools):
        assert "--constraint constraints.txt --build-constraint constraints.txt" in command
    assert "constraints.txt" not in nightly + kerberos


def test_a_nightly_job_installs_without_the_pins(project):
    job = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())["jobs"]["unpinned"]
    (command,) = [step["run"] for step in job["steps"] if step.get("run", "").startswith("make ")]
    commands = installations(project, *command.split()[1:])
    assert commands
    assert "constraints.txt" not in "".join(commands)


def direct_dependencies(lines: list[str], extras: dict[str, list[str]]) -> Iterator[Requirement]:
    """Parse the requirements, and replace each reference to an extra of coord with its contents."""
    for requirement in map(Requirement, lines):
        if requirement.name == "coord":
            for extra in requirement.extras:
                yield from direct_dependencies(extras[extra], extras)
        else:
            yield requirement


def test_the_constraints_pin_each_direct_dependency_within_its_range():
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project = pyproject["project"]
    lines = [*pyproject["build-system"]["requires"], *project["dependencies"], "coord[dev]"]
    pins = [Requirement(line) for line in (ROOT / "constraints.txt").read_text().splitlines()]
    for requirement in direct_dependencies(lines, project["optional-dependencies"]):
        name = canonicalize_name(requirement.name)
        versions = [str(pin.specifier).removeprefix("==") for pin in pins if pin.name == name]
        problem = f"expected pins for {requirement}, got {versions}: run `make constraints`"
        assert versions, problem
        assert all(version in requirement.specifier for version in versions), problem


def test_the_constraints_have_only_names_versions_and_markers():
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    assert [line for line in lines if not re.fullmatch(r"[\w-]+==[\w.]+( ; [^#@/]+)?", line)] == []


def test_the_help_lists_each_target_once_and_the_common_ones_first(project):
    sections = make(project, "help").stdout.split("\n\n")
    common, others = (re.findall(r"^  ([a-z-]+) +\S", section, re.MULTILINE) for section in sections)
    assert common == ["demo", "quick", "test", "test-all", "docs", "format"]
    described = re.findall(r"^([a-z-]+):.*##", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert sorted(common + others) == sorted(described)


def test_the_workflow_has_a_job_for_each_target_of_the_ci_script():
    targets = re.findall(r"^run ([\w-]+)", (ROOT / ".ci/run").read_text(), re.MULTILINE)
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())
    assert workflow["jobs"]["debian"]["strategy"]["matrix"]["target"] == targets


def test_the_windows_job_selects_the_same_tests_as_the_makefile(project):
    """Windows has no make, so the job repeats the markers and the paths."""
    steps = make(project, "--dry-run", "test-windows", "PYTHON=./python3.12").stdout
    selection = re.search(r"tests\.windows\.runner .*? (-m .*)", steps)[1]
    job = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["windows"]
    commands = [shlex.split(step.get("run", "")) for step in job["steps"]]
    assert ["python", "-m", "pytest", *shlex.split(selection)] in commands
    assert DISPOSABLE_PROFILE in job["env"]


def test_the_nightly_workflow_has_a_job_for_each_nightly_target():
    makefile = (ROOT / "Makefile").read_text().replace("\\\n", "")
    targets = re.search(r"--keep-going (test-nightly .*)", makefile)[1].split()
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    assert workflow["jobs"]["nightly"]["strategy"]["matrix"]["target"] == targets


def test_the_nightly_workflow_can_read_the_git_history():
    """Without git, the checkout is a plain copy. With git, root must trust another user's clone."""
    steps = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())["jobs"]["nightly"]["steps"]
    (position,) = [i for i, step in enumerate(steps) if step.get("uses", "").startswith("actions/checkout")]
    earlier = "\n".join(step.get("run", "") for step in steps[:position])
    assert re.search(r"apt-get install .*\bgit\b", earlier)
    assert "safe.directory" in earlier
    assert steps[position]["with"]["fetch-depth"] == 0


def test_each_marker_that_make_test_leaves_out_has_a_target_in_ci():
    options = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
    left_out = re.search(r"-m 'not \((.*)\)'", options["addopts"])[1].split(" or ")
    descriptions = dict(marker.split(": ", 1) for marker in options["markers"])
    jobs = (ROOT / ".ci/run").read_text() + (ROOT / ".github/workflows/nightly.yml").read_text()
    targets = [re.search(r"run by `make ([\w-]+)`", descriptions[marker])[1] for marker in left_out]
    assert [target for target in targets if target not in jobs] == []
