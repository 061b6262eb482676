"""Fixtures for the command-line tests: a server in a thread, and functions that run commands on it."""

from __future__ import annotations

import re
import shlex
import socket
import sys
from collections.abc import Callable, Iterator
from functools import partial

import pytest
import trio
from trio.testing import MockClock

from coord.__main__ import main
from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.ensemble.fixtures import ensemble, shared_processes  # noqa: F401 (pytest finds them here)
from tests.support.servers import HOST
from tests.support.threaded_server import ThreadedServer


@pytest.fixture
def lasting() -> Iterator[ThreadedServer]:
    """A new server that runs until the test ends."""
    with ThreadedServer() as running:
        yield running


@pytest.fixture
def server(lasting: ThreadedServer) -> str:
    """The server's address."""
    return lasting.address


@pytest.fixture(scope="session")
def closed_address() -> Iterator[str]:
    """An address that refuses connections, because the port is bound but nothing listens on it."""
    with socket.socket() as sock:
        sock.bind((HOST, 0))
        yield f"{HOST}:{sock.getsockname()[1]}"


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """The clock of the commands that run in this process. It runs in real time until the test jumps ahead."""
    clock = MockClock(rate=1)
    monkeypatch.setattr(trio, "run", partial(trio.run, clock=clock))
    return clock


@pytest.fixture
def jumping_clock(clock: MockClock) -> None:
    """For commands without a server: all timeouts pass immediately."""
    clock.autojump_threshold = 0


@pytest.fixture
def run(server: str, capsys: pytest.CaptureFixture[str]) -> Callable[[str], Ran]:
    def run(line: str) -> Ran:
        code = main(["--server", server, *shlex.split(line)])
        return Ran(code, *capsys.readouterr())

    return run


@pytest.fixture
def ok(run: Callable[[str], Ran]) -> Coord:
    """Runs a command that must succeed, and returns its output."""

    def run_successfully(line: str) -> str:
        ran = run(line)
        assert (ran.code, ran.err) == (0, "")
        return ran.out

    return run_successfully


@pytest.fixture
def refused(run: Callable[[str], Ran]) -> Refused:
    """Runs a command that must fail, and returns the exit code and the error message."""

    def run_failing(line: str) -> tuple[int, str]:
        ran = run(line)
        assert ran.out == ""
        assert re.fullmatch(r"coord: [^\n]+\n", ran.err)
        return ran.code, ran.err.removeprefix("coord: ").rstrip()

    return run_failing


@pytest.fixture
def command(server: str) -> list[str]:
    """The start of a command line for a separate process: ``[*command, "get", "/a"]``."""
    return [sys.executable, "-m", "coord", "--server", server]
