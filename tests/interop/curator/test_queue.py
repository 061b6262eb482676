"""coord's queues with Curator's DistributedQueue and DistributedPriorityQueue on one path, with one
lockPath."""

# ruff: noqa: PT012 (what has to raise here is a whole `async with` block)

from __future__ import annotations

from collections import Counter

import pytest
import trio

import coord
from coord import Client
from recipes import CURATOR, ItemLost, Queue
from tests.interop.curator.driver import Curator, CuratorClient, needs_curator, until_waiting
from tests.support.waiting import time_limit

pytestmark = needs_curator

PATH, LOCKS = "/shared/queue", "/shared/queue-locks"


def ours(zk: Client) -> Queue:
    return Queue(zk, PATH, layout=CURATOR, lock_path=LOCKS)


async def until_empty(zk: Client) -> None:
    for path in (PATH, LOCKS):
        await until_waiting(zk, path, 0)


async def test_each_item_goes_to_one_consumer_of_either(zk: Client, curator: Curator, hosts: str) -> None:
    got: Counter[str] = Counter()
    takers: Counter[str] = Counter()
    size, all_there = 120, trio.Event()

    def take(item: str, who: str) -> None:
        got[item] += 1
        takers[who] += 1
        if len(got) == size:
            all_there.set()

    async def we() -> None:
        while True:
            async with ours(zk).take() as item:
                take(item.data.decode(), "we")

    async def they() -> None:
        async with curator.client(hosts) as java:
            queue = await java.queue(PATH, lock_path=LOCKS, consumes=True)
            await queue.start()
            try:
                while True:
                    _, item = await queue.event()
                    take(item, "they")
            finally:
                with trio.CancelScope(shield=True):
                    await queue.close()

    async with curator.client(hosts) as java, trio.open_nursery() as nursery:
        producer = await java.queue(PATH, lock_path=LOCKS)
        await producer.start()
        for _ in range(2):
            nursery.start_soon(we)
            nursery.start_soon(they)
        for number in range(size // 2):
            await producer.put(f"theirs {number}")
            await ours(zk).put(f"ours {number}".encode())
        with time_limit("all items are taken"):
            await all_there.wait()
        await until_empty(zk)
        nursery.cancel_scope.cancel()
    assert set(got.values()) == {1}
    assert takers["we"] > 0
    assert takers["they"] > 0


async def test_an_item_that_curator_holds_is_not_removed(zk: Client, java: CuratorClient) -> None:
    slow, second, _ = await ours(zk).put_all([b"slow", b"second", b"third"])
    consumer = await java.queue(PATH, lock_path=LOCKS, consumes=True)
    await consumer.start()
    assert await consumer.event() == ["item", "slow"]
    assert [item.state for item in await ours(zk).pending()] == ["held", "ready", "ready"]
    assert not await ours(zk).remove(slow)
    assert await ours(zk).remove(second)  # Curator has already listed it
    await consumer.go()
    assert await consumer.event() == ["item", "third"]
    await until_empty(zk)
    await consumer.close()


async def test_curator_takes_the_items_of_a_transaction(zk: Client, java: CuratorClient) -> None:
    async with zk.transaction() as transaction:
        await ours(zk).put_in(transaction, b"one")
        await ours(zk).put_in(transaction, b"two")
    consumer = await java.queue(PATH, lock_path=LOCKS, consumes=True)
    await consumer.start()
    assert [await consumer.event() for _ in range(2)] == [["item", "one"], ["item", "two"]]
    await until_empty(zk)
    await consumer.close()


async def test_priorities_are_the_same_numbers(zk: Client, java: CuratorClient) -> None:
    order = [-5, -1, 0, 3, 3, 70, 2**31 - 1]
    theirs = await java.priority_queue(PATH, lock_path=LOCKS)
    await theirs.start()
    for index in (3, 6, 1, 4, 0, 5, 2):
        if index % 2:
            await theirs.put(f"{order[index]}", order[index])
        else:
            await ours(zk).put(f"{order[index]}".encode(), order[index])
    names = sorted(await zk.children(PATH))
    taken: list[int] = []
    for _ in range(4):
        async with ours(zk).take(wait=False) as item:
            assert item.name == names[len(taken)]
            taken.append(int(item.data))
    consumer = await java.priority_queue(PATH, lock_path=LOCKS, consumes=True)
    await consumer.start()
    taken += [int((await consumer.event())[1]) for _ in range(3)]
    assert taken == order
    await consumer.close()


async def test_what_curator_was_at_when_its_session_ended_comes_again(
    zk: Client, curator: Curator, hosts: str
) -> None:
    async with curator.client(hosts) as java:
        consumer = await java.queue(PATH, lock_path=LOCKS, consumes=True)
        await consumer.start()
        await ours(zk).put(b"slow")
        assert await consumer.event() == ["item", "slow"]
        with pytest.raises(trio.WouldBlock):
            async with ours(zk).take(wait=False):
                raise AssertionError("Curator is at it")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(java.expire)
            with time_limit("coord takes the item"):
                async with ours(zk).take() as item:
                    assert item.data == b"slow"
        await consumer.go()
        await until_empty(zk)
        await consumer.close()


async def test_what_we_were_at_when_our_session_ended_comes_again(
    zk: Client, java: CuratorClient, hosts: str
) -> None:
    async with coord.connect(hosts) as mortal:
        await ours(zk).put(b"once more")
        with pytest.raises(ItemLost):
            async with ours(mortal).take():
                consumer = await java.queue(PATH, lock_path=LOCKS, consumes=True)
                await consumer.start()
                async with coord.connect(hosts, session=mortal.session.handle):
                    pass
                await trio.sleep_forever()
    # Curator's consumers check again when the list of items changes, but not when an item is given back.
    await ours(zk).put(b"another")
    assert [await consumer.event() for _ in range(2)] == [["item", "once more"], ["item", "another"]]
    await until_empty(zk)
    await consumer.close()
