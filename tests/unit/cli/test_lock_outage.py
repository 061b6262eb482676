"""`coord lock` and `coord elect` tell an outage from a busy lock when their wait ends."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

import coord
from coord.cli.job import ExitWith
from coord.cli.locks.run_locked import FAILED, LockOptions, elect, lock
from coord.testing import EmbeddedServer, embedded_server
from tests.integration.cli.recorder import Recorder

Command = Callable[..., Awaitable[int]]

WAIT = 20
CONFLICT = 0

pytestmark = pytest.mark.parametrize(
    "command", [lock, partial(lock, shared=True), elect], ids=["lock", "shared", "elect"]
)


@asynccontextmanager
async def busy_lock() -> AsyncIterator[tuple[EmbeddedServer, coord.Client]]:
    """Yield a server on which a client holds /job, and another client."""
    async with (
        embedded_server() as server,
        coord.connect(server.connect_string) as holder,
        coord.connect(server.connect_string) as zk,
    ):
        # Unlike a `Lock`, a plain znode does not cancel the test when the server fails.
        await holder.create(f"/job/{'0' * 32}__lock__", ephemeral=True, sequential=True, make_parents=True)
        yield server, zk


async def end_of_wait(command: Command, zk: coord.Client, wait: float = WAIT) -> tuple[int, str]:
    options = LockOptions(b"host", wait=wait, conflict_code=CONFLICT)
    with pytest.raises(ExitWith) as end:
        await command(zk, Recorder(), "/job", [sys.executable], options)
    return end.value.code, str(end.value)


@pytest.mark.parametrize("wait", [0, WAIT])
async def test_a_stopped_server_is_an_error(command: Command, wait: float) -> None:
    async with busy_lock() as (server, zk):
        await server.kill()
        code, message = await end_of_wait(command, zk, wait)
        assert code == FAILED
        assert f"no connection to {server.connect_string}: " in message


@pytest.mark.sampled
@pytest.mark.parametrize("seconds_left", [0.1, 2, 4, 15])
async def test_a_frozen_server_is_an_error(command: Command, seconds_left: float) -> None:
    """Depending on the time, the client is still connected, makes its first attempt, or has failed."""

    async def freeze() -> None:
        await trio.sleep(WAIT - seconds_left)
        server.partition(zk)

    async with busy_lock() as (server, zk), trio.open_nursery() as nursery:
        nursery.start_soon(freeze)
        code, message = await end_of_wait(command, zk)
        assert code == FAILED
        assert server.connect_string in message


@pytest.mark.parametrize("wait", [0, 0.001, WAIT])
async def test_a_busy_lock_keeps_its_status(command: Command, wait: float) -> None:
    async with busy_lock() as (_, zk):
        code, message = await end_of_wait(command, zk, wait)
        assert code == CONFLICT
        assert "held by" in message


async def test_an_outage_that_is_over_does_not_count(command: Command) -> None:
    async def restart() -> None:
        await trio.sleep(WAIT - 5)
        await server.kill()
        await trio.sleep(1)
        await server.start()

    async with busy_lock() as (server, zk), trio.open_nursery() as nursery:
        nursery.start_soon(restart)
        code, message = await end_of_wait(command, zk)
        assert code == CONFLICT
        assert "held by" in message
