"""A program that exits or computes right after a release with `wait_for_release=False` keeps no lock."""

from __future__ import annotations

import subprocess
import sys

import pytest
import trio

import coord
import recipes
from coord.blocking import Lock, connect
from tests.support.certificates import Authority
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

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


@pytest.mark.slow
@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize("backlog_bytes", [0, 500_000])
def test_a_busy_client_sends_the_release_before_the_block_ends(tmp_path, is_encrypted, backlog_bytes):
    authority = Authority(tmp_path)
    port = free_port()
    config = authority.secure_port_config(HOST, port)
    tls = coord.TlsSettings.from_files(ca=authority.file, cert=authority.issue()) if is_encrypted else None

    async def write(zk, task_status):
        task_status.started()
        await zk.set("/order", bytes(backlog_bytes))

    async def release_and_compute(hosts):
        async with coord.connect(hosts, tls=tls, timeout=30) as zk, trio.open_nursery() as nursery:
            async with recipes.Lock(zk, "/order", wait_for_release=False) as grant:
                for _ in range(3):
                    await nursery.start(write, zk)
                zk.janitor.send_delete("/missing")  # a request is certainly in flight
            wait_until(lambda: other.exists(grant.path) is None, timeout=5)  # blocks the event loop

    with (
        ServerProcess(tmp_path / "server", config, implementation=Implementation.COORD) as server,
        connect(server.hosts) as other,
    ):
        other.create("/order")
        trio.run(release_and_compute, f"{HOST}:{port}" if is_encrypted else server.hosts)
