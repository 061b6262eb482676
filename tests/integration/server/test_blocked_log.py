"""A server whose standard output and standard error lead to a pipe that nobody reads."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from benchmarks.harness.wire import serves
from coord.internal.child_python import child_environment
from coord.internal.log_output import BUFFER_BYTES
from tests.support.rawclient import RawClient, four_letters
from tests.support.servers import HOST, free_ports
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

SERVE = (sys.executable, "-m", "coord", "serve")


class FullPipe:
    """A pipe that is filled with empty lines, so that the next write blocks."""

    def __init__(self) -> None:
        self.reading, self.writing = os.pipe()
        os.set_blocking(self.writing, False)
        for size in (4096, 1):
            with suppress(BlockingIOError):
                while True:
                    os.write(self.writing, b"\n" * size)
        os.set_blocking(self.writing, True)

    def lines(self) -> Iterator[str]:
        """Yield the lines that are not empty, until all other processes have closed the pipe."""
        os.close(self.writing)
        self.writing = os.open(os.devnull, os.O_WRONLY)
        with open(self.reading, closefd=False) as stream:
            yield from filter(None, map(str.strip, stream))


@pytest.fixture
def pipe() -> Iterator[FullPipe]:
    pipe = FullPipe()
    yield pipe
    os.close(pipe.reading)
    os.close(pipe.writing)


@contextmanager
def running(pipe: FullPipe, *command: object) -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen(
        list(map(str, command)),
        env=child_environment(),
        stdin=subprocess.DEVNULL,
        stdout=pipe.writing,
        stderr=pipe.writing,
    )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def write_config(directory: Path, *lines: str) -> tuple[Path, int]:
    """Return the path of a new zoo.cfg, and its client port."""
    (port,) = free_ports(1)
    common = (f"dataDir={directory}/data", f"clientPort={port}", f"clientPortAddress={HOST}")
    quiet = ("admin.enableServer=false", "4lw.commands.whitelist=*")
    (directory / "zoo.cfg").write_text("\n".join((*common, *quiet, *lines)))
    return directory / "zoo.cfg", port


def assert_serves_and_stops(server: subprocess.Popen[bytes], port: int) -> None:
    wait_until(lambda: serves(port, 1))
    with RawClient.open(port) as zk:
        assert zk.create("/written").err == 0
    server.terminate()
    assert server.wait(WAIT_SECONDS) == 0


@pytest.mark.parametrize("setting", ["", "audit.file=/dev/stdout"])
def test_a_server_serves_and_stops(pipe: FullPipe, tmp_path: Path, setting: str) -> None:
    config, port = write_config(tmp_path, setting)
    with running(pipe, *SERVE, config) as server:
        assert_serves_and_stops(server, port)
    assert os.get_blocking(pipe.writing), "other processes share this flag"


def test_a_metric_counts_the_dropped_lines(pipe: FullPipe, tmp_path: Path) -> None:
    config, port = write_config(tmp_path)
    program = (
        "import sys; from coord.internal.logs import set_up; "
        "from coord.operating.commands.serve import main; "
        f"set_up(); print('x' * {BUFFER_BYTES}); sys.exit(main(sys.argv[1:]))"
    )
    with running(pipe, sys.executable, "-c", program, config) as server:
        wait_until(lambda: serves(port, 1))
        assert re.search(rb"zk_log_lines_dropped_count\t[1-9]", four_letters(port, b"mntr"))
        assert_serves_and_stops(server, port)


def member_line() -> str:
    quorum_port, election_port = free_ports(2)
    return f"{HOST}:{quorum_port}:{election_port}"


def test_a_joined_member_serves_and_stops(pipe: FullPipe, tmp_path: Path) -> None:
    config, port = write_config(tmp_path)
    secret = tmp_path / "secret"
    secret.touch(0o600)
    secret.write_text("0123456789abcdef" * 4)
    address = member_line()
    election_address = f"{HOST}:{address.rpartition(':')[2]}"
    joining = ("--join", election_address, "--advertise", f"{address};{port}", "--secret", secret)
    with running(pipe, *SERVE, config, *joining) as server:
        init = [sys.executable, "-m", "coord", "init", config]
        subprocess.run(init, env=child_environment(), check=True, timeout=WAIT_SECONDS)
        assert_serves_and_stops(server, port)


def test_a_read_replica_serves_and_stops(pipe: FullPipe, tmp_path: Path) -> None:
    config, port = write_config(tmp_path, f"server.1={member_line()}", "standaloneEnabled=false", "readers=1")
    (tmp_path / "data").mkdir()
    (tmp_path / "data/myid").write_text("1")

    def read_replica_answers() -> bool:
        with suppress(OSError):
            return b"Mode: observer" in four_letters(port, b"srvr")
        return False

    with running(pipe, *SERVE, config) as server:
        wait_until(lambda: serves(port, 1))
        wait_until(read_replica_answers)
        assert_serves_and_stops(server, port)


@pytest.mark.parametrize(("setting", "status"), [("tickTime=soon", 2), ("dataLogDir=/dev/null/log", 1)])
def test_the_final_error_does_not_prevent_the_exit(
    pipe: FullPipe, tmp_path: Path, setting: str, status: int
) -> None:
    config, _ = write_config(tmp_path, setting)
    with running(pipe, *SERVE, config) as server:
        assert server.wait(WAIT_SECONDS) == status


EVERY_KIND_OF_OUTPUT = """
import logging, sys, threading, warnings
from coord.internal.logs import set_up
set_up("json")
logging.info("log")
print("stdout")
warnings.warn("warning")
thread = threading.Thread(target=sys.exit, args=[0])
thread.run = lambda: 1 / 0
thread.start()
thread.join()
print("stderr", file=sys.stderr)
raise RuntimeError("bug")
"""


def test_no_kind_of_output_blocks(pipe: FullPipe) -> None:
    with running(pipe, sys.executable, "-c", EVERY_KIND_OF_OUTPUT) as process:
        assert process.wait(WAIT_SECONDS) == 1


def test_every_kind_of_output_arrives_in_order(pipe: FullPipe) -> None:
    with running(pipe, sys.executable, "-c", EVERY_KIND_OF_OUTPUT):
        output = "\n".join(pipe.lines())
    texts = ('"log"', "stdout", "UserWarning", "ZeroDivisionError", "\nstderr", "RuntimeError: bug")
    positions = [output.index(text) for text in texts]
    assert positions == sorted(positions)


BURST = """
import logging, sys
from coord.internal.log_output import dropped_line_count
from coord.internal.logs import set_up
set_up("json", "ERROR")
for number in range(3000):
    logging.error("%d %s", number, "x" * 5000)
with open(sys.argv[1], "w") as file:
    print(dropped_line_count(), file=file)
sys.stdin.read()
"""


def test_the_log_reports_the_dropped_lines_when_the_pipe_is_read_again(
    pipe: FullPipe, tmp_path: Path
) -> None:
    count = tmp_path / "count"
    count.touch()
    command = [sys.executable, "-c", BURST, count]
    with subprocess.Popen(
        command, env=child_environment(), stdin=subprocess.PIPE, stderr=pipe.writing
    ) as process:
        try:
            wait_until(lambda: count.read_text().endswith("\n"))
            events = []
            for event in map(json.loads, pipe.lines()):
                events.append(event)
                if "count" in event:
                    process.stdin.close()
        finally:
            process.kill()
    *kept, report = events
    assert [int(event["message"].split()[0]) for event in kept] == list(range(len(kept)))
    assert report["message"] == "log lines were dropped because their output was blocked"
    assert report["count"] == int(count.read_text()) == 3000 - len(kept)


def test_a_pipe_that_is_read_late_gets_the_whole_log(pipe: FullPipe, tmp_path: Path) -> None:
    config, port = write_config(tmp_path, "audit.file=/dev/stdout")
    with ThreadPoolExecutor() as pool, running(pipe, *SERVE, config) as server:
        wait_until(lambda: serves(port, 1))
        lines = pool.submit(list, pipe.lines())
        assert_serves_and_stops(server, port)
        log = "\n".join(lines.result(WAIT_SECONDS))
    for text in ("serving clients", "shutting down on SIGTERM", "serverStart", "/written", "serverStop"):
        assert text in log
    assert "dropped" not in log
