"""Callers of a semaphore whose requests can be delayed, counted, held back and lost, in virtual time."""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial

import trio
from trio.testing import wait_all_tasks_blocked

import coord
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Semaphore
from tests.support.forwarding import HOST, listen
from tests.support.latency import forward_with_delay
from tests.support.proxy import open_proxy

PATH = "/sem"
COUNT = "/count"
QUEUE = {KAZOO: f"{PATH}-__lock__", CURATOR: f"{PATH}/locks"}
PERMITS = {KAZOO: PATH, CURATOR: f"{PATH}/leases"}
LIMIT = {KAZOO: PATH, CURATOR: COUNT}


def stored(zk, layout=KAZOO, **options):
    """Return a semaphore that uses the stored limit."""
    return Semaphore(zk, PATH, layout=layout, shared_count=None if layout is KAZOO else COUNT, **options)


class Call:
    """A task that acquires permits, and holds them until `release`."""

    def __init__(self):
        self.is_granted = False
        self._scope = trio.CancelScope()

    async def run(self, semaphore, permits, options):
        with self._scope:
            async with semaphore.acquire(permits, **options):
                self.is_granted = True
                await trio.sleep_forever()

    async def release(self):
        self._scope.cancel()
        await wait_all_tasks_blocked()


class Callers:
    """A server, and its clients. `zk` is the test's own client, which has no delay and no proxy."""

    def __init__(self, server, zk, nursery):
        self.zk = zk
        self.nursery = nursery
        self.proxies = {}
        self._server = server

    async def connect(self, delay=None):
        """Return a new client. Its messages take `delay()` seconds in each direction."""

        async def run(task_status):
            async with open_proxy(f"{HOST}:{port}") as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
                self.proxies[zk] = proxy
                task_status.started(zk)
                await trio.sleep_forever()

        port = self._server.port
        if delay is not None:
            open_far = partial(trio.open_tcp_stream, HOST, port)
            port = await listen(self.nursery, partial(forward_with_delay, open_far=open_far, delay=delay))
        return await self.nursery.start(run)

    async def call(self, semaphore, permits=1, **options):
        """Start a call, and return it once nothing more happens without the passage of time."""
        call = Call()
        self.nursery.start_soon(call.run, semaphore, permits, options)
        await wait_all_tasks_blocked()
        return call

    async def stalled_call(self, semaphore_of, permits=1):
        """Start a call that has decided to take permits, but whose transaction is held back. Return the call
        and its proxy."""
        zk = await self.connect()
        is_held = self.proxies[zk].hold(Op.MULTI)
        call = await self.call(semaphore_of(zk), permits)
        assert is_held.is_set()
        return call, self.proxies[zk]

    def requests(self):
        return [op for proxy in self.proxies.values() for op in proxy.requests]

    def reset_counts(self):
        for proxy in self.proxies.values():
            proxy.requests.clear()
            proxy.events = 0
            proxy.reply_bytes = 0


@asynccontextmanager
async def open_callers(limit, layout=KAZOO):
    """Start a server with a semaphore whose stored limit is `limit`."""
    async with (
        embedded_server(tick_time=5) as server,
        coord.connect(server.connect_string, timeout=30) as zk,
        trio.open_nursery() as nursery,
    ):
        await stored(zk, layout).set_limit(limit)
        yield Callers(server, zk, nursery)
        nursery.cancel_scope.cancel()
