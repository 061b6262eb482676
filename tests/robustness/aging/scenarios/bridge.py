"""Scenarios for `coord.blocking` and `coord.aio`. The cycles run in real time, in the main thread."""

from __future__ import annotations

import asyncio
import gc
from contextlib import contextmanager

from coord import aio, blocking
from coord.testing import server_in_thread
from tests.robustness.aging.scenario import SERVER_SETTINGS, SETTLING_SECONDS, Scenario, take_census
from tests.support.waiting import WAIT_SECONDS

OPTIONS = {"timeout": 60}
"""With the longest session timeout, a busy machine does not expire a session."""


def thread_scenario(generator):
    """Turn a generator, which takes a connection string and yields a synchronous cycle, into a scenario."""

    def measure(census, phases):
        counts = []
        with (
            server_in_thread(**SERVER_SETTINGS) as server,
            contextmanager(generator)(server.connect_string) as cycle,
        ):
            for keys in phases:
                for key in keys:
                    cycle(key)
                gc.collect()  # the finalizers of proxies leave work for the trio thread
                server.advance(SETTLING_SECONDS)
                counts.append(server._await(take_census, census, server._inner))
        return counts

    return Scenario(measure)


def asyncio_scenario(use):
    """Turn ``await use(hosts, lazy_client, key)`` into a scenario. All cycles share a loop and the client."""

    def generator(hosts):
        zk = aio.LazyClient(hosts, **OPTIONS)
        with asyncio.Runner() as runner:
            yield lambda key: runner.run(asyncio.wait_for(use(hosts, zk, key), WAIT_SECONDS))
            runner.run(zk.aclose())

    return thread_scenario(generator)


# -- threads --------------------------------------------------------------------------------------------


@thread_scenario
def clients_in_threads(hosts):
    def cycle(key):
        with blocking.connect(hosts, **OPTIONS) as zk, blocking.Lock(zk, f"/locks/{key}"):
            pass

    yield cycle


@thread_scenario
def lazy_clients_in_threads(hosts):
    def cycle(key):
        zk = blocking.LazyClient(hosts, **OPTIONS)
        with blocking.Lock(zk, f"/locks/{key}"):
            pass
        zk.close()

    yield cycle


@thread_scenario
def recipes_in_threads(hosts):
    def cycle(key):
        with blocking.Lock(zk, f"/locks/{key}") as grant:
            grant.ensure()
        blocking.Election(zk, f"/elections/{key}").run(lambda term: term.ensure())
        with zk.watch_exists(f"/jobs/{key}") as states, blocking.Cache(zk, f"/jobs/{key}"):
            states.receive(timeout=WAIT_SECONDS)
        with zk.add_watch(f"/{key}") as events:
            zk.create(f"/{key}")
            events.receive(timeout=WAIT_SECONDS)
        zk.delete(f"/{key}")

    with blocking.LazyClient(hosts, **OPTIONS) as zk:
        yield cycle


# -- asyncio --------------------------------------------------------------------------------------------


@asyncio_scenario
async def clients_in_asyncio(hosts, _, key):
    async with aio.connect(hosts, **OPTIONS) as zk, aio.Lock(zk, f"/locks/{key}"):
        pass


@asyncio_scenario
async def lazy_clients_in_asyncio(hosts, _, key):
    zk = aio.LazyClient(hosts, **OPTIONS)
    async with aio.Lock(zk, f"/locks/{key}"):
        pass
    await zk.aclose()


@asyncio_scenario
async def recipes_in_asyncio(_, zk, key):
    async def lead(term):
        term.ensure()

    async with aio.Lock(zk, f"/locks/{key}") as grant:
        grant.ensure()
    await aio.Election(zk, f"/elections/{key}").run(lead)
    async with zk.watch_exists(f"/jobs/{key}") as states, aio.Cache(zk, f"/jobs/{key}"):
        await states.receive()
    async with zk.add_watch(f"/{key}") as events:
        await zk.create(f"/{key}")
        await events.receive()
    await zk.delete(f"/{key}")
