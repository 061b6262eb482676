"""A rolling restart of three real servers, while clients of every kind write.

`tests/unit/testing/test_pauses.py` measures the pauses in virtual time.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Sized
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from kazoo.client import KazooState

import coord
from tests.support.ensemble.processes import longer, three_members
from tests.support.kazoo_client import kazoo_client


class Throttle:
    """Slows the writers down while a member starts. At full speed they would take most of the CPU time."""

    seconds = 0.0

    async def pause(self) -> None:
        if self.seconds:
            await trio.sleep(self.seconds)


@pytest.mark.slow
async def test_a_rolling_restart_fails_no_request(tmp_path: Path) -> None:
    async with three_members(tmp_path) as ensemble:
        hosts, throttle = ensemble.hosts(), Throttle()
        async with (
            one_write_at_a_time(hosts, throttle) as single,
            a_hundred_writes_at_a_time(hosts, throttle) as piped,
            writes_of_kazoo(hosts, throttle) as retried,
        ):
            for member_id in ensemble.ids:
                for done, more in ((single, 50), (piped, 300), (retried, 5)):
                    await ensemble.until(partial(longer, done, len(done) + more))
                assert await ensemble.stop(member_id) == 0
                throttle.seconds = 0.2
                ensemble.spawn(member_id)
                await ensemble.until_all_serve()
                throttle.seconds = 0.0


@asynccontextmanager
async def one_write_at_a_time(hosts: str, throttle: Throttle) -> AsyncIterator[Sized]:
    """From each of six clients. None fails."""
    done: list[int] = []

    async def write(zk: coord.Client, path: str) -> None:
        while True:
            done.append((await zk.set(path, b"x")).version)
            await throttle.pause()

    async def live(path: str) -> None:
        async with coord.connect(hosts) as zk:
            await zk.create(path)
            await write(zk, path)

    async with trio.open_nursery() as nursery:
        for number in range(6):
            nursery.start_soon(live, f"/single-{number}")
        yield done
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def a_hundred_writes_at_a_time(hosts: str, throttle: Throttle) -> AsyncIterator[Sized]:
    """From one session, whose member ends while it has many unread requests. All are done once, in the order
    in which they were sent."""
    written: list[int] = []
    versions: dict[int, int] = {}

    async def write(zk: coord.Client) -> None:
        while True:
            number = len(written)
            written.append(number)  # no checkpoint between here and the queue
            versions[number] = (await zk.set("/log", b"%d" % number)).version
            await throttle.pause()

    async with coord.connect(hosts) as zk:
        await zk.create("/log")
        async with trio.open_nursery() as nursery:
            for _ in range(100):
                nursery.start_soon(write, zk)
            yield versions
            nursery.cancel_scope.cancel()
        assert all(versions[number] == number + 1 for number in versions)
        assert zk.session.generation == 1


@asynccontextmanager
async def writes_of_kazoo(hosts: str, throttle: Throttle) -> AsyncIterator[Sized]:
    """kazoo mistakes the server's drain notice for a ping reply. It can retry every request that fails."""
    done: list[str] = []
    states: list[KazooState] = []
    over = False

    def write() -> None:
        with kazoo_client(hosts) as zk:
            session = zk.client_id
            zk.add_listener(states.append)
            while not over:
                path = f"/kazoo/{len(done)}"
                zk.retry(zk.ensure_path, path)
                done.append(path)
                time.sleep(throttle.seconds)
            assert zk.client_id == session
            assert KazooState.LOST not in states
            assert len(zk.retry(zk.get_children, "/kazoo")) == len(done)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, write)
        try:
            yield done
        finally:
            over = True
