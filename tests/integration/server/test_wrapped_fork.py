"""The child of a server's fork never continues as the server, whatever a wrapper of `os.fork` raises."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.waiting import WAIT_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.posix("forks the server, which Windows cannot do")]

PROGRAM = """
import os, trio
from coord.server.disk.background_process import ProcessFailed
from coord.server.disk.forked_process import ForkedStream

def fork(real=os.fork):
    reading, writing = os.pipe()
    pid = real()
    if pid:
        os.close(writing)
        os.read(reading, 1)  # The child goes first, because its parent would kill it.
    elif {error}:
        raise {error}
    return pid

async def main():
    try:
        os.write(1, await ForkedStream(lambda: [b"1 "]).receive())
    except ProcessFailed:
        os.write(1, b"failed ")
    finally:
        os.write(1, b"continued")

os.fork = fork
trio.run(main)
"""


@pytest.mark.parametrize(
    ("error", "result"),
    [("ConnectionRefusedError", "failed"), ("RuntimeError", "failed"), ("SystemExit", "failed"), (None, "1")],
)
def test_only_the_parent_continues(error, result):
    command = [sys.executable, "-c", PROGRAM.format(error=error)]
    output = subprocess.check_output(command, text=True, timeout=WAIT_SECONDS)
    assert output == f"{result} continued"
