"""Real members in real cgroups survive clients that never stop writing, reading or watching."""

import itertools
import random
import sys
from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.internal.tasks import gather
from recipes import Lock
from tests.support.cgroups import memory_cgroups
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.ensemble.snapshot_history import snapshot_history
from tests.support.memory_limits import MIB
from tests.support.waiting import time_limit

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

LIMIT = 192 * MIB
TEST_SECONDS = 560
IN_FLIGHT = 100


@asynccontextmanager
async def limited_ensemble(directory):
    """Yield three members and a client. The kernel must kill none, and a lock must work afterwards."""
    with memory_cgroups(3, LIMIT) as groups, time_limit("the end of the test", TEST_SECONDS):
        launchers = {member: group.launcher for member, group in enumerate(groups, start=1)}
        ensemble = EnsembleProcesses(directory, launchers=launchers)
        async with ensemble, ensemble.connect(timeout=30) as zk:
            await zk.ensure_path("/data")
            await zk.ensure_path("/locks")
            try:
                yield ensemble, zk
            finally:
                assert [group.kills() for group in groups] == [0, 0, 0]
            for member in ensemble.ids:
                async with ensemble.connect(member) as other, Lock(other, "/locks/a"):
                    pass


async def until_refused(request):
    """Repeat the request in many tasks, until each gets `QuotaExceeded`."""

    async def repeat(_):
        with pytest.raises(coord.QuotaExceeded, match="memory"):
            await forever(request)

    await gather(repeat, range(IN_FLIGHT))


async def forever(request):
    while True:
        await request()


async def fill(zk, size):
    await until_refused(lambda: zk.create("/data/item-", bytes(size), sequential=True))


@pytest.mark.parametrize("size", [0, 10_000, 900_000])
async def test_a_producer_is_refused_and_an_operator_makes_room(tmp_path, size):
    async with limited_ensemble(tmp_path) as (ensemble, zk):
        await fill(zk, size)
        ensemble.kill(*ensemble.ids)
        ensemble.revive()
        await ensemble.until_all_serve()
        command = [sys.executable, "-m", "coord", "--server", ensemble.hosts(1)]
        await trio.run_process([*command, "deleteall", "/data"])
        await trio.run_process([*command, "create", "/after", "x" * 10_000])


async def test_saves_succeed_while_a_client_rewrites_a_full_ensemble(tmp_path):
    async with limited_ensemble(tmp_path) as (ensemble, zk):
        await fill(zk, 50_000)
        names = await zk.children("/data")

        def saves():
            return min(len(snapshot_history(ensemble, member).saves) for member in ensemble.ids)

        goal = saves() + 5
        async with trio.open_nursery() as nursery:
            for _ in range(IN_FLIGHT):
                nursery.start_soon(forever, lambda: zk.set(f"/data/{random.choice(names)}", bytes(50_000)))
            await ensemble.until(lambda: saves() >= goal, "further saves")
            nursery.cancel_scope.cancel()


async def test_many_clients_read_all_data_at_once(tmp_path):
    async with limited_ensemble(tmp_path) as (ensemble, zk):
        paths = [await zk.create(f"/data/{number}", bytes(50_000)) for number in range(800)]

        async def read_all(_):
            async with ensemble.connect(1, timeout=30) as reader, trio.open_nursery() as nursery:
                await reader.sync()
                for path in paths:
                    nursery.start_soon(reader.get, path)

        await gather(read_all, range(30))


async def test_a_leak_of_watches_is_refused(tmp_path):
    numbers = itertools.count()
    async with limited_ensemble(tmp_path) as (ensemble, _), ensemble.connect(1, timeout=30) as leak:
        with leak.watch() as watch:
            await until_refused(lambda: leak.exists(f"/{next(numbers):01000}", watch=watch))
            async with ensemble.connect(1) as other, Lock(other, "/locks/a"):
                await other.create("/data/item", bytes(10_000))
