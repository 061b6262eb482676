"""Threads, asyncio and the command line name the memory of a full server, and an operator can make room."""

import asyncio
import subprocess
import sys

import pytest

import coord.aio
import coord.blocking
from tests.support.servers import Implementation, ServerProcess

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the use of memory")

FULL = "the server's memory is (full|exhausted)"
DATA = bytes(100_000)


def fill(zk):
    for _ in range(5000):
        zk.create("/events/e-", DATA, sequential=True)


async def create_in_asyncio(hosts):
    async with coord.aio.connect(hosts) as zk:
        await zk.create("/new")


@pytest.mark.slow
def test_an_operator_makes_room_on_a_full_server(tmp_path):
    with ServerProcess(tmp_path, {"memoryLimitInMb": "128"}, implementation=Implementation.COORD) as server:

        def run(*arguments):
            command = [sys.executable, "-m", "coord", "--server", server.hosts, *arguments]
            return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

        with coord.blocking.connect(server.hosts) as zk:
            zk.create("/events")
            with pytest.raises(coord.QuotaExceeded, match=FULL):
                fill(zk)
            for _ in range(10):  # A thread reads some of its replies itself.
                with pytest.raises(coord.QuotaExceeded, match=FULL):
                    zk.create("/new")
        with pytest.raises(coord.QuotaExceeded, match=FULL):
            asyncio.run(create_in_asyncio(server.hosts))
        assert "the server's memory is" in run("create", "/new").stderr
        assert "its memory is" in run("members").stdout
        assert "events" in run("tree", "-L", "1", "/").stdout
        assert run("deleteall", "/events").returncode == 0
        assert "its memory is" not in run("members").stdout
        assert run("create", "/new").returncode == 0
