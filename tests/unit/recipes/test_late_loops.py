"""A loop that starts after its block has ended first waits, so that ``while True`` cannot spin."""

import time

import pytest
import trio

from coord import blocking
from coord.testing import server_in_thread
from recipes import Cache, watch_config

LOOPS = {
    "eventual_values": (lambda zk: watch_config(zk, "/a", default=1), [1]),
    "transitions": (lambda zk: watch_config(zk, "/a", default=1), []),
    "events": (lambda zk: Cache(zk, "/a"), []),
}


async def run_loop(iterator):
    """Return the items of a loop, and its duration."""
    began = trio.current_time()
    items = [item async for item in iterator]
    return items, pytest.approx(trio.current_time() - began)


@pytest.mark.parametrize("method", LOOPS)
async def test_only_a_late_or_repeated_loop_waits(zk, autojump_clock, method):
    block, items = LOOPS[method]
    async with block(zk) as source:
        early = getattr(source, method)()
    assert await run_loop(early) == (items, 0)
    assert await run_loop(early) == ([], 1)
    assert await run_loop(getattr(source, method)()) == (items, 1)


@pytest.mark.slow
def test_a_late_loop_over_a_cache_waits_in_a_thread():
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk:
        with blocking.Cache(zk, "/a") as tree:
            pass
        began = time.monotonic()
        assert list(tree.events()) == []
        assert time.monotonic() - began >= 1
    with pytest.raises(blocking.ClientClosed):
        list(tree.events())
