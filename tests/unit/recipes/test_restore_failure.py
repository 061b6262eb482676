"""The waits for a znode that can no longer be restored raise the error that prevents it."""

import asyncio
from contextlib import ExitStack

import pytest
import trio
import trio.testing

from coord import ACL, AuthFailed, NoAuth, Perms, aio, blocking
from coord.recipes.base.restore_failure import KeptBool, KeptValue, RestoreFailure
from coord.testing import server_in_thread
from coord.wire.records import ANYONE
from recipes import BrokerInfo, BrokerRegistry, EphemeralNode
from tests.support.waiting import WAIT_SECONDS, time_limit

NO_CREATE = [ACL(Perms.READ | Perms.DELETE, ANYONE)]

NODE_WAITS = {
    "update": lambda node, **options: node.update(b"new", **options),
    "wait_value": lambda node, **options: node.present.wait_value(True, **options),
    "wait_transition": lambda node, **options: node.present.wait_transition(True, **options),
}
BROKER_WAITS = {
    "leave": lambda registry, me: registry.leave(me),
    "run_leader": lambda registry, me: registry.run_leader(me, trio.sleep_forever),
    "epochs": lambda registry, me: me.epochs.wait_transition(),
    "present": lambda registry, me: me.present.wait_transition(True),
}


async def prevent_restoration(zk, path):
    await zk.set_acl(path.rpartition("/")[0], NO_CREATE)
    await zk.delete(path)


@pytest.fixture
def blocking_zk():
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk:
        yield zk


@pytest.mark.slow
@pytest.mark.parametrize("wait", NODE_WAITS)
def test_a_thread_gets_the_error_of_its_ephemeral_node(blocking_zk, wait):
    with ExitStack() as stack:
        node = stack.enter_context(blocking.EphemeralNode(blocking_zk, "/a/b").keep())
        blocking_zk.set_acl("/a", NO_CREATE)
        blocking_zk.delete("/a/b")
        node.present.wait_value(False, timeout=WAIT_SECONDS)
        with pytest.raises(NoAuth):
            NODE_WAITS[wait](node, timeout=WAIT_SECONDS)
        assert node.present.wait_value(False, held_for=0.01, timeout=WAIT_SECONDS) is False
        with pytest.raises(NoAuth):
            stack.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "block",
    [
        lambda zk: blocking.Party(zk, "/party").join(),
        lambda zk: blocking.Discovery(zk, "/services").register(blocking.ServiceInstance("web")),
    ],
    ids=["party", "discovery"],
)
def test_a_thread_gets_the_error_of_its_membership(blocking_zk, block):
    with ExitStack() as stack:
        me = stack.enter_context(block(blocking_zk))
        with pytest.raises(AuthFailed):
            blocking_zk.add_auth("unknown", "x")
        with pytest.raises(AuthFailed):
            me.present.wait_transition(True, timeout=WAIT_SECONDS)
        assert not me.present.value
        with pytest.raises(AuthFailed):
            stack.close()


@pytest.mark.slow
@pytest.mark.parametrize("wait", NODE_WAITS)
def test_an_asyncio_task_outside_the_block_gets_the_error(wait):
    async def program(hosts):
        async with aio.connect(hosts) as zk, asyncio.timeout(WAIT_SECONDS):
            node = aio.EphemeralNode(zk, "/a/b")
            with pytest.raises(NoAuth):
                await fail(zk, node)
            with pytest.raises(aio.ClosedResourceError if wait == "update" else NoAuth):
                await NODE_WAITS[wait](node)

    async def fail(zk, node):
        async with node.keep():
            await prevent_restoration(zk, node.path)
            await asyncio.Event().wait()

    with server_in_thread() as server:
        asyncio.run(program(server.connect_string))


@pytest.mark.parametrize("wait", BROKER_WAITS)
async def test_a_task_outside_the_block_gets_the_error_of_a_registration(zk, autojump_clock, wait):
    async def run_block(task_status):
        async with registry.register(BrokerInfo(1)) as me:
            task_status.started(me)
            await trio.testing.wait_all_tasks_blocked()
            await prevent_restoration(zk, "/brokers/ids/1")
            await trio.sleep_forever()

    async def register(task_status):
        with pytest.raises(NoAuth):
            await run_block(task_status)

    registry = BrokerRegistry(zk)
    with time_limit("the wait ends"):
        async with trio.open_nursery() as nursery:
            me = await nursery.start(register)
            with pytest.raises(NoAuth):
                await BROKER_WAITS[wait](registry, me)


async def test_a_wait_inside_the_block_does_not_turn_the_error_into_a_group(zk, autojump_clock):
    async def program():
        async with EphemeralNode(zk, "/a/b").keep() as node, trio.open_nursery() as nursery:
            nursery.start_soon(node.present.wait_transition, True)
            await prevent_restoration(zk, node.path)

    with time_limit("the block ends"), pytest.raises(NoAuth):
        await program()


async def test_the_waits_return_when_the_znode_is_restored(zk, autojump_clock):
    with time_limit("the waits return"):
        async with EphemeralNode(zk, "/a/b").keep() as node:
            await zk.delete(node.path)
            await node.update(b"new")
            began = trio.current_time()
            assert await node.present.wait_value(True, held_for=2)
            assert trio.current_time() - began >= 2


async def test_a_wait_whose_value_matches_returns_although_the_failure_follows_at_once():
    def fail_and_match(value):
        failure.error = NoAuth()
        failure.end_waits()
        return value is False

    failure = RestoreFailure()
    present = KeptBool(False, failure)
    with trio.testing.assert_checkpoints():
        assert await present.wait_value(fail_and_match) is False
    with pytest.raises(NoAuth):
        await present.wait_value(True)


async def test_a_wait_tests_each_value_once():
    def is_three(value):
        tested.append(value)
        return value == 3

    async def count():
        for number in (2, 3):
            await trio.testing.wait_all_tasks_blocked()
            epoch.value = number

    tested = []
    epoch = KeptValue(1, RestoreFailure())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(count)
        assert await epoch.wait_value(is_three) == 3
    assert tested == [1, 2, 3]


async def test_a_pending_update_outside_the_block_gets_the_error(zk, autojump_clock):
    async def run_block(task_status):
        async with EphemeralNode(zk, "/a/b").keep() as node:
            task_status.started(node)
            await trio.sleep_forever()

    async def keep(task_status):
        with pytest.raises(NoAuth):
            await run_block(task_status)

    with time_limit("the update ends"):
        async with trio.open_nursery() as nursery:
            node = await nursery.start(keep)
            await prevent_restoration(zk, node.path)
            with pytest.raises(NoAuth):
                await node.update(b"new")
