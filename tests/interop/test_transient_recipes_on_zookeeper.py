"""Transient recipes work on Apache ZooKeeper, although their znodes may stay."""

from __future__ import annotations

import pytest
import trio

import coord
from recipes import RateLimited, RateLimiter, Semaphore
from tests.support.servers import Implementation, ServerProcess

pytestmark = pytest.mark.java

TOKENS = "/tenants/ann/tokens"
SLOTS = "/tenants/ann/slots"


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory):
    """This server accepts TTLs. It expires them by its wall clock, so a limiter must not use them."""
    directory = tmp_path_factory.mktemp("zookeeper")
    properties = {"zookeeper.extendedTypesEnabled": "true"}
    with ServerProcess(directory, implementation=Implementation.ZOOKEEPER, properties=properties) as server:
        yield server


async def test_the_callers_limit_applies_to_a_limiter_and_a_semaphore(zookeeper):
    async with coord.connect(zookeeper.hosts, timeout=30) as zk:
        await RateLimiter(zk, TOKENS, 2, 3600, transient=True).acquire(2)
        tokens = RateLimiter(zk, TOKENS, 3, 3600, transient=True)
        await tokens.acquire(wait=False)
        with pytest.raises(RateLimited, match="too few free permits"):
            await tokens.acquire(wait=False)
        await tokens.pause(7200)
        with pytest.raises(RateLimited, match="is paused"):
            await tokens.acquire(wait=False)
        assert await zk.children(f"{TOKENS}/state") == [], "a log with a TTL has a keeper"

        slots = Semaphore(zk, SLOTS, 2, transient=True)
        async with Semaphore(zk, SLOTS, 1, transient=True), slots.acquire(wait=False):
            with pytest.raises(trio.WouldBlock):
                async with slots.acquire(wait=False):
                    pass
        assert await slots.holders() == ()
