"""A server process makes a consistent backup while clients write."""

from __future__ import annotations

import itertools
from pathlib import Path

import pytest
import trio
import trio.testing

import coord
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import time_limit, until
from tests.unit.operating.backups import pull, restored


@pytest.mark.slow
async def test_a_server_under_load(tmp_path: Path) -> None:
    """Every write up to the backup's zxid is in it, and none after."""
    written: dict[str, int] = {}

    async def write(zk: coord.Client, writer: int) -> None:
        for number in itertools.count():
            path, stat = await zk.create_with_stat(f"/{writer}-{number}", b"x" * 100)
            written[path] = stat.czxid

    async def until_written(count: int) -> None:
        await until(lambda: len(written) >= count, f"{count} writes")

    with (
        ServerProcess(tmp_path, implementation=Implementation.COORD) as server,
        time_limit("the backup is made while clients write"),
    ):
        async with coord.connect(server.hosts) as zk, trio.open_nursery() as nursery:
            for writer in range(20):
                nursery.start_soon(write, zk, writer)
            await until_written(1000)
            machine = restored(await pull(zk))
            await until_written(len(written) + 100)
            nursery.cancel_scope.cancel()
    assert {path for path, zxid in written.items() if zxid <= machine.zxid} == {
        path for path in machine.tree.nodes if "-" in path
    }
    assert len(machine.tree.nodes) > 1000
    assert max(written.values()) > machine.zxid
