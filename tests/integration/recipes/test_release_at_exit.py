"""A program that exits right after a release with `wait_for_release=False` leaves no lock behind."""

from __future__ import annotations

import subprocess
import sys

import pytest

from coord.blocking import Lock, connect
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS

BEGINNING = """
import asyncio, sys, trio, coord, recipes
from coord import aio, blocking

async def main(LazyClient, Lock):
    async with Lock(LazyClient(sys.argv[1]), "/order", wait_for_release=False):
        pass
"""
PROGRAMS = {
    "threads": "with blocking.Lock(blocking.LazyClient(sys.argv[1]), '/order', wait_for_release=False): pass",
    "asyncio": "asyncio.run(main(aio.LazyClient, aio.Lock))",
    "trio": "trio.run(main, coord.LazyClient, recipes.Lock)",
}


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS.values(), ids=PROGRAMS)
def test_the_lock_is_free_after_the_exit(program):
    with ThreadedServer() as server, connect(server.address) as zk:
        command = [sys.executable, "-c", BEGINNING + program, server.address]
        subprocess.run(command, check=True, timeout=WAIT_SECONDS)
        assert not Lock(zk, "/order").locked()
