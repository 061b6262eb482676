"""A message that cannot be printed changes neither what a command records nor its exit status."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from coord import blocking
from tests.support.waiting import WAIT_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.posix("sends signals")]

ONCE = ["once", "/jobs/report", "--cron", "0 0 1 1 *", "--zone", "UTC", "--"]
SIGNALS_COORD = ["sh", "-c", "kill -TERM $PPID; exec sleep 100"]


def run(server, *arguments, can_print):
    """Return the exit status and the output. Unless `can_print`, nobody reads standard error."""
    reading, writing = os.pipe()
    os.close(reading)
    command = [sys.executable, "-m", "coord", "--server", server.connect_string, *arguments]
    errors = subprocess.DEVNULL if can_print else writing
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=errors, timeout=WAIT_SECONDS, text=True)
    finally:
        os.close(writing)
    return done.returncode, done.stdout


@pytest.mark.parametrize("can_print", [True, False])
def test_an_interrupted_run_is_repeated(coord_server, can_print):
    assert run(coord_server, *ONCE, *SIGNALS_COORD, can_print=can_print) == (143, "")
    assert run(coord_server, *ONCE, "echo", "repeated", can_print=can_print) == (0, "repeated\n")
    assert run(coord_server, *ONCE, "echo", "repeated", can_print=can_print) == (0, "")


@pytest.mark.parametrize("command", ["lock", "elect"])
@pytest.mark.parametrize("program", ["true", "/no/such/program"])
def test_the_status_is_the_same(coord_server, command, program):
    arguments = [command, "-w", "0", "/lock", "--", program]
    with blocking.connect(coord_server.connect_string) as zk, blocking.Lock(zk, "/lock"):
        expected = run(coord_server, *arguments, can_print=True)
        assert expected[0] in (124, 127)
        assert run(coord_server, *arguments, can_print=False) == expected
