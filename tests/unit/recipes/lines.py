"""Wait for changes in a line of contenders, with watches of the test's own; and for other conditions."""

from __future__ import annotations

from collections.abc import Callable

import trio

import coord
from coord import Client


async def until_true(condition: Callable[[], object]) -> None:
    """Wait until the condition is true. (Polling without a pause would stop virtual time.)"""
    while not condition():
        await trio.sleep(0.01)


async def until_waiting(zk: Client, path: str, count: int) -> None:
    """Wait until `path` has `count` children."""
    async with zk.watch_children(path) as states:
        async for names in states:
            if len(names or ()) == count:
                return


async def until_empty(zk: Client, path: str) -> None:
    await until_waiting(zk, path, 0)


async def end_session(hosts: str, zk: Client) -> None:
    """Expire the client's session like the server does: resume it from another connection, and close it
    there."""
    async with coord.connect(hosts, session=zk.session.handle):
        pass
