"""An operator counts, lists and repairs a queue, and a former holder cannot write."""

from __future__ import annotations

from contextlib import AsyncExitStack, nullcontext, suppress

import pytest
import trio

import coord
from coord.testing import embedded_ensemble
from coord.wire.records import Op
from recipes import CURATOR, ItemLost, Lock, Queue, QueueStatus
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy

PATH = "/tasks"
OPTIONS = {"kazoo": {}, "curator": {"layout": CURATOR, "lock_path": "/locks"}}
each_layout = pytest.mark.parametrize("options", OPTIONS.values(), ids=OPTIONS)


async def set_aside(queue, count):
    await queue.put_all([b"bad"] * count)
    for _ in range(count):
        async with queue.take() as item:
            await item.set_aside()


@each_layout
async def test_status_counts_each_kind_of_item(zk, options):
    queue = Queue(zk, PATH, **options)
    await set_aside(queue, 1)
    await queue.put_all([b"1", b"2", b"3"])
    await queue.put_all([b"later"] * 4, delay=3600)
    async with queue.take() as item:
        status = await queue.status()
        (held,) = await queue.held()
        assert held == (await queue.pending(1))[0]
    assert status == QueueStatus(waiting=2, held=1, delayed=4, aside=1, oldest_age=status.oldest_age)
    assert 0 <= held.held_for <= status.oldest_age + 60 < 600
    assert (held.name, held.session_id, held.tries) == (item.name, zk.session.id, 1)
    assert (await queue.pending(1))[0].session_id is None


@each_layout
async def test_looking_creates_nothing(zk, options):
    queue = Queue(zk, PATH, **options)
    before = await zk.exists("/")
    assert await queue.status() == QueueStatus(0, 0, 0, 0, None)
    assert (await queue.held(), await queue.aside(1), await queue.put_back_all()) == ([], {}, 0)
    assert await zk.exists("/") == before


async def test_without_a_lock_path_held_items_are_unknown(zk):
    queue = Queue(zk, PATH, layout=CURATOR)
    name = await queue.put(b"1")
    status = await queue.status()
    assert (status.waiting, status.held, status.aside) == (1, None, None)
    for call in (queue.held, lambda: queue.force_release(name)):
        with pytest.raises(ValueError, match="lock_path is required"):
            await call()


@each_layout
async def test_dead_letters_are_logged_listed_removed_and_put_back(zk, options, caplog):
    queue = Queue(zk, PATH, **options)
    await set_aside(queue, 3)
    assert len(caplog.messages) == 3
    (first,) = await queue.aside(1)
    assert f"{first.partition('.')[0]} of {PATH} to the dead letters after 1 try" in caplog.messages[0]
    assert await queue.aside(0) == {}
    assert [await queue.remove_aside(first) for _ in range(2)] == [True, False]
    for name in ("other", f"{first}/child"):
        with pytest.raises(ValueError, match="name of a"):
            await queue.remove_aside(name)
    assert await queue.put_back_all() == 2
    assert (await queue.size(), await queue.aside()) == (2, {})


@each_layout
async def test_force_release_takes_the_item_from_the_named_session_only(zk, options):
    queue = Queue(zk, PATH, **options)
    name = await queue.put(b"1")
    assert not await queue.force_release(name)
    async with queue.take():
        assert not await queue.force_release(name, session_id=zk.session.id + 1)
    name = await queue.put(b"2")
    with pytest.raises(ItemLost):  # noqa: PT012  # a block is tested
        async with queue.take():
            with trio.CancelScope(shield=True):
                assert await queue.force_release(name, session_id=zk.session.id)
            await trio.sleep_forever()
    async with queue.take(wait=False) as item:
        assert item.tries == 2


@pytest.mark.parametrize("method", ["transaction", "consume"])
@pytest.mark.parametrize("successor", ["coord", "another library"])
async def test_the_server_rejects_the_late_transaction_of_a_former_holder(hosts, zk, method, successor):
    async def replace_holder(is_sent):
        await is_sent.wait()
        assert await Queue(zk, PATH).force_release(name)
        async with AsyncExitStack() as stack:
            if successor == "coord":
                await stack.enter_async_context(Queue(zk, PATH).take())
            else:
                await zk.create(f"{PATH}/taken/{name}", b"its id", ephemeral=True)
            proxy.let_pass()
            await trio.sleep_forever()

    name = await Queue(zk, PATH).put(b"1")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as far, trio.open_nursery() as nursery:
        with pytest.raises(ItemLost):  # noqa: PT012  # a block is tested
            async with Queue(far, PATH).take() as item:
                nursery.start_soon(replace_holder, proxy.hold(Op.MULTI))
                with trio.CancelScope(shield=True):
                    async with getattr(item, method)() as transaction:
                        transaction.create("/result")
        assert await zk.exists("/result") is None
        assert await zk.exists(f"{PATH}/taken/{name}")
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("is_released", [True, False])
async def test_the_fence_holds_on_a_lagging_member(autojump_clock, is_released):
    async def operate(task_status):
        async with AsyncExitStack() as stack:
            async with lagging(follower):
                await near.set(f"{PATH}/entries/{name}", b"1")
                if is_released:
                    await Queue(near, PATH).force_release(name)
                    await stack.enter_async_context(Queue(near, PATH).take())
                task_status.started()
                await trio.sleep(1)
            await has_ended.wait()

    has_ended = trio.Event()
    async with embedded_ensemble() as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as near,
            coord.connect(follower.connect_string, timeout=30) as far,
            trio.open_nursery() as nursery,
        ):
            name = await Queue(far, PATH).put(b"1")
            with pytest.raises(ItemLost) if is_released else nullcontext():
                async with Queue(far, PATH).take() as item:
                    await nursery.start(operate)
                    with trio.CancelScope(shield=True):
                        async with item.transaction() as transaction:
                            transaction.create("/result")
            assert bool(await near.exists("/result", linearizable=True)) != is_released
            has_ended.set()


@each_layout
async def test_a_write_to_the_entry_does_not_cost_the_holder_its_item(zk, options):
    queue = Queue(zk, PATH, **options)
    name = await queue.put(b"1")
    entry = f"{PATH}/{name}" if options else f"{PATH}/entries/{name}"
    async with queue.take() as item:
        await zk.set(entry, item.raw)
        for number in range(2):
            async with item.transaction() as transaction:
                transaction.set(entry, item.raw)
                transaction.create(f"/step-{number}")
            assert transaction.results[1] == f"/step-{number}"
        async with item.consume() as transaction:
            transaction.create("/result")
        async with item.transaction() as transaction:
            transaction.create("/afterwards")
    assert await queue.size() == 0


@pytest.mark.parametrize("method", ["transaction", "consume"])
async def test_a_write_has_the_data_of_the_moment_at_which_it_is_added(zk, method):
    queue = Queue(zk, PATH)
    await queue.put(b"1")
    buffer = bytearray(b"one")
    async with queue.take() as item, getattr(item, method)() as transaction:
        transaction.create("/created", buffer, acl=iter(coord.OPEN_ACL))
        transaction.create("/set")
        transaction.set("/set", buffer)
        buffer[:] = b"two"
    assert [(await zk.get(path))[0] for path in ("/created", "/set")] == [b"one", b"one"]


async def test_a_holder_that_may_not_read_its_entry_can_still_write(zk):
    queue = Queue(zk, PATH)
    name = await queue.put(b"1")
    async with queue.take() as item:
        await zk.set_acl(
            f"{PATH}/entries/{name}", [coord.ACL(coord.Perms.WRITE, coord.Id("world", "anyone"))]
        )
        async with item.transaction() as transaction:
            transaction.create("/result")
    assert await queue.size() == 0


async def test_force_release_never_deletes_an_entry(zk):
    queue = Queue(zk, PATH, layout=CURATOR, lock_path="/locks")
    name = await queue.put(b"1")
    async with queue.take() as item:
        with pytest.raises(ValueError, match="is persistent"):
            await Queue(zk, "/locks", layout=CURATOR, lock_path=PATH).force_release(name)
        await item.verify()
        assert await queue.size() == 1


@pytest.mark.slow
async def test_remembered_entries_that_were_deleted_are_skipped_in_batches(hosts, zk):
    names = await Queue(zk, PATH).put_all([b"bad"] * 300 + [b"good"] * 300)
    async with zk.transaction() as transaction:
        for name in names[:300] * 14:
            transaction.set(f"{PATH}/entries/{name}", b"bad")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        queue = Queue(client, PATH)
        await attempt(queue)
        async with zk.transaction() as transaction:
            for name in names[301:]:
                transaction.delete(f"{PATH}/entries/{name}")
        name = await queue.put(b"good")
        before = len(proxy.requests)
        assert (await attempt(queue)).name == name
        assert len(proxy.requests) - before < 40


async def test_a_failed_write_raises_its_own_error_and_keeps_the_item(zk):
    queue = Queue(zk, PATH)
    await queue.put(b"1")
    async with queue.take() as item:
        transaction = item.transaction()
        with pytest.raises(coord.BadArguments):
            transaction.create("relative")
        transaction.delete("/missing")
        with pytest.raises(coord.NoNode) as failure:
            await transaction.commit()
        assert isinstance(failure.value.results[1], coord.NoNode)
    assert await queue.size() == 0


@pytest.mark.parametrize("kind", ["consume", "transaction", "lock"])
@pytest.mark.parametrize("moment", ["during", "after"])
async def test_a_write_cannot_be_added_to_a_committed_transaction(zk, kind, moment):
    queue = Queue(zk, PATH)
    await queue.put(b"1")
    async with Lock(zk, "/lock") as grant, queue.take() as item, trio.open_nursery() as nursery:
        transaction = grant.transaction() if kind == "lock" else getattr(item, kind)()

        async def commit(task_status):
            task_status.started()
            await transaction.commit()

        await (nursery.start(commit) if moment == "during" else transaction.commit())
        with pytest.raises(RuntimeError, match="already committed"):
            transaction.create("/late")


# -- items that cannot be counted or moved, and names that are reused -------------------------------------

READ_ONLY = [coord.ACL(coord.Perms.READ, coord.Id("world", "anyone"))]


async def attempt(queue, **limit):
    """Take an item, and fail unless it is good."""
    with suppress(KeyError):
        async with queue.take(**limit) as item:
            if item.data != b"good":
                raise KeyError
    return item


@pytest.mark.parametrize("tries", [None, 4])
async def test_an_item_that_cannot_be_written_backs_off_with_one_warning(zk, caplog, tries):
    queue = Queue(zk, PATH, tries=tries)
    for name in await queue.put_all([b"bad", b"good"]):
        await zk.set_acl(f"{PATH}/entries/{name}", READ_ONLY)
    began = trio.current_time()
    items = [await attempt(queue, timeout=10) for _ in range(5)]
    assert [(item.data, item.tries) for item in items] == [
        (b"bad", 1),
        (b"bad", 2),
        (b"bad", 3),
        (b"good", 1),
        (b"bad", 4),
    ]
    assert trio.current_time() - began >= 1
    assert len([message for message in caplog.messages if "cannot be stored" in message]) == 1
    assert len(await queue.aside()) == (tries is not None)


@pytest.mark.slow
@pytest.mark.parametrize("refusal", ["parent", "missing parent"])
async def test_items_that_cannot_be_moved_block_nobody_and_are_moved_after_the_repair(zk, caplog, refusal):
    producer = Queue(zk, PATH)
    await producer.put_all([b"bad"] * 5)
    for _ in range(15):
        await attempt(producer)
    await producer.put_all([b"good"] * 5)
    protected = f"{PATH}/aside" if refusal == "parent" else PATH
    await zk.ensure_path(protected)
    await zk.set_acl(
        protected, [coord.ACL(coord.Perms.READ | coord.Perms.ADMIN, coord.Id("world", "anyone"))]
    )
    await trio.sleep(2)
    queue = Queue(zk, PATH, tries=3)
    assert [(await attempt(queue, timeout=10)).data for _ in range(5)] == [b"good"] * 5
    assert len(caplog.messages) == 5
    await zk.set_acl(protected, [coord.ACL(coord.Perms.ALL, coord.Id("world", "anyone"))])
    for _ in range(5):
        await attempt(queue, timeout=10)
    assert len(await queue.aside()) == 5


@pytest.mark.slow
async def test_a_new_item_does_not_inherit_the_backoff_of_its_name(zk):
    queue = Queue(zk, PATH)
    old = await queue.put(b"bad")
    for _ in range(15):
        await attempt(queue, wait=False)
    await zk.delete(f"{PATH}/entries/{old}")
    await zk.delete(f"{PATH}/entries")
    assert await queue.put(b"good") == old
    assert (await attempt(queue, timeout=10)).data == b"good"
