"""Two processes of one scheduler, or two machines with a crontab, and the coord server that they share."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import coord
from coord.tools.jobs import listing
from tests.robustness.scheduler_faults import job
from tests.robustness.scheduler_faults.comparison import Record
from tests.robustness.scheduler_soak import notes
from tests.robustness.scheduler_soak.processes import ROOT
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

TIMETABLE, ONCE, CELERY, APSCHEDULER = SCHEDULERS = ("Timetable", "coord-once", "Celery", "APScheduler")
PACKAGE = "tests.robustness.scheduler_faults"
COMMANDS = {
    TIMETABLE: [f"{PACKAGE}.timetable_worker"],
    CELERY: ["celery", "-A", f"{PACKAGE}.celery_beat", "beat", "--pidfile="],
    APSCHEDULER: [f"{PACKAGE}.apscheduler_worker"],
}
COPIES = 2
JOB = "/jobs/report"


class Deployment:
    """`period` and `time_limit` are in seconds. A time limit of 0 means none."""

    def __init__(
        self, scheduler: str, directory: Path, server: ThreadedServer, period: int, time_limit: int
    ) -> None:
        self.scheduler = scheduler
        self.directory = directory
        self.server = server
        self.period = period
        self.broker = directory / "broker"
        self._time_limit = time_limit
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        """The processes, by the name that each has in the notes and in the history."""
        self._crons: list[threading.Thread] = []
        self._crons_stopped = threading.Event()
        self.broker.mkdir()
        self.touch(job.NOTES)

    # -- processes ------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the processes with the current period, and wait until they schedule the job."""
        if self.scheduler == ONCE:
            self._crons_stopped = threading.Event()
            self._crons = [threading.Thread(target=self._cron, args=[n]) for n in range(COPIES)]
            for cron in self._crons:
                cron.start()
            return
        before = len(self.noted("ready"))
        started = [self._spawn(COMMANDS[self.scheduler]) for _ in range(COPIES)]
        self._processes |= {f"{os.uname().nodename}:{process.pid}": process for process in started}
        self.wait(lambda: len(self.noted("ready")) == before + COPIES, "the schedulers have started")

    def stop(self) -> None:
        """Shut down all processes gracefully. Cron only stops starting commands."""
        self._crons_stopped.set()
        if self.scheduler != ONCE:
            for process in self._processes.values():
                process.terminate()
        self._join()

    def kill_all(self) -> None:
        self._crons_stopped.set()
        self.touch(job.RELEASED)
        for process in list(self._processes.values()):
            process.kill()
        self._join()

    def process(self, worker: str) -> subprocess.Popen[bytes]:
        return self.wait(lambda: self._processes.get(worker), f"{worker} is known")

    def _join(self) -> None:
        for cron in self._crons:
            cron.join(WAIT_SECONDS)
        for process in self._processes.values():
            process.wait(WAIT_SECONDS)

    def _cron(self, machine: int) -> None:
        """Unlike cron, a machine starts no second command while one is running. That bounds the load."""
        while not self._crons_stopped.wait(self.period - time.time() % self.period):
            worker = f"machine-{machine}.{int(time.time())}"
            options = ["--every", f"{self.period}s", "--session-timeout", str(job.SESSION_SECONDS)]
            options += ["--time-limit", f"{self._time_limit}s"] if self._time_limit else []
            command = [
                "coord",
                "once",
                JOB,
                *options,
                "--data",
                worker,
                "--",
                sys.executable,
                "-m",
                job.__name__,
            ]
            process = self._processes[worker] = self._spawn(command, WORKER=worker)
            process.wait()

    def _spawn(self, command: list[str], **variables: str) -> subprocess.Popen[bytes]:
        variables |= {"PERIOD": str(self.period), "TIME_LIMIT": str(self._time_limit)}
        variables |= {
            "PYTHONPATH": str(ROOT),
            "COORD_SERVER": self.server.address,
            "BROKER": str(self.broker),
        }
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(
                [sys.executable, "-m", *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env={**os.environ, **variables},
            )

    # -- observing and controlling --------------------------------------------------------------------

    def touch(self, file: Path) -> None:
        (self.directory / file).touch()

    def noted(self, *kinds: str) -> list[notes.Note]:
        return [note for note in notes.read(self.directory / job.NOTES) if note.what in kinds]

    def history(self) -> list[Record]:
        """What ``coord jobs --json`` prints for the job."""
        lines: list[Any] = []
        with suppress(coord.NoNode):  # no scheduler has registered the job yet
            self.server.do(lambda zk: listing.jobs(zk, lines.append, JOB))
        return [line.json() for line in lines]

    def active_session(self) -> int:
        """The session that runs the job: its claim, lock or leadership is the oldest ephemeral znode."""

        async def find(zk: coord.Client) -> int:
            parents = {CELERY: "/jobs/leader", APSCHEDULER: f"{JOB}/lock"}
            if (parent := parents.get(self.scheduler)) is None:
                return (await zk.get(f"{JOB}/timetable/running"))[1].ephemeral_owner
            oldest = min(await zk.children(parent), key=lambda name: name[-10:])
            return (await zk.get(f"{parent}/{oldest}"))[1].ephemeral_owner

        return self.server.do(find)

    def wait(self, condition: Callable[[], Any], what: str) -> Any:
        return wait_until(condition, lambda: f"{what}\n{self.describe()}", interval=0.2)

    def describe(self) -> str:
        return "\n".join((self.directory / name).read_text()[-6000:] for name in (job.NOTES, "log"))


@contextmanager
def deployed(scheduler: str, directory: Path, period: int, time_limit: int = 0) -> Iterator[Deployment]:
    with ThreadedServer(directory / "server") as server:
        deployment = Deployment(scheduler, directory, server, period, time_limit)
        try:
            deployment.start()
            yield deployment
        finally:
            deployment.kill_all()
