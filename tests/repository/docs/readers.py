"""Runs a documentation page as a reader would: in a fresh environment, and with pauses between commands.

`documents` runs the pages quickly, with all packages that coord's own tests need. That hides two kinds of
bug: a package that no page says to install, and an example that works only if the next command follows at
once. The environment here contains only what the README and the page install, and what the page's readers
already use.

Synopsis::

    programs = Environments(directory).of(text, "tutorial")
    with ReadersPage(text, "tutorial", tmp_path, hosts, programs) as page:
        ...  # as with documents.Page
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from hatchling.builders.wheel import WheelBuilder

from tests.repository.docs.documents import ROOT, Command, Page
from tests.support.waiting import WAIT_SECONDS

PAUSE_SECONDS: Final = 3.0
"""Longer than the shortest session timeout on any page."""

USED_ALREADY: Final[Mapping[str, tuple[str, ...]]] = {
    "howto-django": ("django", "flask"),
    "howto-kazoo": ("kazoo",),
    "howto-rate_limits": ("flask",),
    "howto-observability": ("opentelemetry-sdk",),
    "howto-apscheduler": ("apscheduler<4",),
    "howto-celery": ("celery",),
    "howto-testing": ("kazoo", "pytest"),
    "howto-fastapi": ("fastapi", "httpx2"),
}
"""Packages that readers of a page have, because it is about them."""

_WITH_EXTRAS: Final = re.compile(r"""pip install ["']?\.(?:/coord)?\[([\w,]+)\]""")
_PACKAGE: Final = re.compile(r"pip install ([a-z][\w-]*)")


def packages(text: str, name: str) -> list[str]:
    """What the readers of a page have installed, beside coord with the extra `cli`."""
    return [*_PACKAGE.findall(text), *USED_ALREADY.get(name, ())]


def extras(text: str) -> str:
    """``admin,cli``, for example. `kerberos` is left out: it is compiled, with libraries of the system."""
    named = ",".join(("cli", *_WITH_EXTRAS.findall(text))).split(",")
    return ",".join(sorted({*named} - {"kerberos"}))


class Environments:
    """The virtual environments of all pages. Pages that need the same packages share one."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._made: dict[tuple[str, ...], Path] = {}

    def of(self, text: str, name: str) -> Path:
        """Return the directory with the programs of a page's readers."""
        (wheel,) = self._directory.glob("*.whl") if self._made else self._build()
        wanted = (f"{wheel}[{extras(text)}]", *sorted(packages(text, name)))
        if wanted not in self._made:
            home = self._directory / f"environment{len(self._made)}"
            subprocess.run([sys.executable, "-m", "venv", "--without-pip", home], check=True)
            pip = [
                sys.executable,
                "-m",
                "pip",
                "--python",
                home / "bin/python",
                "--disable-pip-version-check",
            ]
            subprocess.run([*pip, "install", "--quiet", *wanted], check=True)
            self._made[wanted] = home / "bin"
        return self._made[wanted]

    def _build(self) -> list[Path]:
        return [
            Path(name)
            for name in WheelBuilder(str(ROOT)).build(directory=str(self._directory), versions=["standard"])
        ]


class ReadersPage(Page):
    def __init__(self, text: str, name: str, directory: Path, hosts: str, programs: Path) -> None:
        """`programs` is the result of `Environments.of`."""
        super().__init__(text, name, directory, hosts)
        self._programs = programs

    @property
    def _environment(self) -> dict[str, str]:
        environment = {**super()._environment, "PATH": f"{self._programs}:{os.environ['PATH']}"}
        del environment["PYTHONPATH"]
        return environment

    def _run(self, program: str, *arguments: str | Path, errors: int = subprocess.STDOUT) -> str:
        done = subprocess.run(
            [self._programs / program, *arguments],
            cwd=self.directory,
            env=self._environment,
            stdout=subprocess.PIPE,
            stderr=errors,
            text=True,
            timeout=WAIT_SECONDS,
        )
        return done.stdout

    def _in_this_process(self, arguments: list[str]) -> str:
        return self._run("coord", *arguments)

    def _run_python(self, code: str) -> str:
        file = self.directory / "example.py"
        file.write_text(code, encoding="utf-8")
        return self._run("python", file, errors=sys.stderr.fileno())  # the log is not what a page shows

    def _run_tests(self, tests: Mapping[str, str]) -> None:
        files = [self.directory / f"{name}.py" for name in tests]
        for file, code in zip(files, tests.values(), strict=True):
            file.write_text(code, encoding="utf-8")
        printed = self._run("python", "-m", "pytest", "-q", *files)
        assert re.search(r"^\d+ passed", printed, re.MULTILINE), printed

    def _type(self, command: Command, name: str) -> None:
        time.sleep(PAUSE_SECONDS)  # the reader reads: what runs meanwhile must bear it
        super()._type(command, name)
