"""The environment of a system's trial: three coord members, a directory, and managed child processes.

A system is a module of this package with a `TITLE` and ``async def run(trial)``. It raises `Missing` if the
system is unavailable on this machine, and `AssertionError` if a check fails.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from glob import glob
from pathlib import Path

import trio

from demos._support.maven import downloads
from tests.support import waiting
from tests.support.ensemble.processes import EnsembleProcesses

until = partial(waiting.until, interval=0.1)
"""A condition often asks another program, so it is checked less often than in other tests."""


class Missing(Exception):
    """The system is unavailable on this machine. The message gives the reason."""


@dataclass
class Program:
    """A running program; its output is in `log`."""

    process: trio.Process
    log: Path

    def text(self) -> str:
        return self.log.read_text(errors="replace")

    def check(self) -> None:
        """Raises `AssertionError` with the end of its output if the program has ended."""
        status = self.process.poll()
        assert status is None, f"{self.log.stem} has ended with status {status}:\n{self.text()[-3000:]}"

    def end(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Send the signal to the program and all that it has started."""
        try:
            os.killpg(self.process.pid, how)
        except ProcessLookupError:
            pass  # it has ended


@dataclass
class Trial:
    ensemble: EnsembleProcesses
    directory: Path
    programs: dict[str, Program] = field(default_factory=dict)

    def proven(self, text: str) -> None:
        """Print something that was shown to work."""
        print(f"  ✓ {text}", flush=True)

    async def kill_leader(self) -> str:
        """Kill the leader with SIGKILL, wait for a new one, and return a description for the report."""
        leader, began = await self.ensemble.leader(), trio.current_time()
        self.ensemble.kill(leader)
        successor = await self.ensemble.leader()
        seconds = trio.current_time() - began
        return f"member {leader} killed, member {successor} leads {seconds:.1f} s later"

    async def kill_leader_soon(self) -> None:
        """Let the system work for a second first."""
        await trio.sleep(1)
        self.proven(await self.kill_leader())

    async def start(
        self,
        name: str,
        command: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        user: str | None = None,
    ) -> Program:
        """Start a program in the trial's directory. It is killed at the end of the trial."""
        log = self.directory / f"{name}.log"
        with log.open("ab") as output:
            process = await trio.lowlevel.open_process(
                command,
                cwd=self.directory,
                env={**os.environ, **(env or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                process_group=0,
                user=user,
            )
        program = self.programs[name] = Program(process, log)
        return program

    async def end(self) -> None:
        """End all programs."""
        with trio.CancelScope(shield=True):
            for program in self.programs.values():
                program.end()
                await program.process.wait()


async def output_of(command: Sequence[str], *, directory: Path | None = None) -> str:
    """Run a program to its end; raises `AssertionError` if it fails."""
    done = await trio.run_process(
        command, cwd=directory, capture_stdout=True, stderr=subprocess.STDOUT, check=False
    )
    output = done.stdout.decode(errors="replace")
    assert done.returncode == 0, f"{' '.join(command)} failed:\n{output}"
    return output


async def coord_command(hosts: str, *arguments: str) -> str:
    """The output of `coord --server HOSTS ARGUMENTS`."""
    return await output_of([sys.executable, "-P", "-m", "coord", "--server", hosts, *arguments])


async def python_with(name: str, *packages: str) -> str:
    """A Python in an environment of its own with these packages from PyPI; returns its path."""
    directory = downloads() / name
    python = directory / "bin" / "python"
    if (directory / ".ready").exists():
        return str(python)
    shutil.rmtree(directory, ignore_errors=True)
    await output_of([sys.executable, "-m", "venv", str(directory)])
    done = await trio.run_process(
        [str(python), "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *packages],
        capture_stdout=True,
        stderr=subprocess.STDOUT,
        check=False,
    )
    if done.returncode:
        answer = done.stdout.decode(errors="replace").strip().splitlines()[-1]
        raise Missing(f"pip cannot install {' '.join(packages)}: {answer}")
    (directory / ".ready").touch()
    return str(python)


async def versions(python: str, *packages: str) -> str:
    """The versions of packages, such as ``celery 5.7.0, kombu 5.7.0``."""
    code = "import sys; from importlib.metadata import version; print(*map(version, sys.argv[1:]))"
    found = (await output_of([python, "-c", code, *packages])).split()
    return ", ".join(f"{package} {version}" for package, version in zip(packages, found, strict=True))


async def debian_packages(*packages: str) -> tuple[Path, dict[str, str]]:
    """Debian's packages with all that they need, unpacked and not installed; returns the directory, and the
    environment in which their programs find their libraries."""
    if shutil.which("apt-get") is None:
        raise Missing("apt-get is not there")
    directory = downloads() / packages[0]
    if not directory.exists():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as place:
            await _unpack(packages, Path(place))
            (Path(place) / "root").rename(directory)
    libraries = {str(file.parent) for file in directory.rglob("*.so*")}
    return directory, {"LD_LIBRARY_PATH": ":".join(sorted(libraries))}


async def _unpack(packages: Sequence[str], directory: Path) -> None:
    try:
        plan = await output_of(["apt-get", "install", "--simulate", "--no-install-recommends", *packages])
        needed = [line.split()[1] for line in plan.splitlines() if line.startswith("Inst ")]
        await output_of(["apt-get", "download", *(needed or packages)], directory=directory)
    except AssertionError as error:
        answer = str(error).strip().splitlines()[-1]
        raise Missing(f"apt-get cannot download {' '.join(packages)}: {answer}") from error
    for file in glob(f"{directory}/*.deb"):
        await output_of(["dpkg-deb", "--extract", file, str(directory / "root")])
