"""Runs gunicorn or uvicorn, and finds out from the journal and the log what its workers do."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.robustness.web_trial.programs import WORKERS, Application
from tests.support.waiting import wait_until
from tests.support.workers import run_workers


class WebServer:
    def __init__(self, process: subprocess.Popen[bytes], port: int, directory: Path) -> None:
        self.port = port
        self.killed: set[int] = set()
        """The workers that the trial has killed."""
        self._process = process
        self._directory = directory

    def log(self) -> str:
        return (self._directory / "log").read_text(errors="replace")

    def workers_that_recorded(self, event: str) -> list[int]:
        journal = (self._directory / "journal").read_text()
        return [int(pid) for pid in re.findall(rf"^{event} (\d+)\n", journal, re.MULTILINE)]

    def workers(self) -> set[int]:
        assert self._process.poll() is None, "the web server has exited"
        return {pid for pid in self.workers_that_recorded("started") if self._is_child(pid)}

    def _is_child(self, pid: int) -> bool:
        """The id of a worker that has exited may belong to another process or thread by now."""
        try:
            status = Path(f"/proc/{pid}/status").read_text()
        except OSError:
            return False
        return f"\nTgid:\t{pid}\n" in status and f"\nPPid:\t{self._process.pid}\n" in status

    def wait_for_workers(self, *, without: set[int]) -> None:
        def are_ready() -> bool:
            workers = self.workers()
            return len(workers) == WORKERS and not workers & without

        wait_until(are_ready, f"{WORKERS} workers, none of them in {without}", interval=0.05)

    def reload(self) -> None:
        """Send SIGHUP, and wait until all workers have been replaced."""
        old_workers = self.workers()
        self._process.send_signal(signal.SIGHUP)
        self.wait_for_workers(without=old_workers)

    def kill_worker(self, pid: int) -> None:
        self.killed.add(pid)
        os.kill(pid, signal.SIGKILL)

    def leaders(self, *, may_overlap: bool) -> set[int]:
        """The workers that have announced a term and not its end, except for the killed ones."""
        leaders: set[int] = set()
        for pid, event in re.findall(r"worker (\d+) (leads|steps down)", self.log()):
            if event == "leads":
                assert may_overlap or not leaders, f"worker {pid} began to lead before {leaders} stepped down"
                leaders.add(int(pid))
            else:
                leaders.remove(int(pid))
        return leaders - self.killed


@contextmanager
def serve(application: Application, directory: Path, environment: Mapping[str, str]) -> Iterator[WebServer]:
    """Serve the programs in `directory`. The trial owns the socket, so connections queue during a restart."""
    (directory / "journal").touch()
    with (
        socket.create_server(("127.0.0.1", 0), backlog=1000) as listener,
        open(directory / "log", "ab") as log,
    ):
        arguments = application.command.format(fd=listener.fileno()).split()
        descriptors = [listener.fileno()]
        with run_workers(arguments, directory, environment, pass_fds=descriptors, output=log) as process:
            server = WebServer(process, listener.getsockname()[1], directory)
            server.wait_for_workers(without=set())
            yield server
