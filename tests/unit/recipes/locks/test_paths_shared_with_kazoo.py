"""coord's locks and elections share paths with kazoo's, which run in threads."""

from __future__ import annotations

import threading

import pytest
import trio

from coord import Client
from recipes import Election, Grant, Lock
from tests.support.kazoo_client import kazoo_client
from tests.unit.recipes.contenders import until_waiting

pytestmark = pytest.mark.trio(run=trio.run)  # kazoo uses real time

PATH = "/shared/lock"


@pytest.mark.slow
async def test_kazoo_and_coord_exclude_each_other(hosts: str, zk: Client) -> None:
    inside, most, entered = 0, 0, 0
    guard = threading.Lock()

    def enter(change: int) -> None:
        nonlocal inside, most, entered
        with guard:
            inside += change
            most = max(most, inside)
            entered += change > 0

    def theirs() -> None:
        with kazoo_client(hosts) as client:
            for _ in range(10):
                with client.Lock(PATH, "kazoo"):
                    enter(+1)
                    client.exists("/")
                    enter(-1)

    async def ours() -> None:
        for _ in range(10):
            async with Lock(zk, PATH):
                enter(+1)
                await zk.exists("/")
                enter(-1)

    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(trio.to_thread.run_sync, theirs)
            nursery.start_soon(ours)
    assert (most, entered) == (1, 40)


async def test_both_use_the_same_order_and_read_each_others_data(hosts: str, zk: Client) -> None:
    order: list[str] = []
    shown: list[str] = []
    looked = trio.Event()

    def theirs(token: trio.lowlevel.TrioToken) -> None:
        with kazoo_client(hosts) as client:
            shown.extend(client.Lock(PATH).contenders())
            trio.from_thread.run_sync(looked.set, trio_token=token)
            with client.Lock(PATH, "kazoo's"):
                order.append("kazoo")

    async def ours() -> None:
        async with Lock(zk, PATH, b"our second"):
            order.append("ours")

    async with trio.open_nursery() as nursery, Lock(zk, PATH, b"our first"):
        nursery.start_soon(trio.to_thread.run_sync, theirs, trio.lowlevel.current_trio_token())
        await looked.wait()
        await until_waiting(zk, PATH, 2)
        nursery.start_soon(ours)
        await until_waiting(zk, PATH, 3)
        line = [contender.data for contender in await Lock(zk, PATH).contenders()]
        assert line == [b"our first", b"kazoo's", b"our second"]
    assert shown == ["our first"]
    assert order == ["kazoo", "ours"]


async def test_kazoo_and_coord_take_part_in_one_election(hosts: str, zk: Client) -> None:
    led: list[str] = []

    def theirs() -> None:
        with kazoo_client(hosts) as client:
            client.Election(PATH, "kazoo").run(led.append, "kazoo")

    async def serve(term: Grant) -> None:
        nursery.start_soon(trio.to_thread.run_sync, theirs)
        await until_waiting(zk, PATH, 2)
        await term.verify()
        led.append("ours")

    async with trio.open_nursery() as nursery:
        await Election(zk, PATH).run(serve)
    assert led == ["ours", "kazoo"]
