"""The end of a block never consumes an item without the writes of its `consume()`."""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import sys
from contextlib import suppress

import pytest
import trio

from coord import ACL, Id, NoAuth, NodeExists, Perms, connect
from coord.wire.records import Op
from recipes import ItemLost, Queue
from tests.support.proxy import open_proxy
from tests.support.waiting import until

REFUSAL = r"transaction was not committed.*item\.consume\(\)\.commit\(\)"


@pytest.fixture
async def queue(zk):
    await zk.create("/duplicate")
    queue = Queue(zk, "/queue", tries=2)
    await queue.put(b"job")
    return queue


async def fail_in_the_commit(item):
    with suppress(NodeExists):
        async with item.consume() as writes:
            writes.create("/duplicate")


async def fail_in_the_body(item):
    with suppress(ValueError):
        async with item.consume() as writes:
            writes.create("/result", str(int(item.data)))


async def time_out_in_the_body(item):
    with trio.move_on_after(0):
        async with item.consume():
            await trio.sleep_forever()


async def fail_without_a_block(item):
    writes = item.consume()
    writes.create("/duplicate")
    with suppress(NodeExists):
        await writes.commit()


async def omit_the_commit(item):
    item.consume().create("/result")


async def fail_and_exit(item):
    await fail_in_the_commit(item)
    sys.exit(0)


each_failure = pytest.mark.parametrize(
    "fail",
    [
        fail_in_the_commit,
        fail_in_the_body,
        time_out_in_the_body,
        fail_without_a_block,
        omit_the_commit,
        fail_and_exit,
    ],
)


@each_failure
async def test_the_item_is_retried_and_then_set_aside(queue, fail):
    for tries in (1, 2):
        with pytest.raises(RuntimeError, match=REFUSAL):
            async with queue.take(wait=False) as item:
                assert item.tries == tries
                await fail(item)
    assert await queue.size() == 0
    assert [node.data for node in (await queue.aside()).values()] == [b"job"]


@each_failure
async def test_run_logs_the_failure_and_retries_the_item(zk, queue, caplog, fail):
    async def work(item):
        if item.tries == 1:
            await fail(item)
            return
        async with item.consume() as writes:
            writes.create("/result")

    async def is_empty():
        return await queue.size() == 0

    async with trio.open_nursery() as nursery:
        nursery.start_soon(queue.run, work)
        await until(is_empty)
        queue.stop()
    assert await zk.exists("/result")
    assert "failed in try 1" in caplog.text
    assert "transaction was not committed" in caplog.text


async def test_a_refused_set_aside_keeps_the_item(zk, queue):
    await zk.create("/queue/aside", acl=[ACL(Perms.READ, Id("world", "anyone"))])
    with pytest.raises(RuntimeError, match=REFUSAL):
        async with queue.take() as item:
            with suppress(NoAuth):
                await item.set_aside()
    assert await queue.size() == 1


async def test_a_lost_item_is_reported_as_lost(hosts, queue):
    async def release_during(commit, item):
        await commit.wait()
        await queue.force_release(item.name)
        proxy.let_pass()

    async with open_proxy(hosts) as proxy, connect(proxy.hosts, timeout=30) as client:
        async with trio.open_nursery() as nursery:
            with pytest.raises(ItemLost):
                async with Queue(client, "/queue").take() as item:
                    nursery.start_soon(release_during, proxy.hold(Op.MULTI), item)
                    with suppress(ItemLost):
                        async with item.consume() as writes:
                            writes.create("/result")
    assert await queue.size() == 1


@pytest.mark.parametrize("path", [None, "/result"], ids=["without writes", "with other writes"])
async def test_the_block_can_still_consume_the_item(zk, queue, path):
    async with queue.take() as item:
        await fail_in_the_commit(item)
        writes = item.consume()
        if path:
            writes.create(path)
        await writes.commit()
    assert (await queue.size(), await zk.children("/queue/taken")) == (0, [])


async def test_the_block_can_still_set_the_item_aside(queue):
    async with queue.take() as item:
        await fail_in_the_commit(item)
        await item.set_aside()
    assert len(await queue.aside()) == 1


async def test_an_unused_transaction_does_not_keep_the_item(queue):
    async with queue.take() as item:
        item.consume()  # as in a program that was written for kazoo
    assert await queue.size() == 0
