"""A caller is cancelled after the trio thread has produced its value. Nothing is lost or used up."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from coord import aio, blocking
from coord.bridge.asyncio_calls import mailbox_of
from coord.bridge.asyncio_side import wait_until_done
from coord.bridge.calls import CallFuture, TaskCall
from tests.support.waiting import WAIT_SECONDS, wait_until

CANCELLED = object()


async def json_values(zk, stack):
    return (await stack.enter_async_context(aio.watch_config(zk, "/a"))).eventual_values()


async def cache_events(zk, stack):
    events = (await stack.enter_async_context(aio.Cache(zk, "/a"))).events()
    await zk.set("/a", b"2")
    return events


CHANNELS = {
    "watch_data": lambda zk, stack: stack.enter_async_context(zk.watch_data("/a")),
    "children_pages": lambda zk, stack: asyncio.sleep(0, zk.children_pages("/a")),
    "counter": lambda zk, stack: stack.enter_async_context(aio.Counter(zk, "/a").watch()),
    "party": lambda zk, stack: stack.enter_async_context(aio.Party(zk, "/party").watch()),
    "config": json_values,
    "cache": cache_events,
}


async def cancel_too_late(portal, call, has_ended=None):
    """Start `call`, keep the event loop busy until the trio thread has finished its part, and cancel it."""

    def calls():
        return portal.call_sync(lambda: len(portal._task_calls))

    before = calls()
    task = asyncio.create_task(call)
    await asyncio.sleep(0)
    wait_until(has_ended or (lambda: calls() <= before), "the end of the call in the trio thread")
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        return await task  # the trio thread was so fast that the task never waited
    return CANCELLED


def test_a_result_does_not_overtake_a_cancellation_that_the_trio_thread_has_sent():
    """A stopped function could otherwise begin another item, if each call ends before it is awaited."""

    async def function():
        result = CallFuture()
        mailbox_of(asyncio.get_running_loop()).put(asyncio.current_task().cancel)
        result.set_result(None)
        with pytest.raises(asyncio.CancelledError):
            await wait_until_done(result, lambda: None)

    asyncio.run(function())


def run(world, scenario):
    async def main():
        async with aio.connect(world.hosts) as zk, contextlib.AsyncExitStack() as stack:
            await zk.create("/a", b"1")
            await zk.create("/a/child")
            async with asyncio.timeout(WAIT_SECONDS):
                await scenario(zk, stack)

    asyncio.run(main())


@pytest.mark.parametrize("name", CHANNELS)
def test_the_next_wait_returns_the_value_of_a_cancelled_one(world, name):
    async def scenario(zk, stack):
        channel = await CHANNELS[name](zk, stack)
        value = await cancel_too_late(world.portal, anext(channel))
        if value is CANCELLED:
            value = await anext(channel)
        assert value is not None

    run(world, scenario)


def test_a_kept_value_comes_before_later_ones_and_not_after_closing(world):
    async def scenario(zk, stack):
        tree = await stack.enter_async_context(aio.Cache(zk, "/a"))
        events = tree.events()
        for data in (b"2", b"3", b"4"):
            await zk.set("/a", data)
            await tree.until(lambda tree, data=data: tree["/a"].data == data)
        first = await cancel_too_late(world.portal, events.receive())
        assert (events.receive_nowait() if first is CANCELLED else first).node.data == b"2"
        await cancel_too_late(world.portal, events.receive())
        await events.aclose()
        with pytest.raises(aio.ClosedResourceError):
            await events.receive()

    run(world, scenario)


@pytest.mark.parametrize("receive", [next, blocking.States.receive])
def test_a_thread_that_is_interrupted_as_its_value_arrives_gets_it_next(world, monkeypatch, receive):
    def interrupted(running, seconds=None):
        wait_until(running.done)
        monkeypatch.undo()
        raise KeyboardInterrupt

    with blocking.connect(world.hosts) as zk, zk.watch_children("/") as states:
        monkeypatch.setattr(TaskCall, "wait", interrupted)  # Ctrl-C comes at the very end of the wait
        with pytest.raises(KeyboardInterrupt):
            receive(states)
        with blocking.fail_after(0):
            assert receive(states) == ("zookeeper",)


def test_an_item_whose_block_never_began_has_not_been_tried(world):
    async def scenario(zk, stack):
        queue, tries = aio.Queue(zk, "/tasks"), []
        await queue.put(b"job")

        async def take():
            async with queue.take() as item:
                tries.append(item.tries)

        blocks = len(world.portal.blocks)
        await cancel_too_late(world.portal, take(), lambda: len(world.portal.blocks) > blocks or tries)
        if not tries:
            await take()
        assert tries == [1]

    run(world, scenario)
