"""Five real members: two may fail, and a member that is cut off from the other three never serves stale data.

Clients read and write all the time (`workload`), and what they saw is checked at the end.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio

import coord
from tests.robustness.nemesis.workload import Journal, Worker
from tests.support.ensemble.processes import (
    FAST_FAILURE_DETECTION,
    POLL_SECONDS,
    TEST_SECONDS,
    EnsembleProcesses,
)
from tests.support.extent import nightly_only
from tests.support.waiting import time_limit, until

SESSION_SECONDS = 40.0
"""longer than any member is cut off"""
ALL = 5


class Five:
    """The ensemble, one client for each member, and workers on each of those clients."""

    def __init__(self, ensemble: EnsembleProcesses, clients: dict[int, coord.Client]) -> None:
        self.ensemble = ensemble
        self.clients = clients
        self.journal = Journal()
        self.workers: dict[int, Worker] = {}

    async def progress(self, *ids: int) -> None:
        """Wait until the client of each of these members has completed something."""
        now = trio.current_time()
        await self.ensemble.until(
            lambda: all(self.workers[member_id].last_success > now for member_id in ids), f"progress of {ids}"
        )

    async def reunite(self) -> None:
        self.ensemble.revive()
        await self.ensemble.until_all_serve()
        await self.progress(*self.ensemble.ids)

    def separate(self, group: Sequence[int]) -> list[int]:
        """Cut these members off, and return the others."""
        others = [member_id for member_id in self.ensemble.ids if member_id not in group]
        self.ensemble.proxy.separate(group, others)
        return others

    async def are_unanswered(self, *ids: int) -> bool:
        """Whether no write is acknowledged, and no linearizable read answered, until all of these members
        have given up their leader."""
        answered: list[int] = []

        async def ask(one: int, write: bool) -> None:
            zk = self.clients[one]
            try:
                await (zk.set("/ephemeral", b"") if write else zk.get("/numbered", linearizable=True))
                answered.append(one)
            except coord.ConnectionLost:
                pass

        async def all_wait() -> bool:
            return set((await self.ensemble.modes(ids)).values()) == {"waiting"}

        async with trio.open_nursery() as nursery:
            for member_id in ids:
                nursery.start_soon(ask, member_id, True)
                nursery.start_soon(ask, member_id, False)
            await until(all_wait, f"members {ids} have no leader", interval=POLL_SECONDS)
            nursery.cancel_scope.cancel()
        return not answered


@asynccontextmanager
async def five(directory: Path, seed: int) -> AsyncIterator[Five]:
    """At the end everything is healed, all members must have the same state, and the clients' history is
    checked."""
    print(f"seed {seed}")
    with time_limit("the end of the test", TEST_SECONDS):
        async with (
            EnsembleProcesses(directory, ALL, FAST_FAILURE_DETECTION, proxied=True) as ensemble,
            AsyncExitStack() as stack,
        ):
            clients = {}
            for member_id in ensemble.ids:
                zk = coord.connect(ensemble.hosts(member_id), timeout=SESSION_SECONDS)
                clients[member_id] = await stack.enter_async_context(zk)
            members = Five(ensemble, clients)
            for path in ("/numbered", "/ephemeral"):
                await clients[1].create(path)
            await members.journal.renew_registers(clients[1])
            async with trio.open_nursery() as nursery:
                for one, zk in clients.items():
                    members.workers[one] = Worker(one, seed, members.journal)
                    nursery.start_soon(members.workers[one].run, zk)
                await members.progress(*ensemble.ids)
                yield members
                await members.reunite()
                await ensemble.until(lambda: members.journal.done["writes"] > 100, "a hundred writes")
                nursery.cancel_scope.cancel()
            await ensemble.until_equal()
            await members.journal.conclude(clients.values())
            print(members.journal.summary())


@pytest.mark.nightly
async def test_three_of_five_continue_when_the_leader_and_another_are_killed(tmp_path: Path) -> None:
    async with five(tmp_path, seed=1) as members:
        ensemble = members.ensemble
        for _ in range(2):
            leader = await ensemble.leader()
            ensemble.kill(leader)
            await members.progress(*ensemble.running)
        first, second, third = ensemble.running
        ensemble.kill(third)
        assert await members.are_unanswered(first, second), "two of five are no quorum"
        ensemble.spawn(third)
        await members.progress(first, second, third)


@pytest.mark.nightly
@pytest.mark.parametrize("leader_is", ["with the two", nightly_only("with the three")])
async def test_pitfall_24_two_of_five_that_are_cut_off_serve_nothing_stale(
    tmp_path: Path, leader_is: str
) -> None:
    async with five(tmp_path, seed=2) as members:
        ensemble = members.ensemble
        leader = await ensemble.leader()
        followers = ensemble.followers(leader)
        minority = [leader, followers[0]] if leader_is == "with the two" else followers[:2]
        majority = members.separate(minority)
        async with trio.open_nursery() as nursery:
            results: list[tuple[bytes, float]] = []

            async def read(one: int, written: trio.Event) -> None:
                """After a write that those members cannot know."""
                await written.wait()
                while True:
                    try:
                        data, _ = await members.clients[one].get("/numbered", linearizable=True)
                        break
                    except coord.ConnectionLost:
                        continue
                results.append((data, trio.current_time()))

            written = trio.Event()
            for member_id in minority:
                nursery.start_soon(read, member_id, written)
            await members.clients[majority[0]].set("/numbered", b"new")
            written.set()
            await members.progress(*majority)
            assert await ensemble.leader(majority) in majority
            assert await members.are_unanswered(*minority)
            assert results == []
            await members.reunite()
        assert [data for data, _ in results] == [b"new"] * 2


@pytest.mark.nightly
async def test_cuts_in_one_direction_break_no_promise(tmp_path: Path) -> None:
    """Cuts in one direction: from the leader to others, from others to the leader, and in a ring."""
    async with five(tmp_path, seed=3) as members:
        ensemble, cut = members.ensemble, members.ensemble.proxy.cut
        leader = await ensemble.leader()
        deaf = ensemble.followers(leader)[:2]
        for member_id in deaf:
            cut(leader, member_id)
        await members.progress(*(member_id for member_id in ensemble.ids if member_id not in deaf))
        await members.reunite()

        leader = await ensemble.leader()
        dumb = ensemble.followers(leader)[1:]
        for member_id in dumb:
            cut(member_id, leader)
        assert await ensemble.leader(dumb) != leader
        await members.progress(*dumb)
        await members.reunite()

        for member_id in ensemble.ids:
            cut(member_id, member_id % ALL + 1)
        done = members.journal.done
        enough = done["writes"] + 100
        await ensemble.until(lambda: done["writes"] > enough, "a hundred writes")
