"""Several locks acquired together."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

import pytest
import trio

import coord
from coord import Client
from coord.testing import embedded_server
from recipes import Lock, LockLost, MultiLock, ReadWriteLock
from tests.support.waiting import time_limit, until

A, B, C = "/accounts/a", "/accounts/b", "/accounts/c"


async def free(zk: Client, *paths: str) -> list[bool]:
    return [not await Lock(zk, path).contenders() for path in paths]


@pytest.mark.slow
async def test_all_locks_in_any_order(hosts: str, zk: Client) -> None:
    """Taken in the given order, they would deadlock here."""
    inside = 0

    async def pay(one: str, other: str) -> None:
        nonlocal inside
        async with coord.connect(hosts, timeout=30) as client:
            for _ in range(5):
                async with MultiLock(Lock(client, one), Lock(client, other)) as grants:
                    assert [grant.path.rpartition("/")[0] for grant in grants] == [one, other]
                    inside += 1
                    await trio.sleep(0.1)
                    assert inside == 1
                    inside -= 1

    with time_limit("all contenders have had both locks", 100):
        async with trio.open_nursery() as nursery:
            for pair in ((A, B), (B, A), (A, B), (B, A)):
                nursery.start_soon(pay, *pair)
    assert await free(zk, A, B) == [True, True]


async def test_if_one_is_not_free_none_is_held(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other, Lock(other, B):
        for waits, error in (({"wait": False}, trio.WouldBlock), ({"timeout": 5}, trio.TooSlowError)):
            with pytest.raises(error):
                async with MultiLock(Lock(zk, C), Lock(zk, B), Lock(zk, A)).acquire(**waits):
                    pytest.fail("one of them is held")
            assert await free(zk, A, B, C) == [True, False, True]


async def test_losing_one_ends_the_block(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other:
        with pytest.raises(LockLost, match=B):
            async with MultiLock(Lock(other, A), ReadWriteLock(other, B).read) as grants:
                await zk.delete(grants[1].path)
                await trio.sleep_forever()
    assert await free(zk, A, B) == [True, True]


def test_two_locks_with_one_path_are_refused(zk_nowhere: Client) -> None:
    with pytest.raises(ValueError, match=f"different paths, got {A} twice"):
        MultiLock(Lock(zk_nowhere, A), Lock(zk_nowhere, B), Lock(zk_nowhere, A))


@pytest.fixture
def zk_nowhere() -> Client:
    return coord.connect("nowhere.invalid")  # never entered, so it looks for no server


async def test_one_path_in_two_ensembles(hosts: str, zk: Client) -> None:
    async with (
        embedded_server(tick_time=1.0) as west,
        coord.connect(west.connect_string) as other,
        MultiLock(Lock(zk, A), Lock(other, A)) as grants,
    ):
        assert await zk.exists(grants[0].path)
        assert await other.exists(grants[1].path)


async def test_processes_that_list_two_ensembles_differently_do_not_deadlock(zk: Client) -> None:
    async def hold_both(first: Client, second: Client) -> None:
        async with MultiLock(Lock(first, A), Lock(second, A)) as grants:
            held.append(grants)

    async def are_both_waiting() -> bool:
        return len(await zk.children(A)) + len(await other.children(A)) == 4

    held = []
    async with embedded_server(tick_time=1.0) as west, coord.connect(west.connect_string) as other:
        with time_limit("both have held the locks", 10):
            async with trio.open_nursery() as nursery, Lock(zk, A), Lock(other, A):
                nursery.start_soon(hold_both, zk, other)
                nursery.start_soon(hold_both, other, zk)
                await until(are_both_waiting)
    assert len(held) == 2
