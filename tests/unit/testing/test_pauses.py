"""How long clients wait for a write while members of an ensemble fail or restart, in virtual time.

In virtual time, only timeouts and backoffs take time. On a real machine, the work itself adds to that.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.limits import TICK_TIME_MS
from coord.testing import EmbeddedEnsemble, EmbeddedMember, embedded_ensemble
from tests.support.waiting import until

TICK_SECONDS = TICK_TIME_MS / 1000
MOMENT_SECONDS = 0.15
"""The time allowed for an election, or for a client to find the next member."""
CLIENTS = 6
PACE_SECONDS = 0.01
"""The sleep between a client's writes. Without it, virtual time would never advance."""


class Writers:
    """Clients that write all the time. A failed write fails the test."""

    def __init__(self) -> None:
        self.longest = 0.0
        """The longest time that any client has waited for a reply."""
        self._done = [0] * CLIENTS

    async def run(self, hosts: str, number: int, task_status: trio.TaskStatus[None]) -> None:
        async with coord.connect(hosts) as zk:
            await zk.create(f"/{number}")
            task_status.started()
            while True:
                asked = trio.current_time()
                await zk.set(f"/{number}", b"x")
                self.longest = max(self.longest, trio.current_time() - asked)
                self._done[number] += 1
                await trio.sleep(PACE_SECONDS)

    async def progress(self) -> None:
        """Wait until each of them has written some more."""
        enough = [done + 10 for done in self._done]
        await until(
            lambda: all(done >= goal for done, goal in zip(self._done, enough, strict=True)),
            interval=PACE_SECONDS,
        )


@asynccontextmanager
async def writers(ensemble: EmbeddedEnsemble, members: Iterable[EmbeddedMember]) -> AsyncIterator[Writers]:
    """Clients that are connected to these members, and write."""
    hosts = ",".join(member.connect_string for member in members)
    writers = Writers()
    async with trio.open_nursery() as nursery:
        for number in range(CLIENTS):
            await nursery.start(writers.run, hosts, number)
        await writers.progress()
        yield writers
        await writers.progress()
        nursery.cancel_scope.cancel()


@pytest.fixture
async def ensemble() -> AsyncIterator[EmbeddedEnsemble]:
    """An ensemble with the tickTime of production, which decides when members are considered failed."""
    async with embedded_ensemble(tick_time=TICK_SECONDS) as ensemble:
        yield ensemble


@pytest.mark.slow
async def test_a_rolling_restart_delays_no_write_for_long(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    async with writers(ensemble, ensemble.members) as clients:
        for member in ensemble.members:
            await member.restart()
            await ensemble.wait_leader()
            await clients.progress()
    assert clients.longest < MOMENT_SECONDS


async def test_a_killed_leader_is_replaced_at_once(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    leader = await ensemble.wait_leader()
    async with writers(ensemble, others(ensemble, leader)) as clients:
        await leader.kill()
    assert clients.longest < MOMENT_SECONDS


@pytest.mark.slow
async def test_a_silent_leader_is_replaced_after_half_a_tick(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    leader = await ensemble.wait_leader()
    async with writers(ensemble, others(ensemble, leader)) as clients:
        ensemble.partition(leader)
    assert clients.longest < TICK_SECONDS / 2 + MOMENT_SECONDS


def others(ensemble: EmbeddedEnsemble, leader: EmbeddedMember) -> list[EmbeddedMember]:
    return [member for member in ensemble.members if member is not leader]
