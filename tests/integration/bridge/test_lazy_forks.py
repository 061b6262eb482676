"""A `LazyClient` and its recipes in a process that forks and exits."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

BEGIN = """
import asyncio, atexit, os, sys, threading, warnings
from coord import aio, blocking
warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

def join(child):
    assert os.waitpid(child, 0)[1] == 0
"""

THREADS = """
zk = blocking.LazyClient(sys.argv[1])
lock = blocking.Lock(zk, "/x", reentrant=True)
read = blocking.ReadWriteLock(zk, "/rw").read
both = blocking.MultiLock(blocking.Lock(zk, "/y"), read)
names = {lock: "x"}
timetable = blocking.Timetable(zk, "/jobs")

if not (child := os.fork()):  # before the first use
    with lock:
        sys.exit()
join(child)

with lock as grant, both:
    if child := os.fork():
        join(child)
        grant.verify()
        assert len(zk.ephemerals()) == 3
    else:
        assert names[lock] == "x"
        assert timetable.identifier.endswith(f":{os.getpid()}")
        assert not lock.acquire(wait=False), "the child has entered its parent's reentrant lock"
        assert not both.acquire(wait=False)
        with read as own:
            assert own.session_id == zk.session.id != grant.session_id
if not child:  # it has left the inherited blocks
    assert [holder.session_id for holder in lock.contenders()] == [grant.session_id]
    zk.close()
    sys.exit()

held = lock.acquire()
if not (child := os.fork()):
    held.release()
    assert not lock.acquire(wait=False)
    sys.exit()
join(child)
held.verify()
"""

SHARED_PERMITS = """
zk = blocking.LazyClient(sys.argv[1])
permits = blocking.Semaphore(zk, "/permits", 2)
entered = threading.Event()

def hold():
    with permits:
        entered.set()
        threading.Event().wait()

with permits:
    if child := os.fork():
        join(child)
        sys.exit()
    threading.Thread(target=hold, daemon=True).start()
    entered.wait()
assert len(zk.ephemerals()) == 1, "leaving the inherited block has released another thread's permit"
"""

ASYNCIO = """
zk = aio.LazyClient(sys.argv[1])
lock = aio.Lock(zk, "/x")

async def try_lock():
    try:
        async with lock.acquire(wait=False):
            return "granted"
    except aio.WouldBlock:
        return "busy"

def fork():
    if not (child := os.fork()):
        print(asyncio.run(try_lock()), flush=True)
        os._exit(asyncio.run(zk.aclose()) or 0)
    join(child)

async def main():
    async with lock as grant:
        await asyncio.to_thread(fork)
        await grant.verify()
    await asyncio.to_thread(fork)

asyncio.run(main())
"""

EXIT = """
atexit.register(lambda: print(grant.lost))  # it runs after coord's handler
lock = blocking.Lock(blocking.LazyClient(sys.argv[1]), "/x")
assert repr(lock) and threading.active_count() == 1
grant = lock.acquire()
"""


def run(program, server):
    """Return the program's output. All of its processes must close their sessions."""
    command = [sys.executable, "-c", BEGIN + program, server.connect_string]
    root = Path(__file__).parents[3]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=WAIT_SECONDS, cwd=root, check=False
    )
    assert (result.returncode, result.stderr, server.sessions()) == (0, "", ()), result.stderr
    return result.stdout.split()


@pytest.mark.slow
def test_a_child_has_its_own_session_and_none_of_its_parents_locks(coord_server):
    assert run(THREADS, coord_server) == []


@pytest.mark.nightly
def test_leaving_an_inherited_block_releases_nothing_of_the_child(coord_server):
    assert run(SHARED_PERMITS, coord_server) == []


@pytest.mark.nightly
def test_a_fork_in_an_asyncio_program(coord_server):
    assert run(ASYNCIO, coord_server) == ["busy", "granted"]


@pytest.mark.slow
def test_import_starts_no_thread_and_the_exit_marks_grants_as_lost(coord_server):
    assert run(EXIT, coord_server) == ["True"]
