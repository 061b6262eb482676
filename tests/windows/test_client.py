"""The client and the recipes on Windows, with ``coord serve`` in another process."""

from __future__ import annotations

import asyncio
import sys
from datetime import timedelta

import pytest
import trio
from freezegun import freeze_time

import coord
import recipes
from coord import aio, blocking
from tests.support.certificates import Authority
from tests.support.waiting import wait_until
from tests.windows.programs import python, run
from tests.windows.servers import HOST, SESSION_SECONDS, Server, free_port

DATA = b"\r\n\x1a\n" * 225_000
"""Text mode would change these bytes, and they do not fit into a socket's buffer."""


async def test_trio_takes_a_lock_and_keeps_every_byte(shared_server):
    async with coord.connect(shared_server) as zk, recipes.Lock(zk, "/trio/lock"):
        await zk.create("/trio/data", DATA)
        assert (await zk.get("/trio/data"))[0] == DATA


def test_asyncio_takes_a_lock_and_keeps_every_byte(shared_server):
    async def write_and_read():
        async with aio.connect(shared_server) as zk, aio.Lock(zk, "/asyncio/lock"):
            await zk.create("/asyncio/data", DATA)
            return (await zk.get("/asyncio/data"))[0]

    assert asyncio.run(write_and_read()) == DATA


def test_a_thread_takes_a_lock_and_keeps_every_byte(shared_server):
    with blocking.connect(shared_server) as zk, blocking.Lock(zk, "/threads/lock"):
        zk.create("/threads/data", DATA)
        assert zk.get("/threads/data")[0] == DATA


POOL = """
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from coord.blocking import Counter, LazyClient, Lock

def increment(lock, counter, _item):
    with lock as grant:
        counter.set(counter.value() + 1)
        return grant.session_id

if __name__ == "__main__":
    zk = LazyClient(sys.argv[1])
    counter = Counter(zk, "/pool/counter")
    with ProcessPoolExecutor(2) as pool:
        sessions = set(pool.map(partial(increment, Lock(zk, "/pool/lock"), counter), range(30)))
    print(counter.value(), len(sessions) <= 2)
"""


def test_the_workers_of_a_pool_share_a_lock(shared_server, tmp_path):
    (tmp_path / "pool.py").write_text(POOL)
    assert run(sys.executable, tmp_path / "pool.py", shared_server).stdout.split() == ["30", "True"]


def test_tls_authenticates_both_sides(start, tmp_path):
    authority = Authority(tmp_path)
    port = free_port()
    Server(
        start,
        tmp_path,
        f"secureClientPort={port}",
        f"secureClientPortAddress={HOST}",
        f"ssl.keyStore.location={authority.issue(HOST).as_posix()}",
        f"ssl.trustStore.location={authority.file.as_posix()}",
        "ssl.clientAuth=need",
    ).start()
    with (
        blocking.connect(f"{HOST}:{port}", tls=authority.server_settings()) as zk,
        blocking.Lock(zk, "/lock"),
    ):
        zk.create("/data", DATA)
        assert zk.get("/data")[0] == DATA


@pytest.mark.parametrize("host", [HOST, "localhost"])
@pytest.mark.parametrize("options", [{}, {"timeout": 40}], ids=["default", "long"])
def test_a_missing_server_is_reported_as_refused(start, closed_port, host, options):
    """By default, an attempt is shorter than the two seconds that Windows needs for a refusal."""
    code = f"""
        from coord.blocking import connect
        with connect("{host}:{closed_port}", **{options}):
            pass
    """
    assert "refused" in start(*python(code)).expect("no connection").lower()


async def test_the_start_timeout_reports_a_missing_server_as_refused(closed_port):
    with pytest.raises(trio.TooSlowError, match=r"(?i)refused"):
        async with coord.connect(f"{HOST}:{closed_port}", start_timeout=5):
            pass


def test_a_missing_server_does_not_keep_the_client_from_the_next_one(shared_server, closed_port):
    missing = f"{HOST}:{closed_port}"
    with blocking.connect(f"{missing},{shared_server}", prefer=missing) as zk:
        assert zk.exists("/")


@pytest.mark.parametrize("date", ["2001-01-01", "2101-01-01"])
def test_freezegun_does_not_cost_a_thread_its_lock(shared_server, date):
    with blocking.connect(shared_server) as zk, blocking.Lock(zk, f"/frozen/threads-{date}") as grant:
        with freeze_time(date) as clock:
            for _ in range(2):
                assert zk.exists(grant.path)
                grant.ensure()
                clock.tick(timedelta(days=1))
        assert zk.exists(grant.path)
        grant.ensure()


@pytest.mark.parametrize("date", ["2001-01-01", "2101-01-01"])
def test_freezegun_does_not_cost_an_asyncio_task_its_lock(shared_server, date):
    async def hold():
        async with aio.connect(shared_server) as zk, aio.Lock(zk, f"/frozen/asyncio-{date}") as grant:
            with freeze_time(date, real_asyncio=True) as clock:
                for _ in range(2):
                    assert await zk.exists(grant.path)
                    grant.ensure()
                    clock.tick(timedelta(days=1))
            assert await zk.exists(grant.path)
            grant.ensure()

    asyncio.run(hold())


def test_ctrl_c_ends_the_wait_for_a_lock(shared_server, start):
    code = """
        import sys
        from coord.blocking import Lock, connect
        with connect(sys.argv[1], timeout=40) as zk, Lock(zk, "/interrupted"):
            pass
    """
    with blocking.connect(shared_server, timeout=SESSION_SECONDS) as zk, blocking.Lock(zk, "/interrupted"):
        waiter = start(*python(code, shared_server))
        wait_until(lambda: len(zk.children("/interrupted")) == 2, "the waiter's znode")
        waiter.press_ctrl_c()
        waiter.expect("KeyboardInterrupt")
        waiter.wait()
        assert len(zk.children("/interrupted")) == 1


def test_a_handler_for_ctrl_c_stops_a_leader(shared_server, start):
    code = """
        import signal, sys, time
        from coord.blocking import Election, connect

        def serve(term):
            print("leading")
            while not term.stopping:
                time.sleep(0.1)
            print("stepping down")

        with connect(sys.argv[1]) as zk:
            election = Election(zk, "/stopped")
            signal.signal(signal.SIGINT, lambda *_: election.stop())
            election.run(serve, again=True, grace=30)
    """
    leader = start(*python(code, shared_server))
    leader.expect("leading")
    leader.press_ctrl_c()
    assert leader.wait() == 0
    assert leader.stdout == ["leading\n", "stepping down\n"]


def test_end_with_process_always_warns_and_connects(shared_server):
    code = """
        import sys
        from coord.blocking import connect
        with connect(sys.argv[1], end_with_process="always") as zk:
            assert zk.exists("/")
    """
    warning = run(*python(code, shared_server)).stderr
    assert "locks may stay until the session timeout" in warning
    assert "Traceback" not in warning
