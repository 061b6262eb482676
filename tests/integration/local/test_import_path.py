"""Python child processes import the same packages as their parent, however it was deployed."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest
import trio

import coord
from tests.integration.local.local_servers import PROGRAM
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

ROOT = Path(coord.__file__).parents[1]
SITE = Path(trio.__file__).parents[1]

CHILD_PATH = """
import os, subprocess, sys
from coord.internal.child_python import child_environment, module_command
{}
command = [*module_command("")[:-2], "-c", "import json, sys; print(json.dumps(sys.path))"]
subprocess.run(command, env=child_environment(), check=True)
"""

SNAPSHOT_AND_LOCK = """
import sys, trio
from coord.__main__ import run
from coord.server.disk import background_process

request = {"snapshots": sys.argv[1], "segments": [], "keep": 3}
result = trio.run(background_process.run_module, "coord.server.disk.reread_files", request)
print(result["damaged"], flush=True)
# Code in a zip file is compiled at every start. On a busy machine, that exceeds the default timeout.
options = ["--timeout", "100", "--server", "local:" + sys.argv[1]]
sys.exit(run([*options, "lock", "/job", "--", "echo", "locked"]))
"""


@pytest.fixture(scope="module")
def bare_python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An interpreter without any package, which reads the user's site directory."""
    venv = tmp_path_factory.mktemp("bare")
    python = venv / "bin/python"
    python.parent.mkdir()
    python.symlink_to(real := Path(sys.executable).resolve())
    (venv / "pyvenv.cfg").write_text(f"home = {real.parent}\ninclude-system-site-packages = false\n")
    assert subprocess.run([python, "-I", "-c", "import trio"], capture_output=True).returncode == 1
    return python


def output(*command, cwd: Path, **variables) -> str:
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables
    done = subprocess.run(
        command, cwd=cwd, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def child_path(*flags: str, cwd: Path, then: str = "", before: str = "", **variables) -> list[str]:
    """Return `sys.path` of the child of a program that runs `before`, imports coord, and runs `then`."""
    code = f"import sys; sys.path[1:1] = {[str(ROOT), str(SITE)]}; {before}{CHILD_PATH.format(then)}"
    return json.loads(output(sys.executable, *flags, "-c", code, cwd=cwd, **variables))


def test_a_program_that_edits_its_path_starts_a_server(directory, bare_python, tmp_path) -> None:
    """This is the layout of pex and shiv. The script's own modules must not reach the server."""
    (tmp_path / "resource.py").write_text("")  # only the server imports the module of this name
    (tmp_path / "msvcrt.py").write_text(  # the standard library tries to import it
        "import sys\nraise SystemExit(__file__) if sys.flags.safe_path else ModuleNotFoundError()"
    )
    (tmp_path / "job.py").write_text(f"import sys; sys.path += {[str(ROOT), str(SITE)]}{PROGRAM}")
    assert output(bare_python, tmp_path / "job.py", f"local:{directory}", cwd=ROOT / "docs") == "reporting\n"


def test_a_zipapp_starts_its_children(directory, bare_python, tmp_path) -> None:
    """They are the local server, a background process and the watchdog of `coord lock`. The dependencies
    stay outside, because a zip file cannot hold cbor2's extension module."""
    with zipfile.ZipFile(tmp_path / "app.pyz", "w") as app:
        app.writestr("__main__.py", f"import sys; sys.path.append({str(SITE)!r}){SNAPSHOT_AND_LOCK}")
        for file in (*ROOT.glob("coord/**/*.py"), *ROOT.glob("recipes/**/*.py")):
            app.write(file, file.relative_to(ROOT))
    assert output(bare_python, "app.pyz", directory, cwd=tmp_path) == "[]\nlocked\n"


def test_a_replaced_zipapp_counts_as_a_different_version(tmp_path) -> None:
    """A background process must refuse to work for the server of the previous archive."""
    hashes = set()
    for version in "12":
        with zipfile.ZipFile(tmp_path / "app.pyz", "w") as app:
            app.writestr("__main__.py", "from coord.code_version import code_hash; print(code_hash())")
            app.writestr("coord/__init__.py", "")
            app.writestr("coord/internal/__init__.py", "")
            app.writestr("coord/limits.py", version)
            app.write(ROOT / "coord/internal/child_python.py", "coord/internal/child_python.py")
            app.write(ROOT / "coord/version.py", "coord/version.py")
            app.write(ROOT / "coord/server/disk/code_version.py", "coord/code_version.py")
        hashes.add(output(sys.executable, "app.pyz", cwd=tmp_path))
    assert len(hashes) == 2


def test_the_user_site_directory_reaches_the_server(directory, tmp_path) -> None:
    user = Path(sysconfig.get_path("purelib", sysconfig.get_preferred_scheme("user"), {"userbase": tmp_path}))
    user.mkdir(parents=True)
    (user / "packages.pth").write_text(f"{ROOT}\n{SITE}\n")
    (user / "usercustomize.py").write_text(
        f"import sys; print(sys.orig_argv, file=open('{tmp_path}/ran', 'a'))"
    )
    python = Path(sys.executable).resolve()  # a virtual environment ignores that directory
    said = output(python, "-c", PROGRAM, f"local:{directory}", cwd=tmp_path, PYTHONUSERBASE=str(tmp_path))
    assert said == "reporting\n"
    assert "commands.local_server" in (tmp_path / "ran").read_text()


def test_relative_entries_survive_a_change_of_directory(tmp_path) -> None:
    (tmp_path / "lib").mkdir()
    path = child_path(cwd=tmp_path, before="sys.path.insert(0, 'lib')", then="os.chdir('..')")
    assert path.index(os.path.dirname(os.__file__)) < path.index(f"{tmp_path}/lib") < path.index(str(SITE))
    assert f"{tmp_path.parent}/lib" not in path


def test_the_current_directory_is_passed_on_only_if_it_is_needed(tmp_path) -> None:
    assert str(tmp_path) not in child_path(cwd=tmp_path)
    assert str(tmp_path) in child_path(cwd=tmp_path, PYTHONPATH=str(tmp_path))
    (tmp_path / "trio_util").symlink_to(SITE / "trio_util")  # as after `pip install --target .`
    assert str(tmp_path) in child_path(cwd=tmp_path)


def test_a_deleted_current_directory_is_ignored(tmp_path) -> None:
    assert str(SITE) in child_path(cwd=tmp_path, then="os.rmdir(os.getcwd())")


@pytest.mark.parametrize(
    ("flag", "has_pythonpath"), [("-I", False), ("-E", False), ("-s", True), ("-S", True)]
)
def test_the_child_ignores_what_the_parent_ignores(tmp_path, flag: str, has_pythonpath: bool) -> None:
    path = child_path(flag, cwd=tmp_path, PYTHONPATH="/named")
    assert ("/named" in path, str(ROOT) in path) == (has_pythonpath, True)
