"""`coord status` recognizes the znodes that Curator itself creates."""

from __future__ import annotations

import trio

from tests.integration.cli.status_lines import line_with
from tests.interop.curator.driver import needs_curator

pytestmark = needs_curator


async def test_a_mutex(zk, java):
    await (await java.mutex("/x")).acquire()
    assert (await line_with(zk, "held by .*")).kind == "lock"


async def test_a_semaphore(zk, java):
    await (await java.semaphore("/x", 2)).acquire()
    assert (await line_with(zk, "1 permit in use; held by .*")).kind == "semaphore"


async def test_a_leader_latch(zk, java):
    await (await java.latch("/x", "ann")).start()
    assert (await line_with(zk, "led by ann .*")).kind == "election"


async def test_a_queue(zk, java):
    queue = await java.queue("/x")
    await queue.start()
    await queue.put("item")
    assert (await line_with(zk, "1 waiting or held, 0 delayed; .*")).kind == "queue"


async def test_a_double_barrier(zk, java):
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon((await java.double_barrier("/x", 2)).enter)
    assert (await line_with(zk, "2 inside: .*")).kind == "double barrier"
