"""A watch that the server refuses is never lost silently."""

from contextlib import suppress

import pytest
import trio

import coord
from coord.client.deletion_watch import POLL_SECONDS, DeletionWatch
from coord.recipes import Lock, LockLost
from coord.replica.clients.memory_guard import MemoryUse
from coord.testing import embedded_ensemble, embedded_server
from tests.support.full_servers import AVAILABLE, LIMIT, SHORT, fillable_server, leak_watches
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until


async def test_a_refused_watch_names_the_watches():
    async with fillable_server() as server, coord.connect(server.hosts) as zk:
        server.use(SHORT)
        with zk.watch() as watch:
            await leak_watches(zk, watch)
            with pytest.raises(coord.QuotaExceeded, match="too many watches"):
                await zk.get("/zookeeper", watch=watch)
            with pytest.raises(coord.QuotaExceeded, match="too many watches"):
                async with zk.add_watch("/zookeeper"):
                    pass


@pytest.mark.parametrize("gets_room", [False, True])
async def test_a_deletion_is_noticed_although_its_watch_was_refused(gets_room, caplog):
    async with fillable_server() as server, coord.connect(server.hosts, timeout=30) as zk:
        await zk.create("/held", ephemeral=True)
        server.use(SHORT)
        with zk.watch() as leak:
            await leak_watches(zk, leak)
            watch = DeletionWatch(zk, "/held")
            assert await watch.initial_stat() == await zk.exists("/held")
            await trio.sleep(3 * POLL_SECONDS)
            if gets_room:
                server.use(AVAILABLE)
                await until(lambda: "/held" in server.replica.watches.by_path())
            assert not watch.deleted
            await zk.delete("/held")
            await until(lambda: watch.deleted)
    assert caplog.text.count("cannot watch /held") == 1


async def test_a_client_whose_watches_do_not_fit_backs_off_and_misses_no_event():
    async with (
        fillable_server() as server,
        open_proxy(server.hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as zk,
        coord.connect(server.hosts, timeout=30) as writer,
    ):
        await writer.create("/watched")
        with zk.watch() as leak, zk.watch() as watch:
            for number in range(1000):
                await zk.exists(f"/{number:04000}", watch=leak)
            await zk.get("/watched", watch=watch)
            proxy.close()
            await until(lambda: len(server.replica.watches) == 0)
            server.use(SHORT)
            await writer.set("/watched", b"new")
            before = server.replica.stats.connection_request_count
            proxy.reopen()
            await trio.sleep(10)
            assert 2 < server.replica.stats.connection_request_count - before < 25
            server.use(AVAILABLE)
            with time_limit("the missed event arrives"):
                assert (await watch.wait()).path == "/watched"


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3, 5, 9])
async def test_a_holder_whose_watches_never_fit_stops_before_its_successor_starts(size):
    events = []

    async def hold(zk, task_status):
        with zk.watch() as leak, suppress(LockLost):
            async with Lock(zk, "/lock"):
                for number in range(600):
                    await zk.exists(f"/{number:08000}", watch=leak)
                task_status.started()
                try:
                    await trio.sleep_forever()
                finally:
                    events.append("the holder has stopped")

    async with (
        embedded_server(tick_time=1) if size == 1 else embedded_ensemble(size, tick_time=1) as servers,
        coord.connect(servers.connect_string, timeout=4) as holder,
        coord.connect(servers.connect_string, timeout=30) as successor,
        trio.open_nursery() as nursery,
    ):
        await nursery.start(hold, holder)
        for member in [servers] if size == 1 else servers.members:
            member.server.replica.clients.memory_measured(MemoryUse(LIMIT, int(0.91 * LIMIT)))
        with time_limit("the successor gets the lock"):
            async with Lock(successor, "/lock"):
                events.append("the successor has started")
    assert events == ["the holder has stopped", "the successor has started"]
