"""Runs the Windows Python of ``.ci/install-windows`` on Linux, with the rules of tests/support/windows.

Each run has its own Wine prefix, and therefore its own wineserver, drive C: and user profile. Several runs
can share an installation, and each of them ends exactly its own processes.

Synopsis::

    status = run_python("3.11", "-m", "coord", "--version")
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
INSTALLATION: Final = ROOT / "build/windows"
TEMPLATE: Final = INSTALLATION / "prefix"
LOADER: Final = INSTALLATION / "wine/usr/lib/wine/wine64"
WINESERVER: Final = INSTALLATION / "wine/usr/lib/wine/wineserver64"

WITHOUT_WRITE_OVERRIDE: Final = ("setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override")
"""With this capability, root could write read-only files, which Windows allows nobody."""

WITHHELD_VARIABLES: Final = (
    "DISPLAY",
    "PYTHONDONTWRITEBYTECODE",  # Without bytecode, each process needs seconds to start.
    "PYTHONHOME",
    "TMPDIR",  # Debian's Wine 10 crashes if this is set.
)


def windows_path(path: Path) -> str:
    """Wine shows Linux's root directory as the drive Z:."""
    return "Z:" + str(path.absolute()).replace("/", "\\")


class Prefix:
    def __init__(self, directory: Path, cpython: Path) -> None:
        self._python = cpython / "python.exe"
        inherited = {name: value for name, value in os.environ.items() if name not in WITHHELD_VARIABLES}
        self.environment = {
            "WINEDEBUG": "-all",
            **inherited,
            "LC_ALL": "C.UTF-8",
            "PYTHONPATH": windows_path(ROOT / "tests/support/windows"),
            "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",  # no .NET, browser or desktop entries
            "WINELOADER": str(LOADER),
            "WINEPATH": f"{windows_path(cpython)};{windows_path(cpython / 'Library/bin')}",
            "WINEPREFIX": str(directory),
            "WINESERVER": str(WINESERVER),
        }

    def start(self) -> None:
        """Start Wine's services now, because they would otherwise inherit Python's pipe and keep it open."""
        for command in ([WINESERVER, "--persistent"], [LOADER, "wineboot"]):
            if status := self._run_silently(*command):
                raise OSError(f"{command[0]} has failed with status {status}. Reinstall {INSTALLATION}.")

    def stop(self) -> None:
        """End all Windows processes of this prefix."""
        self._run_silently(WINESERVER, "--kill")
        self._run_silently(WINESERVER, "--wait")

    def run_python(self, *arguments: str) -> int:
        """Return the exit status. The output goes through a pipe, because Wine cannot pass on a file."""
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=sys.stdout) as output:
            try:
                return self._run([LOADER, self._python, "-u", *arguments], output.stdin)
            finally:
                self.stop()  # A process that a test has left behind would keep the pipe open.

    def _run_silently(self, *command: str | Path) -> int:
        return self._run(list(command), subprocess.DEVNULL)

    def _run(self, command: list[str | Path], output: object) -> int:
        restriction = WITHOUT_WRITE_OVERRIDE if os.geteuid() == 0 else ()
        return subprocess.call(
            [*restriction, *command],
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )


def run_python(version: str, *arguments: str, **variables: str) -> int:
    """Run Python in a new prefix, with additional environment variables. Return its exit status."""
    cpython = INSTALLATION / f"cpython{version}"
    if not (cpython / "Lib/site-packages/coord.pth").exists():
        sys.exit(f"Python {version} for Windows is not installed. Run `.ci/install-windows {version}`.")
    with _new_prefix_directory() as directory:
        prefix = Prefix(directory, cpython)
        prefix.environment.update(variables)
        try:
            prefix.start()
            return prefix.run_python(*arguments)
        finally:
            prefix.stop()


@contextmanager
def _new_prefix_directory() -> Iterator[Path]:
    """Copy the template. Its system directory is large and does not change, so all prefixes share it."""
    with tempfile.TemporaryDirectory(prefix="coord-wine-") as temporary:
        directory = Path(temporary, "prefix")
        shutil.copytree(TEMPLATE, directory, symlinks=True, ignore=_not_copied)
        (directory / "drive_c/windows").symlink_to(TEMPLATE / "drive_c/windows")
        (directory / ".update-timestamp").write_text("disable\n")
        yield directory


def _not_copied(parent: str, _names: list[str]) -> list[str]:
    # The file `wineserver` names the directory of the template's own wineserver.
    return {TEMPLATE: ["wineserver"], TEMPLATE / "drive_c": ["windows"]}.get(Path(parent), [])
