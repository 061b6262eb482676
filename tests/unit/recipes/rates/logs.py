"""What the tests of rate limiters observe."""

from __future__ import annotations

import json

import pytest
import trio

PATH = "/rate"
PERIOD = 20.0


async def stored_log(zk, path=PATH):
    data, _ = await zk.get(f"{path}/state")
    return json.loads(data)["log"] if data else []


async def counted(zk, path=PATH):
    return sum(entry[1] for entry in await stored_log(zk, path))


async def waiters(zk, path=PATH):
    return len(await zk.children(f"{path}/waiters"))


async def seconds_of(function, *arguments):
    began = trio.current_time()
    await function(*arguments)
    return pytest.approx(trio.current_time() - began, abs=0.01)


async def is_granted(limiter, permits=1):
    try:
        await limiter.acquire(permits, wait=False)
    except trio.WouldBlock:
        return False
    return True
