"""`Queue.run` with servers that refuse requests, lag or fail, and with many consumers."""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

import coord
from coord.errors import ErrorCode
from coord.recipes.base.timeouts import LONG_WAIT_SECONDS
from coord.testing import embedded_ensemble, embedded_server
from coord.wire.records import Op
from recipes import Queue
from tests.support.faulty_relay import open_relay
from tests.support.proxy import open_proxy
from tests.support.recording import Recorder
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def test_an_idle_run_sends_no_requests():
    async def work(item):
        queue.stop()

    seen = Recorder()
    async with (
        embedded_server(tick_time=5) as server,
        coord.connect(server.connect_string, observer=seen) as zk,
        trio.open_nursery() as nursery,
    ):
        queue = Queue(zk, "/queue")
        nursery.start_soon(partial(queue.run, work, concurrency=4))
        await trio.sleep(LONG_WAIT_SECONDS + 5)  # a wait starts over once, when it is logged
        requests = len(seen.of("request_ended"))
        await trio.sleep(300)
        assert len(seen.of("request_ended")) == requests > 0
        await queue.put(b"1")


@pytest.mark.slow
@pytest.mark.parametrize("code", [ErrorCode.NOT_READ_ONLY, ErrorCode.QUOTA_EXCEEDED, ErrorCode.THROTTLED_OP])
async def test_a_temporary_refusal_is_retried_slowly_with_one_warning(code, caplog):
    async def work(item):
        assert item.tries == 1
        queue.stop()

    async with (
        embedded_server(tick_time=5) as server,
        open_relay(server.connect_string) as relay,
        coord.connect(relay.hosts) as zk,
    ):
        queue = Queue(zk, "/queue")
        await queue.put(b"1")
        relay.errors[Op.MULTI] = code
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(queue.run, work, concurrency=2))
            await trio.sleep(30)
            assert 10 < relay.count(Op.MULTI) < 200
            relay.errors.clear()
        assert await queue.size() == 0
    (warning,) = caplog.messages
    assert "cannot take an item from /queue" in warning
    assert ("quota only on /queue/entries" in warning) == (code is ErrorCode.QUOTA_EXCEEDED)


@pytest.mark.slow
async def test_many_consumers_repeat_nothing_while_members_are_cut_off():
    """A member that is cut off lags until its clients have moved."""
    done = Counter()

    async def work(item):
        await trio.sleep(0.5)
        done[item.data] += 1

    async def is_empty():
        return await queues[0].size() == 0

    async with embedded_ensemble() as ensemble, AsyncExitStack() as stack:
        await ensemble.wait_leader()
        connect = partial(coord.connect, ensemble.connect_string, timeout=30)
        queues = [Queue(await stack.enter_async_context(connect()), "/queue") for _ in range(6)]
        await queues[0].put_all([str(number) for number in range(300)])
        async with trio.open_nursery() as nursery:
            for queue in queues:
                nursery.start_soon(partial(queue.run, work, concurrency=2))
            for member, queue in zip(ensemble.members, queues[1:], strict=False):
                await trio.sleep(1.2)
                ensemble.partition(member)
                queue.stop()
                await trio.sleep(5)
                ensemble.heal()
            await until(is_empty, "an empty queue", interval=1)
            for queue in queues:
                queue.stop()
    assert len(done) == 300
    assert set(done.values()) == {1}


@pytest.mark.slow
async def test_the_slots_read_the_failing_items_once_between_them():
    async def work(item):
        queue.stop()

    async with (
        embedded_server(tick_time=5) as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts, timeout=60) as zk,
    ):
        queue = Queue(zk, "/queue")
        for _ in range(6):
            names = await queue.put_all([b""] * 50)
            async with zk.transaction() as transaction:
                for name in names:
                    for data in [b""] * 13 + [b"x" * 10_000]:  # the version counts the tries
                        transaction.set(f"/queue/entries/{name}", data)
        await queue.put(b"new")
        before = proxy.reply_bytes
        await queue.run(work, concurrency=16)
        assert proxy.reply_bytes - before < 2 * 300 * 10_000
