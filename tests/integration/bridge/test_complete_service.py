"""The complete service of the manual, run in real processes, once with threads and once with asyncio."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import Final

import pytest

from coord.blocking import Client, Queue, connect
from tests.repository.docs.documents import ROOT, blocks
from tests.support.servers import Implementation, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

STOPS: Final = 20
SEED: Final = 1
INTERVAL: Final = "/reports/interval"
LAST_JOB: Final = "/reports/last"

PROGRAMS: Final = {
    block.caption: block.text
    for block in blocks((ROOT / "docs" / "howto" / "shutdown.md").read_text(encoding="utf-8"))
    if block.caption.endswith(".py")
}
WORK_LINE: Final = re.compile(r"print\(.*# the work goes here")
SLEEP: Final = {"threads": "time.sleep(0.2)", "asyncio": "await asyncio.sleep(0.2)"}
RECORDER: Final = """
import time

def record(step, item):
    with open("effects", "a", encoding="utf-8") as effects:
        effects.write(f"{step} {int(item.data)}\\n")

"""


class Instance:
    """One process of the service."""

    def __init__(self, program: Path) -> None:
        self._port = free_port()
        self._log = program.with_name(f"{self._port}.log")
        with self._log.open("wb") as log:
            command = [sys.executable, program, str(self._port)]
            self.process = subprocess.Popen(command, cwd=program.parent, stderr=log)

    @property
    def errors(self) -> str:
        return self._log.read_text(encoding="utf-8")

    def wait_for_readiness(self, status: int) -> None:
        wait_until(lambda: self._probe() == status, lambda: f"the status {status}:\n{self.errors}")

    def stop(self) -> None:
        """Send SIGTERM, and require a successful exit."""
        self.process.terminate()
        assert self.process.wait(WAIT_SECONDS) == 0, self.errors

    def _probe(self) -> int | None:
        assert self.process.poll() is None, self.errors
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=WAIT_SECONDS)) as connection:
            try:
                connection.request("GET", "/")
            except ConnectionRefusedError:
                return None
            return connection.getresponse().status


class Service:
    """The manual's program for one flavor, with work that takes some time and records its steps."""

    def __init__(self, directory: Path, flavor: str, hosts: str) -> None:
        name = f"service_with_{flavor}.py"
        work = f"record('begin', item); {SLEEP[flavor]}; record('end', item)"
        text, count = WORK_LINE.subn(work, PROGRAMS[name])
        assert count == 1, f"expected one line for the work in {name}"
        # With a long session timeout, a busy machine causes no loss, which would repeat a job.
        text = text.replace('"127.0.0.1:2181"', f"{hosts!r}, timeout=40")
        self._program = directory / name
        self._program.write_text(RECORDER + text, encoding="utf-8")
        (directory / "readiness.py").write_text(PROGRAMS["readiness.py"], encoding="utf-8")
        self._effects = directory / "effects"
        self._effects.touch()
        self.instances: list[Instance] = []

    def start(self) -> Instance:
        """Start an instance, and wait until it is ready."""
        instance = Instance(self._program)
        self.instances.append(instance)
        instance.wait_for_readiness(200)
        return instance

    def jobs(self, step: str) -> Counter[int]:
        """Return how often each job has reached `step`."""
        lines = self._effects.read_text(encoding="utf-8")
        return Counter(map(int, re.findall(rf"{step} (\d+)\n", lines)))

    def wait_for_progress(self) -> None:
        done = self.jobs("end").total()
        wait_until(lambda: self.jobs("end").total() > done)

    def close(self) -> None:
        for instance in self.instances:
            instance.process.kill()
            instance.process.wait()


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    with ServerProcess(tmp_path / "server", implementation=Implementation.COORD) as server:
        yield server


@pytest.fixture
def zk(server: ServerProcess) -> Iterator[Client]:
    with connect(server.hosts, timeout=40) as zk:
        zk.create(INTERVAL, "0.02", make_parents=True)
        yield zk


@pytest.fixture(params=SLEEP)
def service(request: pytest.FixtureRequest, server: ServerProcess, tmp_path: Path) -> Iterator[Service]:
    with closing(Service(tmp_path, request.param, server.hosts)) as service:
        yield service


def last_job(zk: Client) -> int:
    return int(zk.get(LAST_JOB)[0] or b"0")


def test_sigterm_at_random_moments_repeats_and_loses_no_job(service: Service, zk: Client) -> None:
    """Two instances run at a time, so the signal reaches both leaders and waiting candidates."""
    chance = Random(SEED)
    running = [service.start()]
    service.wait_for_progress()
    for _ in range(STOPS):
        running.append(service.start())
        time.sleep(chance.uniform(0, 0.5))
        running.pop(chance.randrange(2)).stop()
        service.wait_for_progress()
    running.pop().stop()

    enqueued = last_job(zk)
    queue = Queue(zk, "/reports/jobs")
    pending = queue.pending(limit=2 * enqueued)
    assert service.jobs("begin") == service.jobs("end"), "a job was interrupted"
    waiting = Counter(int(item.data or b"") for item in pending)
    assert service.jobs("end") + waiting == Counter(range(1, enqueued + 1)), "a job was repeated or lost"
    assert [item for item in pending if item.tries] == []
    assert [instance.errors for instance in service.instances if instance.errors] == []


def test_the_leader_follows_a_change_of_the_configuration(service: Service, zk: Client) -> None:
    def has_paused() -> bool:
        before = last_job(zk)
        time.sleep(2)  # longer than both the previous interval and the default
        return last_job(zk) == before

    instance = service.start()
    service.wait_for_progress()
    zk.set(INTERVAL, "3600")
    wait_until(has_paused)
    instance.stop()
    assert instance.errors == ""  # the end of a grace period would be logged


@pytest.mark.usefixtures("zk")
def test_the_service_is_not_ready_during_an_outage(service: Service, server: ServerProcess) -> None:
    instance = service.start()
    service.wait_for_progress()
    server.stop()
    instance.wait_for_readiness(503)
    server.start()
    instance.wait_for_readiness(200)
    with connect(server.hosts, timeout=40) as zk:
        next_job = last_job(zk) + 1
    wait_until(lambda: next_job in service.jobs("end"))
    instance.stop()


def test_the_service_ends_if_its_leader_fails(service: Service, zk: Client) -> None:
    instance = service.start()
    service.wait_for_progress()

    def has_ended() -> bool:
        zk.set(LAST_JOB, "not a number")  # the leader's current transaction can overwrite this
        return instance.process.poll() is not None

    wait_until(has_ended)
    assert instance.process.returncode == 1
    assert "ValueError" in instance.errors
