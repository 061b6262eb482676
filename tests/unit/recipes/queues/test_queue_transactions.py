"""An item that `put_in` adds to a transaction exists if and only if the transaction commits."""

from __future__ import annotations

import pytest
import trio

import coord
from coord.wire.records import Op
from recipes import CURATOR, BrokerRegistry, Election, LayoutConflict, Lock, LockLost, Queue, Timetable
from tests.unit.recipes.faults import cancel_everywhere, open_world
from tests.unit.recipes.queues.test_queue import take_all
from tests.unit.recipes.request_costs import PATH, a_queue, each_layout

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def of_a_client(zk, use):
    await use(zk.transaction())


async def of_a_grant(zk, use):
    async with Lock(zk, "/lock") as grant:
        await use(grant.transaction())


async def of_a_term(zk, use):
    await Election(zk, "/leader").run(lambda term: use(term.transaction()))


async def of_an_item(zk, use):
    await Queue(zk, "/source").put(b"")
    async with Queue(zk, "/source").take() as item:
        await use(item.transaction())


async def of_a_consumption(zk, use):
    await Queue(zk, "/source").put(b"")
    async with Queue(zk, "/source").take() as item:
        await use(item.consume())
        if not item.consumed:
            await item.consume().commit()


async def of_a_run(zk, use):
    async def work(run):
        await use(run.transaction())
        nursery.cancel_scope.cancel()

    timetable = Timetable(zk, "/jobs")
    timetable.add("job", work, every=60)
    with trio.fail_after(100):  # the worker only logs a failure
        async with trio.open_nursery() as nursery:
            nursery.start_soon(timetable.run)


async def of_a_controller(zk, use):
    await BrokerRegistry(zk).run_controller(1, lambda term: use(term.transaction()))


KINDS = [of_a_client, of_a_grant, of_a_term, of_an_item, of_a_consumption, of_a_run, of_a_controller]


@pytest.mark.sampled
@pytest.mark.parametrize("is_lazy", [False, True], ids=["Client", "LazyClient"])
@pytest.mark.parametrize("with_transaction", KINDS)
async def test_every_kind_of_transaction_enqueues_once_and_only_for_its_client(with_transaction, is_lazy):
    connect = coord.LazyClient if is_lazy else coord.connect
    async with open_world(0) as world, connect(world.server.connect_string) as zk:
        queue = Queue(zk, PATH)

        async def use(transaction):
            async with transaction:
                with pytest.raises(ValueError, match="another client"):
                    await Queue(world.zk, "/other").put_in(transaction, b"foreign")
                await queue.put_in(transaction, b"job")
                assert await queue.size() == 0
            assert transaction.results == [f"{PATH}/entries/entry-100-0000000000"]
            with pytest.raises(RuntimeError, match="already committed"):
                await queue.put_in(transaction, b"late")

        await with_transaction(zk, use)
        assert await take_all(queue) == [b"job"]
        assert await zk.exists("/other") is None


@each_layout
async def test_several_items_and_queues_commit_together_or_not_at_all(layout):
    async with open_world(0) as world:
        first, second = a_queue(world.zk, layout, "/new/a"), a_queue(world.zk, layout, "/new/b")

        async def enqueue():
            async with world.zk.transaction() as transaction:
                await first.put_in(transaction, b"low", 9)
                await first.put_in(transaction, "high", 1)
                await second.put_in(transaction, b"one", delay=5)
                await second.put_in(transaction, b"two", delay=6)
                transaction.create("/marker")

        await enqueue()
        with pytest.raises(coord.NodeExists):
            await enqueue()
        assert (await take_all(first), await take_all(second)) == ([b"high", b"low"], [])
        await trio.sleep(7)
        assert await take_all(second) == [b"one", b"two"]


@pytest.mark.slow
@each_layout
async def test_a_delayed_item_wakes_an_idle_consumer(layout):
    async with open_world(1) as world, trio.open_nursery() as nursery:

        async def produce():
            await trio.sleep(100)
            async with world.zk.transaction() as transaction:
                await a_queue(world.zk, layout).put_in(transaction, b"job", delay=5)

        began = trio.current_time()
        nursery.start_soon(produce)
        async with a_queue(world.members[0].zk, layout).take(timeout=200):
            assert 105 <= trio.current_time() - began < 105.1


@pytest.mark.sampled
@each_layout
@pytest.mark.parametrize("with_transaction", KINDS)
async def test_a_vanished_queue_fails_the_commit(with_transaction, layout):
    async with open_world(0) as world:
        zk, queue = world.zk, a_queue(world.zk, layout)

        async def use(transaction):
            transaction.create("/marker")
            await queue.put_in(transaction, b"first")
            await zk.delete_recursive(PATH)
            with pytest.raises(coord.NoNode, match=PATH):
                await transaction.commit()

        await with_transaction(zk, use)
        async with zk.transaction() as transaction:
            transaction.create("/marker")
            await queue.put_in(transaction, b"second")
        assert await take_all(queue) == [b"second"]


async def test_a_former_holder_enqueues_nothing():
    async with open_world(0) as world:
        queue = Queue(world.zk, PATH)
        async with Lock(world.zk, "/lock") as grant:
            transaction = grant.transaction()
            await queue.put_in(transaction, b"job")
        with pytest.raises(LockLost):
            await transaction.commit()
        assert await queue.size() == 0


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["swallow_reply", "lose_request"])
@pytest.mark.parametrize("op", [Op.EXISTS, Op.SET_DATA, Op.MULTI])
async def test_a_stage_hands_over_its_result_once_despite_a_lost_connection(op, fault):
    async with open_world(1) as world:
        member = world.members[0]
        source, target = Queue(member.zk, "/source"), Queue(member.zk, "/target")
        await source.put(b"job")
        async with source.take() as item, item.consume() as transaction:
            await world.settle()
            getattr(member.proxy, fault)(op)
            await target.put_in(transaction, b"result", delay=1)
        assert member.proxy.lost.is_set()
        await trio.sleep(2)
        assert (await source.size(), await take_all(target)) == (0, [b"result"])


@pytest.mark.slow
async def test_a_cancelled_call_leaves_the_transaction_unchanged():
    async with open_world(0) as world:
        transaction, lengths = world.zk.transaction(), []

        async def check():
            lengths.append(len(transaction))
            if await world.zk.exists(PATH):
                await world.zk.delete_recursive(PATH)

        await cancel_everywhere(lambda: Queue(world.zk, PATH).put_in(transaction, b"", delay=1), check)
        assert len(lengths) > 2
        assert lengths == [0] * (len(lengths) - 1) + [3]


async def test_a_commit_during_the_call_does_not_drop_the_item_silently():
    async with open_world(0) as world:

        async def use(transaction):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(transaction.commit)
                with pytest.raises(RuntimeError, match="already committed"):
                    await Queue(world.zk, PATH).put_in(transaction, b"job", delay=1)

        await of_a_consumption(world.zk, use)


async def test_a_producer_needs_only_the_permission_to_create():
    async with open_world(0) as world:
        await world.zk.create(PATH)
        only_create = [coord.OPEN_ACL[0]._replace(perms=4)]
        await world.zk.create(f"{PATH}/entries", acl=only_create)
        await world.zk.set_acl(PATH, coord.READ_ACL)
        async with world.zk.transaction() as transaction:
            await Queue(world.zk, PATH).put_in(transaction, b"job")
        assert (await world.zk.get(transaction.results[0]))[0] == b"job"


async def test_bad_input_adds_nothing():
    async with open_world(0) as world:
        queue, transaction = Queue(world.zk, PATH), world.zk.transaction()
        await queue.put(b"")
        with pytest.raises(TypeError, match="expected a transaction, got bytes"):
            await queue.put_in(b"job", transaction)
        with pytest.raises(ValueError, match="priority must be"):
            await queue.put_in(transaction, b"job", 1000)
        with pytest.raises(ValueError, match="delay must be"):
            await queue.put_in(transaction, b"job", delay=-1)
        with pytest.raises(LayoutConflict):
            await a_queue(world.zk, CURATOR).put_in(transaction, b"job")
        assert len(transaction) == 0
