"""`owner_names` names real processes: stopped ones, forked ones, and those that resume a session."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import coord
from coord.client.compound_operations import owner_names
from tests.support.waiting import until

PRELUDE = """
import os, sys
from coord.blocking import connect

def hold(zk):
    zk.create("/lock", ephemeral=True)

def report():
    print(os.getpid(), flush=True)
    sys.stdin.read()
"""

HOLDS = """
with connect(sys.argv[1], timeout=60) as zk:
    hold(zk)
    report()
"""

FORKS = """
with connect(sys.argv[1], timeout=60) as zk:
    pass
if os.fork() == 0:
    with connect(sys.argv[1], timeout=60) as zk:
        hold(zk)
        report()
    os._exit(0)
os.wait()
"""

HANDS_OVER = """
with connect(sys.argv[1], timeout=60) as zk:
    hold(zk)
    handle = zk.detach()
if os.fork() == 0:
    with connect(sys.argv[1], timeout=60, session=handle):
        report()
    os._exit(0)
os.wait()
"""


@contextmanager
def running(program: str, hosts: str) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Run a program during the block. Yield it, and the pid of the process that owns /lock."""
    command = [sys.executable, "-c", PRELUDE + program, hosts]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process, int(process.stdout.readline())
        finally:
            process.send_signal(signal.SIGCONT)
            process.stdin.close()


@pytest.mark.slow
async def test_a_stopped_process_is_named(directory: Path) -> None:
    hosts = f"local:{directory}"
    async with coord.connect(hosts) as zk:
        with running(HOLDS, hosts) as (process, _):
            process.send_signal(signal.SIGSTOP)
            assert await owner_names(zk, ["/lock"]) == [f"{socket.gethostname()}:{process.pid}"]


@pytest.mark.slow
@pytest.mark.parametrize("program", [FORKS, HANDS_OVER], ids=["a new session", "a resumed session"])
async def test_a_forked_child_is_named_instead_of_its_parent(directory: Path, program: str) -> None:
    hosts = f"local:{directory}"
    async with coord.connect(hosts) as zk:
        with running(program, hosts) as (parent, child_pid):
            assert child_pid != parent.pid

            async def names_the_child() -> bool:
                return await owner_names(zk, ["/lock"]) == [f"{socket.gethostname()}:{child_pid}"]

            # A client announces its name with its first request or ping, which may follow `connect`.
            await until(names_the_child)
