"""A `LazyClient` and its recipes in a process that forks and exits."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

BEGIN = """
import asyncio, atexit, ctypes, os, signal, sys, threading, time, warnings
after_coord = []  # these exit handlers are registered before coord's, and so run later
atexit.register(lambda: [handler() for handler in after_coord])
from coord import aio, blocking
warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

def join(child):
    assert os.waitpid(child, 0)[1] == 0

def fork_in_c():
    # Like uWSGI, this skips Python's fork handlers. The child hangs if another thread has asked for the GIL.
    sys.setswitchinterval(1000)
    time.sleep(0.05)
    return ctypes.PyDLL(None).fork()

def in_child(fork, function):
    if not (child := fork()):
        signal.alarm(60)  # a child that hangs must not outlive the test
        function()
        sys.exit()
    join(child)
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
after_coord.append(lambda: print(grant.lost))
lock = blocking.Lock(blocking.LazyClient(sys.argv[1]), "/x")
assert repr(lock) and threading.active_count() == 1
grant = lock.acquire()
"""

FORK_IN_C = """
import coord, trio
hosts = sys.argv[1].replace("127.0.0.1", "localhost")  # resolving it leaves an idle worker thread in trio
zk, aio_zk, trio_zk = blocking.LazyClient(hosts), aio.LazyClient(hosts), coord.LazyClient(hosts)
lock, aio_lock = blocking.Lock(zk, "/x"), aio.Lock(aio_zk, "/x")
timetable = blocking.Timetable(zk, "/jobs")

@blocking.with_lock(zk, "/orders/{order}")
def pay(order):
    assert zk.session.id != parent

def block():
    with lock as grant:
        assert grant.session_id != parent

async def async_block():
    async with aio_lock:
        pass

def attribute():
    assert timetable.identifier.endswith(f":{os.getpid()}")

def session():
    live = zk.session
    zk.exists("/")  # a process that exits during its handshake cannot close the session
    assert live.id != parent

def racing_threads():
    create = lambda: zk.create("/node", ephemeral=True, sequential=True)
    threads = [threading.Thread(target=create) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(zk.ephemerals()) == 4

def plain_client_first():
    with blocking.connect(hosts) as plain:
        pay(1)
        plain.exists("/")

block_in_asyncio = lambda: asyncio.run(async_block())
for first_use in (
    *(lambda: pay(13), block, block_in_asyncio, attribute, racing_threads, plain_client_first),
    *(session, lambda: lock.acquire().release(), lambda: trio.run(trio_zk.exists, "/")),
):
    with lock as grant:
        parent = grant.session_id
    block_in_asyncio()
    trio.run(trio_zk.exists, "/")
    in_child(fork_in_c, first_use)
"""

SETTINGS = """
zk = blocking.LazyClient("127.0.0.1:1")
zk.set_hosts(sys.argv[1])
zk.add_auth("digest", "me:secret")
for fork in (os.fork, fork_in_c):
    in_child(fork, lambda: print("digest" in [identity.scheme for identity in zk.who_am_i()]))
"""

RESERVATION = """
zk = blocking.LazyClient(sys.argv[1])
quota = blocking.MultiRateLimiter(*(blocking.RateLimiter(zk, path, 10, 3600) for path in ("/a", "/b")))
reservation = quota.acquire(5, 5)

def use_quota():
    try:
        reservation.settle(0, 0)
    except blocking.ForkedClient:
        print("refused")
    quota.acquire(2, 2).settle(1, 1)

for fork in (os.fork, fork_in_c):
    in_child(fork, use_quota)
reservation.settle(4, 4)
quota.acquire(4, 4, wait=False)
try:
    quota.acquire(wait=False)
except blocking.RateLimited:
    print("full")
"""

EXIT_HANDLERS = """
zk = blocking.LazyClient(sys.argv[1])

@blocking.with_lock(zk, "/x")
def report():
    zk.create("/report", ephemeral=True, sequential=True)
    print(len(zk.ephemerals()) - 1)
"""

DESTRUCTOR = """
class Resource:
    def __del__(self, zk=zk, error=blocking.ClientClosed):
        try:
            zk.exists("/")
        except error:
            print("closed")

resource = Resource()
"""

starts_threads_at_exit = pytest.mark.skipif(
    sys.version_info[:2] == (3, 12), reason="Python 3.12 starts no thread in an exit handler"
)


def run(program, server, open_sessions=0):
    """Return the program's output. Its processes must close all sessions but `open_sessions`."""
    command = [sys.executable, "-c", BEGIN + program, server.connect_string]
    root = Path(__file__).parents[3]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=WAIT_SECONDS, cwd=root, check=False
    )
    assert (result.returncode, result.stderr, len(server.sessions())) == (0, "", open_sessions), result.stderr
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


@pytest.mark.slow
def test_any_call_can_be_the_first_after_a_fork_without_handlers(coord_server):
    assert run(FORK_IN_C, coord_server) == []


@pytest.mark.slow
def test_a_child_inherits_the_hosts_and_credentials(coord_server):
    assert run(SETTINGS, coord_server) == ["True", "True"]


@pytest.mark.slow
def test_a_child_settles_its_own_reservations_but_not_those_of_its_parent(coord_server):
    assert run(RESERVATION, coord_server) == ["refused", "refused", "full"]


@pytest.mark.slow
def test_an_exit_handler_from_before_the_first_use_shares_the_session(coord_server):
    assert run(f"{EXIT_HANDLERS}atexit.register(report); report()", coord_server) == ["1", "2"]


@pytest.mark.slow
@starts_threads_at_exit
def test_a_session_that_an_exit_handler_opens_is_closed(coord_server):
    assert run(f"{EXIT_HANDLERS}atexit.register(report)", coord_server) == ["1"]


@pytest.mark.slow
@starts_threads_at_exit
def test_an_exit_handler_from_before_the_import_gets_a_new_session(coord_server):
    program = f"{EXIT_HANDLERS}{DESTRUCTOR}after_coord.append(report); report()"
    assert run(program, coord_server, open_sessions=1)[:2] == ["1", "1"]


@pytest.mark.slow
def test_a_destructor_after_the_last_exit_handler_does_not_hang(coord_server):
    assert run(EXIT_HANDLERS + DESTRUCTOR, coord_server) == ["closed"]
