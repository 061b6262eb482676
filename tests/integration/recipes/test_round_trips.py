"""A free lock takes one round trip and one fsync to acquire, and the same to release, in every API flavor."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from kazoo.client import KazooClient

import coord
import recipes
from coord import aio, blocking
from coord.testing import embedded_server
from coord.wire.records import ACK_PROBE_PATH
from tests.support.forwarding import HOST, Direction, forward, listen
from tests.support.local_in_process import local_config, running
from tests.support.waiting import until

pytestmark = pytest.mark.slow

SESSION_SECONDS = 600  # so that no ping is counted
PATHS = ("/locks/existing", "/locks/new", "/locks/new")
BLOCKS = {
    "Lock": lambda api, zk, path: api.Lock(zk, path),
    "Election": lambda api, zk, path: api.Election(zk, path).lead(),
    "read lock": lambda api, zk, path: api.ReadWriteLock(zk, path).read,
    "write lock": lambda api, zk, path: api.ReadWriteLock(zk, path).write,
}


class Meter(Direction):
    """Counts the server's fsyncs, and how often a client sends something. Each send needs a round trip."""

    def __init__(self, server):
        self.replica = server.server.replica
        self.hosts = ""
        self.sends = 0
        self.readings = []
        self._before = 0, 0

    async def receive(self):
        data = await self.source.receive_some()
        self.sends += 1
        return data

    def read(self):
        """Record the round trips and fsyncs since the last call."""
        now = self.sends, self.replica.context.totals.fsynctime.count
        self.readings.append((now[0] - self._before[0], now[1] - self._before[1]))
        self._before = now

    def reset(self):
        self.read()
        self.readings.clear()


@asynccontextmanager
async def metered_server(directory, **settings):
    settings |= {"tick_time": 30, "max_session_timeout": SESSION_SECONDS}
    async with embedded_server(data_dir=directory, **settings) as server, trio.open_nursery() as nursery:
        async with coord.connect(server.connect_string) as zk:
            await zk.ensure_path("/locks/existing")
        meter = Meter(server)

        async def serve(client):
            meter.source = client
            await forward(meter, Direction(await trio.open_tcp_stream(HOST, server.port)))

        meter.hosts = f"{HOST}:{await listen(nursery, serve)}"
        yield meter
        nursery.cancel_scope.cancel()


async def use_async(api, connect, meter, recipe):
    async def body(path):
        assert meter.replica.watches.watchers, "the holder's znode should be watched"
        meter.read()

    async with connect(meter.hosts, timeout=SESSION_SECONDS) as zk:
        async with api.Lock(zk, "/first"):
            await zk.sync()
            await zk.sync()  # the session's only probe of the server has been answered by now
        meter.reset()
        for path in PATHS:
            if recipe == "with_lock":
                await api.with_lock(zk, lambda path: path)(body)(path)
            else:
                async with BLOCKS[recipe](api, zk, path):
                    await body(path)
            meter.read()


def use_blocking(meter, recipe):
    def body(path):
        assert meter.replica.watches.watchers, "the holder's znode should be watched"
        meter.read()

    with blocking.connect(meter.hosts, timeout=SESSION_SECONDS) as zk:
        with blocking.Lock(zk, "/first"):
            zk.sync()
            zk.sync()
        meter.reset()
        for path in PATHS:
            if recipe == "with_lock":
                blocking.with_lock(zk, lambda path: path)(body)(path)
            else:
                with BLOCKS[recipe](blocking, zk, path):
                    body(path)
            meter.read()


FLAVORS = {
    "trio": partial(use_async, recipes, coord.connect),
    "asyncio": lambda *args: trio.to_thread.run_sync(asyncio.run, use_async(aio, aio.connect, *args)),
    "threads": partial(trio.to_thread.run_sync, use_blocking),
}


@pytest.mark.parametrize("recipe", [*BLOCKS, "with_lock"])
@pytest.mark.parametrize("flavor", FLAVORS)
async def test_acquiring_and_releasing_each_take_one_round_trip_and_one_fsync(flavor, recipe, tmp_path):
    async with metered_server(tmp_path) as meter:
        await FLAVORS[flavor](meter, recipe)
    assert meter.readings == [(1, 1), (1, 1)] * len(PATHS)


async def test_a_local_server_needs_no_fsync_for_an_existing_path(tmp_path):
    async with running(local_config(tmp_path)) as server, coord.connect(f"local:{tmp_path}") as zk:
        await zk.create("/existing")
        fsyncs = server.replica.context.totals.fsynctime
        before = fsyncs.count
        async with recipes.Lock(zk, "/existing"):
            pass
        assert fsyncs.count == before > 0


@pytest.mark.parametrize("depth", [1, 2, 4])
async def test_a_new_path_on_another_server_takes_no_more_round_trips_than_with_kazoo(
    depth, tmp_path, monkeypatch
):
    # Apache ZooKeeper answers the probe with its path.
    monkeypatch.setattr("coord.replica.clients.connection.ACK_PROBE_REPLY", ACK_PROBE_PATH)

    def use_kazoo():
        zk = KazooClient(meter.hosts, timeout=SESSION_SECONDS)
        zk.start()
        try:
            meter.reset()
            with zk.Lock("/kazoo" * depth):
                meter.read()
        finally:
            zk.stop()
            zk.close()

    async with metered_server(tmp_path, max_feature_level=8) as meter:  # It has no implicit parents either.
        await trio.to_thread.run_sync(use_kazoo)
        ((kazoo_trips, _),) = meter.readings
        async with coord.connect(meter.hosts, timeout=SESSION_SECONDS) as zk:
            async with recipes.Lock(zk, "/first"):
                await until(lambda: zk._connector.is_foreign_server)
                await zk.sync()  # the liveness check has finished by now
            meter.reset()
            async with recipes.Lock(zk, "/coord" * depth):
                meter.read()
    ((trips, _),) = meter.readings
    assert trips <= kazoo_trips
    assert depth > 1 or trips == 2
