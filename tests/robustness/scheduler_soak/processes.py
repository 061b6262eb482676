"""The processes of a run. Each start has a name, such as `beat-2.5`, and a log file of that name."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import trio

from tests.robustness.scheduler_soak import notes
from tests.support.waiting import time_limit

ROOT = Path(__file__).parents[3]


class Processes:
    def __init__(self, directory: Path, server: str) -> None:
        self.directory = directory
        self.notes = directory / "notes"
        self.notes.touch()
        self.names: dict[int, str] = {}
        """The names of all processes that were ever started, by process id."""
        self._running: dict[str, trio.Process] = {}
        self._terminated: set[str] = set()
        self._starts: Counter[str] = Counter()
        self._environment = {
            **os.environ,
            "PYTHONPATH": str(ROOT),
            "COORD_SERVER": server,
            "BROKER": str(directory / "messages"),
            "SOAK_NOTES": str(self.notes),
            "DJANGO_SETTINGS_MODULE": "tests.robustness.scheduler_soak.pods.settings",
        }

    async def run(self, name: str, command: Sequence[str]) -> int:
        """Run a Python module and return its exit status. WHO in the command is replaced by its name."""
        self._starts[name] += 1
        who = f"{name}.{self._starts[name]}"
        with self._log(who).open("wb") as log:
            process = await trio.lowlevel.open_process(
                [sys.executable, "-m", *(who if word == "WHO" else word for word in command)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env={**self._environment, "SOAK_WHO": who},
            )
        self._running[who] = process
        self.names[process.pid] = who
        try:
            return await process.wait()
        finally:
            del self._running[who]
            if process.returncode is None:
                process.kill()
                with trio.CancelScope(shield=True):
                    await process.wait()

    async def keep(self, name: str, command: Sequence[str]) -> None:
        """Restart the process whenever the test ends it. Raises RuntimeError if it exits by itself, or if its
        graceful shutdown fails."""
        while True:
            status = await self.run(name, command)
            who = f"{name}.{self._starts[name]}"
            # uvicorn raises the signal again after its shutdown.
            if status not in ((0, -signal.SIGTERM) if who in self._terminated else (-signal.SIGKILL,)):
                raise RuntimeError(f"{who} exited with status {status}:\n{self.log(who)[-3000:]}")

    def note(self, who: str, what: str) -> None:
        notes.write(self.notes, who, what)

    def running(self, kind: str) -> list[str]:
        return sorted(who for who in self._running if who.startswith(f"{kind}-"))

    def kill(self, who: str) -> None:
        self.note(who, "killed")
        self._running[who].kill()

    async def terminate(self, who: str) -> None:
        """Send SIGTERM, and wait until the process has exited."""
        process = self._running[who]
        self._terminated.add(who)
        self.note(who, "terminated")
        process.terminate()
        with time_limit(lambda: f"{who} exits after SIGTERM:\n{self.log(who)[-3000:]}"):
            await process.wait()

    @contextmanager
    def stopping(self, who: str) -> Iterator[None]:
        process = self._running[who]
        self.note(who, "stopped")
        process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.note(who, "continued")
            process.send_signal(signal.SIGCONT)

    def logs(self) -> dict[str, str]:
        return {who: self.log(who) for who in self.names.values()}

    def log(self, who: str) -> str:
        return self._log(who).read_text(errors="replace")

    def _log(self, who: str) -> Path:
        return self.directory / f"{who}.log"
