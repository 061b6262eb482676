"""Locks keep working if a release of trio renames one of the private names that coord uses.

trio needs these names itself, so each test runs a program with a copy of trio in which the name is replaced.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

NESTED_LOCKS = """
import asyncio, sys, trio
import coord, recipes
from coord import blocking

async def nest(lock):
    try:
        async with lock:
            print("granted")
    except RuntimeError as error:
        assert "already holds" in str(error)
        print("refused")

async def in_trio():
    assert not hasattr(trio.lowlevel.current_task(), "_cancel_status")
    async with coord.connect(sys.argv[1]) as zk:
        lock = recipes.Lock(zk, "/lock")
        async with lock:
            await nest(lock)
            with trio.move_on_after(0.05) as scope:
                await nest(lock)
            print("timed out" if scope.cancelled_caught else "did not wait")

async def in_notebook():
    with blocking.connect(sys.argv[1]) as zk, blocking.Lock(zk, "/lock"):
        print("granted")

trio.run(in_trio)
asyncio.run(in_notebook())
"""

FORK_WITHOUT_HANDLERS = """
import ctypes, os, signal, sys, trio
from coord import blocking

assert not hasattr(trio._core._thread_cache, "clear_worker_threads")
lock = blocking.Lock(blocking.LazyClient(sys.argv[1]), "/lock")
if child := ctypes.PyDLL(None).fork():  # like uWSGI, this skips Python's fork handlers
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
signal.alarm(60)  # a child that hangs must not outlive the test
for _ in range(2):
    with lock:
        print("granted")
"""


PLAIN_LOCK = """
import sys
from coord import blocking

with blocking.connect(sys.argv[1]) as zk, blocking.Lock(zk, "/lock"):
    print("granted")
"""


def run_without(name, program, server, directory):
    """Run `program` with a copy of trio that does not have `name`."""
    copy = shutil.copytree(Path(trio.__file__).parent, directory / "trio", ignore=lambda *_: ["_tests"])
    for module in copy.rglob("*.py"):
        source, count = re.subn(rf"\b{name}\b", f"{name}_renamed", module.read_text(encoding="utf-8"))
        if count:
            module.write_text(source, encoding="utf-8")
    result = subprocess.run(
        [sys.executable, "-c", program, server.connect_string],
        env=os.environ | {"PYTHONPATH": str(directory)},
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return result


def test_deadlocks_and_deadlines_are_detected_without_cancel_status(coord_server, tmp_path):
    result = run_without("_cancel_status", NESTED_LOCKS, coord_server, tmp_path)
    assert result.stdout.splitlines() == ["refused", "timed out", "granted"]


def test_a_forked_child_warns_once_and_locks_without_clear_worker_threads(coord_server, tmp_path):
    result = run_without("clear_worker_threads", FORK_WITHOUT_HANDLERS, coord_server, tmp_path)
    assert result.stdout.splitlines() == ["granted", "granted"]
    assert result.stderr.count("cannot discard the parent's worker threads") == 1


def test_a_lock_works_without_reentry_queue(coord_server, tmp_path):
    result = run_without("_reentry_queue", PLAIN_LOCK, coord_server, tmp_path)
    assert (result.stdout, result.stderr) == ("granted\n", "")
