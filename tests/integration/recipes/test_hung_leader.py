"""In a process of each flavor, a leader keeps its term while it renews, and is replaced when it hangs."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

from coord.blocking import Election, connect
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS

LIMIT = 2
SESSION_TIMEOUT = 6

BEGINNING = f"""
import asyncio, sys, time, trio, coord, recipes
from coord import aio, blocking

def work(term):
    print("leading", flush=True)
    end = time.time() + {10 * LIMIT}
    while time.time() < end:
        time.sleep(0.1)
        term.renew()
    print(time.time(), flush=True)
    sys.stdin.read()

async def lead(connect, Election, serve):
    async with connect(sys.argv[1], timeout={SESSION_TIMEOUT}) as zk:
        await Election(zk, "/leader").run(serve, hold_at_most={LIMIT})
"""
PROGRAMS = {
    "threads": f"""
with blocking.connect(sys.argv[1], timeout={SESSION_TIMEOUT}) as zk:
    blocking.Election(zk, "/leader").run(work, hold_at_most={LIMIT})
""",
    "asyncio": """
async def block_the_loop(term):
    work(term)

asyncio.run(lead(aio.connect, aio.Election, block_the_loop))
""",
    "trio": """
trio.run(lead, coord.connect, recipes.Election, lambda term: trio.to_thread.run_sync(work, term))
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS.values(), ids=PROGRAMS)
def test_a_leader_is_replaced_only_once_it_hangs(program):
    with ThreadedServer() as server, connect(server.address) as zk:
        command = [sys.executable, "-c", BEGINNING + program, server.address]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as leader:
            try:
                assert leader.stdout.readline() == "leading\n"
                with Election(zk, "/leader").lead(timeout=WAIT_SECONDS):
                    replaced_at = time.time()
                assert leader.poll() is None
            finally:
                leader.kill()
            last_renewal = float(leader.stdout.read())
            assert LIMIT < replaced_at - last_renewal < LIMIT + SESSION_TIMEOUT / 6 + 1
            assert leader.stderr.read().count("leadership of /leader lost") == 1
