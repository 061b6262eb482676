"""A server that is replaced by an empty one while a client is connected."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

import coord
from coord.testing import embedded_server


@asynccontextmanager
async def client_of_server_that_loses_its_data(set_up=None, pause=0, **options):
    """Yield a client, and a function that replaces its server by an empty one.

    `set_up` is called with each server's first client and the server's number, counting from 1, so its writes
    get the same zxids on every server. The next server starts after `pause` seconds. `options` are passed to
    `connect`.
    """
    async with trio.open_nursery() as nursery:

        async def serve(port, number, task_status):
            async with embedded_server(port=port, tick_time=1) as server:
                if set_up is not None:
                    async with coord.connect(server.connect_string) as job:
                        await set_up(job, number)
                task_status.started(server)
                await must_stop.wait()
            has_stopped.set()

        async def lose_data():
            nonlocal must_stop, has_stopped, servers
            must_stop.set()
            await has_stopped.wait()
            await trio.sleep(pause)
            must_stop = trio.Event()
            has_stopped = trio.Event()
            servers += 1
            return await nursery.start(serve, first.port, servers)

        must_stop = trio.Event()
        has_stopped = trio.Event()
        servers = 1
        first = await nursery.start(serve, 0, servers)
        async with coord.connect(first.connect_string, timeout=6, **options) as zk:
            if set_up is not None:
                for _ in range(20):  # the next server then refuses this client until `set_up` has finished
                    await zk.create("/other-work-", sequential=True)
            yield zk, lose_data
        nursery.cancel_scope.cancel()
