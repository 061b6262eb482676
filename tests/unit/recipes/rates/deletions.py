"""Helpers for the tests in which logs expire and tickets are deleted."""

from __future__ import annotations

import dataclasses
from contextlib import asynccontextmanager, suppress
from unittest.mock import patch

import trio

from coord import NoNode
from tests.unit.recipes.wall_clocks import virtual_wall_clocks

SHORT_IDLE_SECONDS = 2
EXPIRY_SECONDS = SHORT_IDLE_SECONDS + 4
"""With `early_expiry`, an idle log and its parents are gone this long after its period or its pause."""


async def restart_with(server, **settings):
    server.config = dataclasses.replace(server.config, **settings)
    await server.restart()
    await trio.sleep(5)  # The clients reconnect.


@asynccontextmanager
async def early_expiry(world):
    """Let idle logs expire within seconds, so that expiries coincide with calls and faults. The wall clocks
    follow virtual time."""
    await restart_with(world.server, container_check_interval_ms=500)
    with virtual_wall_clocks(), patch("coord.recipes.rates.znodes.IDLE_SECONDS", SHORT_IDLE_SECONDS):
        yield


async def ticket_paths(zk, path):
    """Return the paths of a limiter's tickets, whether or not its znodes exist."""
    with suppress(NoNode):
        return [f"{path}/waiters/{name}" for name in sorted(await zk.children(f"{path}/waiters"))]
    return []


async def delete_ticket(zk, path, number):
    """Delete one ticket, as a client does that takes its owner for dead."""
    if tickets := await ticket_paths(zk, path):
        with suppress(NoNode):
            await zk.delete(tickets[number % len(tickets)])
