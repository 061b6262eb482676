"""Programs that execute the code that a test sends them, and the cleanup processes that they start.

No session times out during a test, so only a cleanup process can end one. To show that a session survives a
crash, a test first waits until the cleanup process has exited.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from textwrap import dedent

from tests.support.waiting import wait_until
from tests.support.workers import ROOT

TIMEOUT = 3600
CONNECT_TIMEOUT = 5
"""By default, an unanswered connection attempt would last for a sixth of `TIMEOUT`, and outlast the test."""
LONG_SESSIONS = {"minSessionTimeout": "1000", "maxSessionTimeout": str(TIMEOUT * 1000)}

INTERPRETER = f"""
import json, logging, os, signal, sys, threading, time
import coord, trio
from coord import blocking

hosts = sys.argv[1]
OPTIONS = dict(timeout={TIMEOUT}, connect_timeout={CONNECT_TIMEOUT}, end_with_process="always")
logging.basicConfig(format="%(message)s")

def hold(path, hosts=hosts, **options):
    zk = blocking.connect(hosts, **OPTIONS | options).start()
    zk.create(path, ephemeral=True)
    return zk

def say(value=None):
    print(json.dumps(value), flush=True)

for line in sys.stdin:
    exec(json.loads(line))
"""


class Program:
    def __init__(self, hosts: str, directory: Path, log: Path) -> None:
        self._log = log
        with log.open("wb") as errors:
            self.process = subprocess.Popen(
                [sys.executable, "-c", INTERPRETER, hosts],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                cwd=directory,
                env=os.environ | {"TMPDIR": str(directory), "PYTHONPATH": str(ROOT)},
                process_group=0,
                text=True,
            )

    def send(self, code: str) -> None:
        print(json.dumps(dedent(code)), file=self.process.stdin, flush=True)

    def read(self):
        """Return the next value that the program passes to `say`."""
        line = self.process.stdout.readline()
        assert line, f"the program has ended:\n{self.log()}"
        return json.loads(line)

    def run(self, code: str) -> None:
        self.send(dedent(code) + "\nsay()")
        assert self.read() is None

    def evaluate(self, expression: str):
        self.send(f"say({expression})")
        return self.read()

    def log(self) -> str:
        return self._log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Programs:
    """Starts programs, and recognizes their descendants by the variable TMPDIR."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._started: list[Program] = []

    def start(self, hosts: str, code: str = "") -> Program:
        program = Program(hosts, self.directory, self.directory / f"{len(self._started)}.log")
        self._started.append(program)
        program.run(code)
        return program

    def processes(self, command: bytes = b"") -> list[int]:
        """Return the live processes whose command line contains `command`."""
        marker = f"TMPDIR={self.directory}".encode()
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                is_ours = marker in (process / "environ").read_bytes().split(b"\0")
                if is_ours and command in (process / "cmdline").read_bytes():
                    found.append(int(process.name))
        return found

    def cleanup_processes(self) -> list[int]:
        return self.processes(b"coord.client.cleanup.waiter")

    def cleanup_process(self) -> int:
        """Return the only cleanup process, once it has detached."""

        def find() -> int | None:
            pids = self.cleanup_processes()
            with suppress(ProcessLookupError):
                return pids[0] if len(pids) == 1 and os.getsid(pids[0]) == pids[0] else None

        return wait_until(find, "one cleanup process")

    def wait_for_cleanup(self) -> None:
        wait_until(lambda: not self.cleanup_processes(), "the cleanup process exits")

    def close(self) -> None:
        """Kill the programs, and fail if they leave a process behind."""
        for program in self._started:
            with suppress(ProcessLookupError), program.process:
                os.killpg(program.process.pid, signal.SIGKILL)
        try:
            wait_until(lambda: not self.processes(), "no process is left")
        finally:
            for pid in self.processes():
                os.kill(pid, signal.SIGKILL)


def status_of(pid: int) -> dict[str, str]:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}


def wait_until_asleep(pid: int) -> None:
    """Wait until all threads of the process sleep."""
    threads = Path(f"/proc/{pid}/task")
    wait_until(lambda: all(status_of(int(each.name))["State"].startswith("S") for each in threads.iterdir()))


def stop(pid: int) -> None:
    os.kill(pid, signal.SIGSTOP)
    wait_until(lambda: status_of(pid)["State"].startswith("T"))
