"""`Queue.pending` lists items without changing them, and `Queue.remove` removes those that nobody holds."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

import coord
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, LayoutConflict, OutcomeUnknown, PendingItem, Queue
from tests.support.proxy import open_proxy

PATH, LOCKS = "/tasks", "/tasks-locks"

each_layout = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


def a_queue(zk, layout=KAZOO, **options):
    return Queue(zk, PATH, layout=layout, lock_path=LOCKS if layout == CURATOR else None, **options)


async def fail(queue):
    with suppress(ZeroDivisionError):
        async with queue.take(wait=False):
            raise ZeroDivisionError


@pytest.mark.slow
@each_layout
async def test_every_state_is_listed_and_only_a_held_item_cannot_be_removed(zk, layout):
    queue = a_queue(zk, layout)
    failing = await queue.put(b"failing", 1)
    for _ in range(9):
        await fail(queue)
    later = await queue.put(b"later", 0, delay=7200)
    sooner = await queue.put(b"sooner", 9, delay=3600)
    ready = await queue.put(b"", 3)
    held = await queue.put(b"held", 2)
    expected = [
        PendingItem(failing, b"failing", 1, 9, "backoff"),
        PendingItem(held, b"held", 2, 1, "held"),
        PendingItem(ready, b"", 3, 0, "ready"),
        PendingItem(sooner, b"sooner", 9, 0, "delayed"),
        PendingItem(later, b"later", 0, 0, "delayed"),
    ]
    async with queue.take():
        observer = a_queue(zk, layout)
        for limit in (*range(7), 2**70):
            assert await observer.pending(limit) == await queue.pending(limit) == expected[:limit]
        assert (await a_queue(zk, layout, longest_delay=0).pending())[0].state == "ready"
        assert [await observer.remove(item.name) for item in expected] == [True, False, True, True, True]
        assert not any([await observer.remove(item.name) for item in expected])
        assert await observer.pending() == [expected[1]]
    assert await queue.size() == 0


async def test_an_item_is_ready_after_its_backoff(zk):
    queue = a_queue(zk)
    await queue.put(b"failing")
    for _ in range(3):
        await fail(queue)
    await trio.sleep(1.1)
    assert [(item.tries, item.state) for item in await queue.pending()] == [(3, "ready")]


@each_layout
async def test_a_missing_queue_is_empty_and_is_not_created(zk, layout):
    queue = a_queue(zk, layout)
    before = await zk.children("/")
    assert await queue.pending() == []
    assert not await queue.remove("queue-0000000000" if layout == CURATOR else "entry-100-0000000000")
    assert await zk.children("/") == before


async def test_a_delayed_item_that_was_moved_is_not_removed_under_its_old_name(zk):
    queue = a_queue(zk)
    name = await queue.put(b"soon", delay=0.1)
    await trio.sleep(0.2)
    await fail(queue)
    assert not await queue.remove(name)
    (moved,) = await queue.pending()
    assert await queue.remove(moved.name)


@pytest.mark.parametrize("priority", [None, -(2**31), -1, 0, 2**31 - 1])
async def test_curators_items_are_listed_without_a_lock_path_but_not_removed(zk, priority):
    producer = Queue(zk, PATH, layout=CURATOR)
    name = await producer.put(b"job", priority)
    assert await producer.pending() == [PendingItem(name, b"job", priority, 0, "ready")]
    with pytest.raises(ValueError, match="lock_path is required"):
        await producer.remove(name)
    assert await a_queue(zk, CURATOR).remove(name)  # the lock path does not exist yet


async def test_other_znodes_are_skipped_and_unusable_items_can_be_removed(zk):
    queue = a_queue(zk, CURATOR)
    await zk.ensure_path(f"{PATH}/another")
    await zk.create(f"{PATH}/queue-", b"not framed", sequential=True)
    only_admin = [coord.ACL(coord.Perms.ADMIN, coord.Id("world", "anyone"))]
    await zk.create(f"{PATH}/queue-", b"secret", acl=only_admin, sequential=True)
    items = await queue.pending(2)
    assert [item.data for item in items] == [None, None]
    assert [await queue.remove(item.name) for item in items] == [True, True]
    assert await zk.children(PATH) == ["another"]


async def test_bad_input_is_refused(zk):
    queue = a_queue(zk)
    name = await queue.put(b"job")
    for bad in ("", "..", f"{PATH}/entries/{name}", f"{name}/child", f"{name}\n"):
        with pytest.raises(ValueError, match="expected an item's name"):
            await queue.remove(bad)
    for limit in (-1, 1.5, None):
        with pytest.raises(ValueError, match="limit must be"):
            await queue.pending(limit)
    with pytest.raises(LayoutConflict):
        await a_queue(zk, CURATOR).pending()
    with pytest.raises(LayoutConflict):
        await a_queue(zk, CURATOR).remove(name)
    assert await queue.size() == 1


@pytest.mark.parametrize("delay", [0, 3600])
async def test_remove_never_guesses_after_a_lost_connection(hosts, delay):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        queue = a_queue(client)
        first, second = await queue.put_all([b"1", b"2"], delay=delay)
        proxy.lose_request(Op.MULTI)
        assert await queue.remove(first)
        assert proxy.lost.is_set()
        proxy.swallow_reply(Op.MULTI)
        with pytest.raises(OutcomeUnknown):
            await queue.remove(second)
        assert await queue.size() == 0


@pytest.mark.slow
@each_layout
async def test_each_item_is_either_removed_or_consumed(zk, hosts, layout):
    queue = a_queue(zk, layout)
    names = await queue.put_all([b"job"] * 60)
    consumed, removed = [], []

    async def consume():
        async with coord.connect(hosts, timeout=30) as client:
            with suppress(trio.WouldBlock):
                while True:
                    async with a_queue(client, layout).take(wait=False) as item:
                        consumed.append(item.name)
                        started.set()

    async def remove():
        await started.wait()
        while items := await queue.pending(2):
            removed.extend([item.name for item in items if await queue.remove(item.name)])

    started = trio.Event()
    async with trio.open_nursery() as nursery:
        for task in (consume, consume, remove, remove):
            nursery.start_soon(task)
    assert removed
    assert sorted(consumed + removed) == names


async def test_items_that_leave_during_the_call_are_replaced_by_later_ones(hosts, zk):
    names = await a_queue(zk).put_all([b"job"] * 9)

    async def remove_listed_items():
        await held.wait()
        for name in names[:3]:
            await a_queue(zk).remove(name)
        proxy.let_pass()

    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        trio.open_nursery() as nursery,
    ):
        held = proxy.hold(Op.MULTI_READ)
        nursery.start_soon(remove_listed_items)
        assert [item.name for item in await a_queue(client).pending(3)] == names[3:6]


@pytest.mark.slow
async def test_the_cost_depends_on_the_limit_and_not_on_the_length_of_the_queue():
    async with (
        embedded_server() as server,  # never Apache ZooKeeper, which lists all children
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
    ):
        queue = a_queue(client)
        names = []
        for _ in range(10):
            names += await queue.put_all([b"job"] * 1000)
        requests = len(proxy.requests)
        reply_bytes = proxy.reply_bytes
        assert [item.name for item in await queue.pending()] == names[:100]
        assert await queue.remove(names.pop())
        assert len(proxy.requests) - requests < 15
        assert proxy.reply_bytes - reply_bytes < 20_000
        assert [item.name for item in await queue.pending(20_000)] == names
        assert len(proxy.requests) - requests < 200
