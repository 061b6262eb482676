"""A consumer that has failed deletes its own lock znode, and never that of the next consumer."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

import coord
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import ItemLost, Queue
from tests.support.proxy import open_proxy

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.fixture
async def clients(autojump_clock):
    """A client, and another one with the proxy through which it is connected."""
    async with (
        embedded_server(tick_time=5) as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(server.connect_string, timeout=60) as near,
        coord.connect(proxy.hosts, timeout=60) as far,
    ):
        yield near, far, proxy


async def fail(zk, before_failing):
    with suppress(OSError, ItemLost):
        async with Queue(zk, "/queue").take():
            await before_failing()
            raise OSError


@pytest.mark.parametrize("sender", ["the consumer", "the janitor"])
async def test_a_late_release_keeps_the_next_lock(clients, sender):
    near, far, proxy = clients
    queue = Queue(near, "/queue")
    name = await queue.put(b"job")
    arrivals = []

    async def hold_the_delete():
        await trio.sleep(5)
        if sender == "the janitor":
            proxy.hold(Op.GET_DATA)
        else:
            arrivals.append(proxy.hold_after(1))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(fail, far, hold_the_delete)
        await trio.sleep(5.5)
        if sender == "the janitor":
            await trio.sleep(1)
            proxy.let_pass()
            arrivals.append(proxy.hold_after(2))  # a linearizable read takes two requests
        await arrivals[0].wait()
        assert await queue.force_release(name)
        async with queue.take() as item:
            proxy.let_pass()
            await trio.sleep(5)
            await item.verify()


@pytest.mark.parametrize("event", ["write", "deletion", "unreadable", "lost reply", "lost request"])
async def test_the_lock_is_released(clients, event):
    near, far, proxy = clients
    entry = f"/queue/entries/{await Queue(near, '/queue').put(b'job')}"

    async def cause_event():
        if event == "write":
            await near.set(entry, b"changed")
        elif event == "deletion":
            await near.delete(entry)
        elif event == "unreadable":
            await near.set_acl(entry, [coord.ACL(coord.Perms.ADMIN, coord.Id("world", "anyone"))])
        elif event == "lost reply":
            proxy.swallow_reply(Op.MULTI)
        else:
            proxy.lose_request(Op.MULTI)

    session_id = far.session.id
    await fail(far, cause_event)
    await far.janitor.idle()
    assert await near.children("/queue/taken") == []
    assert far.session.id == session_id
