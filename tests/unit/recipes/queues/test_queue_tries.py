"""Queue items that keep failing are delayed or dead-lettered, and do not block the others."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

import contextlib
import math
import time

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import Client
from coord.recipes.base.wall_time import server_time
from coord.recipes.queues.backoff import NextItem, retry_delay
from coord.recipes.queues.choice import EntryState, ItemChooser
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Layout, Queue
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.faults import cancel_everywhere, open_world

PATH, LOCKS = "/tasks", "/tasks-locks"

each_layout = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


def a_queue(zk: Client, layout: Layout = KAZOO, tries: int | None = None) -> Queue:
    return Queue(zk, PATH, layout=layout, lock_path=LOCKS if layout == CURATOR else None, tries=tries)


class Failed(Exception):
    """The exception of a failing handler."""


async def fail(queue: Queue, *, wait: bool = True) -> int:
    """Take an item and fail with it; returns the number of this try."""
    with pytest.raises(Failed):
        async with queue.take(wait=wait) as item:
            raise Failed
    return item.tries


@pytest.mark.slow
@each_layout
async def test_a_failing_item_is_delayed_and_the_others_are_taken_first(
    autojump_clock: MockClock, layout: Layout
) -> None:
    async with open_world(0) as world:
        zk = world.zk
        queue = a_queue(zk, layout)
        bad = await queue.put(b"bad", 1)
        await queue.put_all([b"good", b"good"], 2)
        log: list[tuple[bytes, float]] = []
        began = trio.current_time()
        while len(log) < 9:
            try:
                async with queue.take() as item:
                    log.append((item.data, round(trio.current_time() - began)))
                    if item.data == b"bad":
                        raise Failed
            except Failed:
                pass
        assert [data for data, _ in log] == [b"bad"] * 3 + [b"good"] * 2 + [b"bad"] * 4
        assert [when for _, when in log[5:]] == [1, 3, 7, 15]
        assert item.name == bad
        assert await queue.size() == 1


async def test_other_libraries_consumers_see_unchanged_data(autojump_clock: MockClock) -> None:
    async with open_world(0) as world:
        zk = world.zk
        queue = a_queue(zk)
        name = await queue.put(b"\x00 bad")
        assert [await fail(queue) for _ in range(5)] == [1, 2, 3, 4, 5]
        assert (await zk.get(f"{PATH}/entries/{name}"))[0] == b"\x00 bad"
        assert await zk.children(f"{PATH}/entries") == [name]
        assert await zk.children(f"{PATH}/taken") == []


async def test_without_waiting_a_delayed_item_is_taken(zk: Client) -> None:
    await a_queue(zk).put_all([b"one", b"two"])
    for number in range(4):
        for _ in range(2):
            assert await fail(a_queue(zk), wait=False) >= number
    await a_queue(zk).put(b"good", 500)
    async with a_queue(zk).take(wait=False) as item:
        assert item.data == b"good"


async def test_a_new_consumer_follows_virtual_time(autojump_clock: MockClock) -> None:
    async with open_world(0) as world:
        await trio.sleep(60)  # The server's clock is now ahead of the real time.
        await a_queue(world.zk).put(b"bad")
        for _ in range(4):
            await fail(a_queue(world.zk), wait=False)
        await trio.sleep(5)
        began = trio.current_time()
        async with a_queue(world.zk).take():
            assert trio.current_time() - began < 1


async def test_a_mock_clock_does_not_move_a_real_servers_time(autojump_clock: MockClock) -> None:
    before = server_time()
    await trio.sleep(3600)
    assert before <= server_time() <= time.time()


async def test_another_consumer_delays_it_too(autojump_clock: MockClock) -> None:
    async with open_world(0) as world:
        zk = world.zk
        await a_queue(zk).put(b"bad")
        for _ in range(6):
            await fail(a_queue(zk))
        other = a_queue(zk)
        with pytest.raises(trio.TooSlowError):
            async with other.take(timeout=7):
                pytest.fail("it was taken")
        async with other.take(timeout=1.1):
            pass


@pytest.mark.slow
async def test_a_crash_counts_like_a_failure(autojump_clock: MockClock) -> None:
    async with open_world(1) as world:
        await a_queue(world.zk).put(b"kills")

        async def consume(client: Client) -> None:
            async with a_queue(client, tries=3).take():
                taken.set()
                await trio.sleep_forever()

        for _ in range(3):
            member, taken = world.members[0], trio.Event()
            member.start(consume, member.zk)
            await taken.wait()
            await world.crash(member)
        await world.heal()
        with pytest.raises(trio.WouldBlock):
            async with a_queue(world.zk, tries=3).take(wait=False):
                pytest.fail("taken once more")
        assert [node.data for node in (await a_queue(world.zk).aside()).values()] == [b"kills"]


@each_layout
async def test_items_are_set_aside_and_put_back(zk: Client, layout: Layout) -> None:
    queue = a_queue(zk, layout, tries=2)
    assert await queue.aside() == {}
    names = await queue.put_all([b"one", b"two"], 7)
    raw = []
    for _ in names:
        for number in (1, 2):
            with pytest.raises(Failed):
                async with queue.take() as item:
                    assert item.tries == number
                    raw.append(item.raw)
                    raise Failed
    assert await queue.size() == 0
    aside = await queue.aside()
    assert [name.partition(".")[0] for name in aside] == names
    assert [node.data for node in aside.values()] == raw[::2]
    await queue.put(b"three", 7)
    await queue.put(b"four", 8)
    for name in aside:
        await queue.put_back(name)
    with pytest.raises(coord.NoNode):
        await queue.put_back(name)
    with pytest.raises(ValueError, match="not the name"):
        await queue.put_back("nonsense")
    assert await queue.aside() == {}
    seen = []
    while await queue.size():
        async with queue.take() as item:
            seen.append((item.data, item.tries))
    assert seen == [(b"three", 1), (b"one", 1), (b"two", 1), (b"four", 1)]


async def test_a_handler_can_set_an_item_aside(zk: Client) -> None:
    queue = a_queue(zk)
    name = await queue.put(b"nonsense")
    async with queue.take() as item:
        await item.set_aside()
        assert item.consumed
    assert (await queue.size(), await zk.children(f"{PATH}/taken")) == (0, [])
    ((kept, node),) = (await queue.aside()).items()
    assert (kept.partition(".")[0], node.data) == (name, b"nonsense")


async def test_an_item_that_is_held_is_not_set_aside(zk: Client) -> None:
    """A consumer tries that with a list from before the item was taken."""
    queue = a_queue(zk, tries=1)
    name = await queue.put(b"one")
    async with a_queue(zk).take() as item:
        entry = coord.Node(*await zk.get(f"{PATH}/entries/{name}"))
        assert await queue._dead_letters.add(name, *entry, tries=1)
        await item.verify()
    assert await queue.aside() == {}


async def test_an_item_that_may_not_be_written_can_be_taken(zk: Client) -> None:
    await a_queue(zk).put(b"")
    async with a_queue(zk).take():
        pass

    await zk.create(f"{PATH}/entries/entry-100-", b"one", acl=coord.READ_ACL, sequential=True)
    for _ in range(5):
        assert await fail(a_queue(zk)) == 1
    async with a_queue(zk).take() as item:
        assert item.data == b"one"


async def test_after_a_lost_reply_an_item_is_put_back_once(hosts: str, zk: Client) -> None:
    await a_queue(zk, tries=1).put(b"one")
    await fail(a_queue(zk, tries=1))
    (name,) = await a_queue(zk).aside()
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.swallow_reply(Op.MULTI)
        await a_queue(client).put_back(name)
        assert proxy.lost.is_set()
    assert (await a_queue(zk).size(), await a_queue(zk).aside()) == (1, {})


@pytest.mark.slow
async def test_cancelled_at_any_step_an_item_is_in_one_place(autojump_clock: MockClock) -> None:
    async with open_world(1) as world:
        zk = world.members[0].zk

        async def attempt() -> None:
            queue = a_queue(zk)
            async with queue.take(wait=False) as item:
                await item.set_aside()
            (name,) = await queue.aside()
            await queue.put_back(name)

        async def check() -> None:
            await zk.janitor.idle()
            queue = a_queue(world.zk)
            aside = await queue.aside()
            assert await queue.size() + len(aside) == 1
            for name in aside:
                await queue.put_back(name)

        await a_queue(world.zk).put(b"one")
        assert await cancel_everywhere(attempt, check) > 20


async def test_invalid_arguments_are_refused(zk: Client) -> None:
    with pytest.raises(ValueError, match="tries must be at least 1"):
        Queue(zk, PATH, tries=0)
    with pytest.raises(ValueError, match="lock_path"):
        await Queue(zk, PATH, layout=CURATOR).aside()


def test_the_delay_doubles_up_to_the_longest() -> None:
    assert [retry_delay(tries, 10) for tries in range(9)] == [0, 0, 0, 1, 2, 4, 8, 10, 10]
    assert retry_delay(2**31, 3600) == 3600
    assert retry_delay(2**31, 0) == 0


def test_clock_skew_never_lengthens_the_retry_delay() -> None:
    """If the server's clock is behind, an item is retried too early. If it is ahead, the delay is at most as
    long as usual."""
    for age, due in ((0, 512), (3600, 512 - 3600), (-3600, 512)):
        assert (
            ItemChooser(None, 3600, NextItem.FRESH, 0).due_time("one", EntryState("id", 12, age), now=0)
            == due
        )


@pytest.mark.slow
@each_layout
async def test_cancelled_at_any_step_only_blocks_that_began_are_tries(
    autojump_clock: MockClock, layout: Layout
) -> None:
    async with open_world(1) as world:
        zk, tries = world.members[0].zk, []
        queue = Queue(
            zk, PATH, layout=layout, lock_path=LOCKS if layout == CURATOR else None, longest_delay=0
        )
        await queue.put(b"one")

        async def attempt() -> None:
            with contextlib.suppress(Failed):
                async with queue.take() as item:
                    tries.append(item.tries)
                    raise Failed

        assert await cancel_everywhere(attempt, zk.janitor.idle) > 20
        assert tries == list(range(1, len(tries) + 1))


async def test_the_timeout_limits_the_wait_for_an_item_and_not_the_claim(autojump_clock: MockClock) -> None:
    async with open_world(1) as world:
        queue = a_queue(world.members[0].zk, tries=1)
        await queue.put(b"one")
        async with queue.take(timeout=0) as item:
            assert item.tries == 1
        began = trio.current_time()
        with pytest.raises(trio.TooSlowError, match="had no item within 2 s"):
            async with queue.take(timeout=2):
                pytest.fail("there is no item")
        assert trio.current_time() - began == pytest.approx(2)
        with pytest.raises(ValueError, match="timeout"):
            async with queue.take(timeout=-0.5):
                pytest.fail("the timeout is negative")


async def test_an_item_that_was_read_before_a_refund_is_not_set_aside(hosts: str, zk: Client) -> None:
    """The slow consumer sees the version of a claim that is about to be refunded."""
    name, queue = await a_queue(zk).put(b"one"), a_queue(zk, tries=1)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as slow:
        arrived = proxy.hold(Op.GET_DATA)

        async def take() -> None:
            async with a_queue(slow, tries=1).take() as item:
                assert item.tries == 1

        async with trio.open_nursery() as nursery:
            nursery.start_soon(take)
            with time_limit("the slow consumer's read"):
                await arrived.wait()
            claim = await queue._claimer().claim_next(math.inf, wait=True)
            proxy.let_pass()
            arrived = proxy.hold(Op.EXISTS)
            with time_limit("the slow consumer's next request"):
                await arrived.wait()
            await queue._claimer().refund(name, claim.version, claim.lock.path, claim.lock.attempt_id)
            proxy.let_pass()
    assert (await queue.size(), await queue.aside()) == (0, {})


async def test_a_claim_that_is_cancelled_without_a_connection_is_refunded_later(
    hosts: str, zk: Client
) -> None:
    await a_queue(zk).put(b"one")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as consumer:
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        with trio.move_on_after(3):
            async with a_queue(consumer).take():
                pytest.fail("the reply to the claim was lost")
        assert proxy.lost.is_set()
        proxy.reopen()
        with time_limit("the item, after the refund"):
            async with a_queue(zk).take() as item:
                assert item.tries == 1
