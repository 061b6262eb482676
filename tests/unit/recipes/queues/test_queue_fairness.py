"""Failing queue items take turns with untried ones, and a consumer passes them with few requests."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

import pytest
import trio

import coord
from coord.wire.records import Op
from recipes import Queue
from tests.support.proxy import open_proxy

PATH = "/tasks"
SHORT = 0.001  # a backoff that has always ended by the next attempt


class Failed(Exception):
    """The exception of a failing handler."""


async def add_tries(zk, names, tries, data=b"bad"):
    step = 1 if len(data) > 100 else 100
    for first in range(0, len(names), step):
        async with zk.transaction() as transaction:
            for name in names[first : first + step] * tries:
                transaction.set(f"{PATH}/entries/{name}", data)


async def put_failing(zk, count, tries=3, priority=None, data=b"bad"):
    names = await Queue(zk, PATH).put_all([b""] * count, priority)
    await add_tries(zk, names, tries, data)
    await trio.sleep(5 * SHORT)
    return names


async def attempt(queue, seconds=2 * SHORT):
    """Take an item, and fail after `seconds` unless the item is good."""
    with suppress(Failed):
        async with queue.take(timeout=20) as item:
            if item.data != b"good":
                await trio.sleep(seconds)
                raise Failed
    await trio.sleep(2 * SHORT)
    return item


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 6])
@pytest.mark.parametrize("objects", ["shared", "per worker", "per item"])
async def test_neither_untried_items_nor_any_retry_starves(zk, workers, objects):
    failing = await put_failing(zk, 15)
    shared = Queue(zk, PATH, longest_delay=SHORT)
    await shared.put_all([b"good"] * 20)
    taken = Counter()

    def all_were_served():
        return taken.total() - sum(taken[name] for name in failing) > 20 and all(
            taken[name] >= 2 for name in failing
        )

    async def work():
        queue = shared if objects == "shared" else Queue(zk, PATH, longest_delay=SHORT)
        while not all_were_served():
            assert taken.total() < 600, taken
            if objects == "per item":
                queue = Queue(zk, PATH, longest_delay=SHORT)
            item = await attempt(queue)
            taken[item.name] += 1
            if item.data == b"good":
                await queue.put(b"good")

    async with trio.open_nursery() as nursery:
        for _ in range(workers):
            nursery.start_soon(work)


@pytest.mark.slow
async def test_untried_items_get_as_much_time_as_a_failed_retry_took(zk):
    await put_failing(zk, 2)
    queue = Queue(zk, PATH, longest_delay=SHORT)
    await queue.put_all([b"good"] * 4)
    log = [(await attempt(queue, seconds=1)).data for _ in range(5)]
    assert log.count(b"good") == 4


@pytest.mark.slow
@pytest.mark.parametrize(("longest_delay", "priority"), [(SHORT, 1), (0, None)])
async def test_priorities_and_the_strict_order_do_not_take_turns(zk, longest_delay, priority):
    failing = await put_failing(zk, 2, priority=priority)
    queue = Queue(zk, PATH, longest_delay=longest_delay)
    await queue.put(b"good")
    taken = {(await attempt(queue)).name for _ in range(10)}
    assert taken == set(failing if longest_delay else failing[:1])


async def test_immediate_retries_do_not_wait_for_a_turn(zk):
    await put_failing(zk, 3)
    queue = Queue(zk, PATH, longest_delay=SHORT)
    await queue.put(b"new")
    log = [(await attempt(queue)).data for _ in range(4)]
    assert log in ([b"new"] * 3 + [b"bad"], [b"bad"] + [b"new"] * 3)


@pytest.mark.slow
async def test_items_in_backoff_are_read_in_batches(hosts, zk):
    names = await put_failing(zk, 400)
    await Queue(zk, PATH).put_all([b"good"] * 2)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await add_tries(zk, names, 10)
        assert (await attempt(Queue(client, PATH))).data == b"good"
        assert len(proxy.requests) < 60


@pytest.mark.slow
async def test_items_that_others_have_retried_are_read_again_in_batches(hosts, zk):
    names = await put_failing(zk, 200)
    await trio.sleep(1)  # the first backoff
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        queue = Queue(client, PATH)
        await attempt(queue)
        await add_tries(zk, names, 10)
        await queue.put(b"good")
        before = len(proxy.requests)
        assert (await attempt(queue)).data == b"good"
        assert len(proxy.requests) - before < 70


@pytest.mark.slow
async def test_large_items_are_read_in_small_batches(hosts, zk):
    await put_failing(zk, 21, tries=13, data=bytes(60_000))
    await Queue(zk, PATH).put(b"good")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        assert (await attempt(Queue(client, PATH))).data == b"good"
        assert 3 <= proxy.requests.count(Op.MULTI_READ) <= 5


async def test_an_exhausted_item_behind_one_in_backoff_is_set_aside_at_once(zk):
    await put_failing(zk, 1, tries=12)
    await put_failing(zk, 1, tries=13)
    queue = Queue(zk, PATH, tries=13)
    await queue.put(b"good")
    assert (await attempt(queue)).data == b"good"
    assert len(await queue.aside()) == 1
