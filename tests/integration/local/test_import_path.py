"""Python child processes import the same packages as their parent, however it was deployed."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest
import trio

import coord
from coord import blocking
from tests.integration.local.local_servers import PROGRAM
from tests.support.waiting import WAIT_SECONDS, wait_until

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

START_CLEANUP_PROCESS = """
import trio
from coord.client.cleanup.process import cleanup_process

print(trio.run(cleanup_process().start) is not None)
"""

SNAPSHOTS = "coord/snapshots/snapshot.*[0-9a-f]"

AGENT = """
import os, sys
with open(os.path.join(os.path.dirname(__file__), "ran"), "a") as file:
    print(sys.orig_argv, file=file)
"""
"""A stand-in for the `sitecustomize` of a monitoring agent. It records each process in which it runs."""

IMPORT_HOOK = f"""
import sys
from importlib.machinery import PathFinder

class Finder:
    def find_spec(name, path=None, target=None):
        return None if path else PathFinder.find_spec(name, {[str(ROOT), str(SITE)]})

sys.meta_path.append(Finder)
"""
"""Provides all packages without an entry in `sys.path`, as an editable installation can."""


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


def link_packages(directory: Path, *names: str) -> None:
    for name in names:
        (directory / name).symlink_to(SITE / name)


def link_direct_dependencies(directory: Path) -> None:
    """Install coord's dependencies without their own dependencies, such as attrs."""
    link_packages(directory, "trio", "trio_util", "cbor2")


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


@pytest.mark.parametrize("has_hook", [False, True], ids=["path entries", "import hook"])
def test_the_user_site_directory_reaches_the_server(directory, tmp_path, has_hook: bool) -> None:
    """The server runs the customizations in that directory only if it needs them for its imports."""
    user = Path(sysconfig.get_path("purelib", sysconfig.get_preferred_scheme("user"), {"userbase": tmp_path}))
    user.mkdir(parents=True)
    link_direct_dependencies(user)
    (user / "hook.py").write_text(IMPORT_HOOK)
    (user / "packages.pth").write_text("import hook\n" if has_hook else f"{ROOT}\n{SITE}\n")
    (user / "usercustomize.py").write_text(AGENT)
    python = Path(sys.executable).resolve()  # a virtual environment ignores that directory
    said = output(python, "-c", PROGRAM, f"local:{directory}", cwd=tmp_path, PYTHONUSERBASE=str(tmp_path))
    assert said == "reporting\n"
    assert ("commands.local_server" in (user / "ran").read_text()) == has_hook


def test_the_server_does_not_run_an_inherited_sitecustomize(directory, bare_python, tmp_path) -> None:
    """The dependencies are in the same directory as that module, and the server still imports them."""
    link_packages(tmp_path, *(package.name for package in SITE.iterdir()))
    (tmp_path / "sitecustomize.py").write_text(AGENT)
    path = os.pathsep.join([str(tmp_path), str(ROOT)])
    said = output(bare_python, "-c", PROGRAM, f"local:{directory}", cwd=tmp_path, PYTHONPATH=path)
    assert said == "reporting\n"
    assert len((tmp_path / "ran").read_text().splitlines()) == 1  # only in the program


def test_the_snapshot_process_does_not_run_it_either(directory, tmp_path) -> None:
    (tmp_path / "sitecustomize.py").write_text(AGENT)
    output(sys.executable, "-c", PROGRAM, f"local:{directory}", cwd=tmp_path, PYTHONPATH=str(tmp_path))
    earlier_snapshots = set(directory.glob(SNAPSHOTS))
    with blocking.connect(f"local:{directory}") as zk:
        zk.create("/large")

        def write_until_snapshot() -> bool:
            zk.set("/large", bytes(1_000_000))
            return bool(set(directory.glob(SNAPSHOTS)) - earlier_snapshots)

        wait_until(write_until_snapshot, "a snapshot")
    assert len((tmp_path / "ran").read_text().splitlines()) == 1  # only in the program


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a cleanup process")
def test_the_cleanup_process_does_not_run_it_either(tmp_path) -> None:
    (tmp_path / "sitecustomize.py").write_text(AGENT)
    said = output(sys.executable, "-c", START_CLEANUP_PROCESS, cwd=tmp_path, PYTHONPATH=str(tmp_path))
    assert said == "True\n"
    assert len((tmp_path / "ran").read_text().splitlines()) == 1  # only in the program


def test_a_sitecustomize_that_extends_the_path_need_not_run_again(directory, bare_python, tmp_path) -> None:
    """Nix makes packages importable in this way."""
    (tmp_path / "sitecustomize.py").write_text(f"{AGENT}sys.path += {[str(ROOT), str(SITE)]}")
    said = output(bare_python, "-c", PROGRAM, f"local:{directory}", cwd=tmp_path, PYTHONPATH=str(tmp_path))
    assert said == "reporting\n"
    assert "commands.local_server" not in (tmp_path / "ran").read_text()


def test_the_server_starts_if_it_needs_an_inherited_import_hook(directory, bare_python, tmp_path) -> None:
    link_direct_dependencies(tmp_path)
    (tmp_path / "sitecustomize.py").write_text(IMPORT_HOOK)
    said = output(bare_python, "-c", PROGRAM, f"local:{directory}", cwd=tmp_path, PYTHONPATH=str(tmp_path))
    assert said == "reporting\n"


def test_the_server_starts_if_pythonpath_cannot_name_its_packages(directory, bare_python, tmp_path) -> None:
    """The path of the virtual environment contains the separator of `PYTHONPATH`."""
    venv = tmp_path / f"a{os.pathsep}b"
    shutil.copytree(bare_python.parents[1], venv, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": venv}))
    packages.parent.mkdir(parents=True)
    packages.symlink_to(SITE)
    assert output(venv / "bin/python", "-c", PROGRAM, f"local:{directory}", cwd=ROOT) == "reporting\n"


def test_a_child_with_the_whole_environment_runs_an_inherited_sitecustomize(tmp_path) -> None:
    (tmp_path / "sitecustomize.py").write_text(AGENT)
    child_path(cwd=tmp_path, PYTHONPATH=str(tmp_path))
    assert len((tmp_path / "ran").read_text().splitlines()) == 2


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
