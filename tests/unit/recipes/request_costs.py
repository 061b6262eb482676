"""Counts the requests that recipes send."""

from __future__ import annotations

from collections import Counter

import pytest
import trio

from recipes import CURATOR, KAZOO, Queue

PATH = "/line"
each_layout = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


def a_queue(zk, layout=KAZOO, path=PATH):
    return Queue(zk, path, layout=layout, lock_path=f"{path}-locks" if layout == CURATOR else None)


async def cost(members, *jobs):
    """Run the `jobs` concurrently. Return the members' requests by opcode, and the size of the replies."""
    for member in members:
        member.proxy.requests.clear()
        member.proxy.reply_bytes = 0
    async with trio.open_nursery() as nursery:
        for job in jobs:
            nursery.start_soon(job)
    requests = Counter(op for member in members for op in member.proxy.requests)
    return requests, sum(member.proxy.reply_bytes for member in members)


def repeat(enter, times):
    async def job():
        for _ in range(times):
            async with enter():
                await trio.sleep(0.001)

    return job


async def take_one(queue):
    async with queue.take(wait=False) as item:
        return item.data
