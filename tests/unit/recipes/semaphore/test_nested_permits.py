"""A task that holds permits and asks for more must not wait forever behind a waiter that needs them."""

from __future__ import annotations

from contextlib import AsyncExitStack, asynccontextmanager, suppress
from uuid import uuid4

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

import coord
from coord.internal.tasks import background_task
from coord.recipes.semaphore.demand import Demand
from coord.recipes.semaphore.layout import is_named_like_permit
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Semaphore
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.contenders import fail_if_stuck, until_waiting

PATH = "/permits"
REFUSAL = "this task already holds or is waiting for .* an earlier waiter needs those permits"
layouts = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


async def enter(block):
    async with block:
        pass


class Others:
    """Tasks of another client that use the semaphore. The test ends when all of them have been served."""

    def __init__(self, zk, nursery, limit, layout):
        self.semaphore = Semaphore(zk, PATH, limit, layout=layout)
        self._zk, self._nursery = zk, nursery

    async def hold(self, permits=1, *, then_wants=0, **options):
        """Hold `permits` until the returned event is set. Then ask for `then_wants` more, and release all."""
        proceed = trio.Event()

        async def run(task_status):
            async with self.semaphore.acquire(permits):
                task_status.started()
                await proceed.wait()
                if then_wants:
                    with suppress(trio.TooSlowError):
                        await enter(self.semaphore.acquire(then_wants, **options))

        await self._nursery.start(run)
        return proceed

    async def want(self, permits, *, position=1):
        self._nursery.start_soon(enter, self.semaphore.acquire(permits))
        await self.until_queued(position)

    async def until_queued(self, count):
        await until_waiting(self._zk, self.semaphore._paths.queue, count)

    def set_when_queued(self, count, event):
        async def run():
            await self.until_queued(count)
            await trio.sleep(0.2)  # time in which the last waiter could be refused
            event.set()

        self._nursery.start_soon(run)


@asynccontextmanager
async def open_others(hosts, limit, layout=KAZOO):
    async with (
        background_task(fail_if_stuck),
        coord.connect(hosts, timeout=30) as zk,
        trio.open_nursery() as nursery,
    ):
        yield Others(zk, nursery, limit, layout)


@layouts
@pytest.mark.parametrize(("limit", "held", "wanted"), [(2, 1, 2), (5, 2, 4)])
async def test_a_wait_behind_a_waiter_that_needs_our_permits_is_refused(
    hosts, zk, layout, limit, held, wanted
):
    semaphore = Semaphore(zk, PATH, limit, layout=layout)
    async with open_others(hosts, limit, layout) as others, semaphore.acquire(held) as outer:
        await others.want(wanted)
        with pytest.raises(RuntimeError, match=REFUSAL):
            await enter(Semaphore(zk, PATH, limit, layout=layout))
        await outer.verify()
        await others.until_queued(1)


async def test_that_waiter_need_not_be_the_head_or_our_predecessor(hosts, zk):
    semaphore = Semaphore(zk, PATH, 3)
    async with open_others(hosts, 3) as others, semaphore:
        release = await others.hold(2)
        for position, permits in enumerate((1, 3, 1), 1):
            await others.want(permits, position=position)
        with pytest.raises(RuntimeError, match=REFUSAL):
            await enter(semaphore)
        release.set()


@layouts
@pytest.mark.parametrize("tasks", [2, 3])
async def test_of_the_holders_that_all_want_another_permit_only_one_is_refused(zk, layout, tasks):
    semaphore = Semaphore(zk, PATH, tasks, layout=layout)
    holding = []
    outcomes = []
    all_hold = trio.Event()

    async def nest():
        async with semaphore as outer:
            holding.append(outer)
            if len(holding) == tasks:
                all_hold.set()
            await all_hold.wait()
            try:
                await enter(semaphore)
                outcomes.append("granted")
            except RuntimeError:
                outcomes.append("refused")

    async with background_task(fail_if_stuck), trio.open_nursery() as nursery:
        for _ in range(tasks):
            nursery.start_soon(nest)
    assert outcomes == ["refused"] + ["granted"] * (tasks - 1)


@pytest.mark.sampled
@layouts
@pytest.mark.parametrize(("limit", "theirs", "wanted"), [(2, 1, 1), (3, 2, 2), (4, 1, 3)])
async def test_a_wait_behind_a_waiter_that_others_can_serve_is_granted(
    hosts, zk, layout, limit, theirs, wanted, caplog
):
    semaphore = Semaphore(zk, PATH, limit, layout=layout)
    async with open_others(hosts, limit, layout) as others, semaphore:
        release = await others.hold(theirs)
        await others.want(wanted)
        others.set_when_queued(2, release)
        await enter(semaphore)
    assert not caplog.messages


async def test_a_waiter_behind_us_does_not_matter(hosts, zk):
    semaphore = Semaphore(zk, PATH, 2)
    async with open_others(hosts, 2) as others, trio.open_nursery() as nursery, semaphore:
        release = await others.hold()
        await others.want(1)

        async def want_all():
            await others.until_queued(2)
            await others.want(2, position=3)
            await others.semaphore.set_limit(3)  # each change makes the nested waiter examine the queue
            release.set()

        nursery.start_soon(want_all)
        await enter(semaphore)


async def test_the_permits_of_a_waiter_with_a_timeout_can_serve_those_ahead_of_it(hosts, zk):
    semaphore = Semaphore(zk, PATH, 3)
    async with open_others(hosts, 3) as others, semaphore:
        nesting = [await others.hold(then_wants=1), await others.hold(then_wants=1, timeout=2)]
        for position, proceed in enumerate(nesting, 1):
            proceed.set()
            await others.until_queued(position)
        await enter(semaphore)


async def test_a_bounded_wait_only_gets_a_warning(hosts, zk, caplog):
    semaphore = Semaphore(zk, PATH, 2)
    async with open_others(hosts, 2) as others, semaphore:
        await others.want(2)
        with pytest.raises(trio.TooSlowError):
            await enter(semaphore.acquire(timeout=1))
        with trio.move_on_after(1) as deadline:
            await enter(semaphore)
        assert deadline.cancelled_caught
        with pytest.raises(trio.WouldBlock):
            await enter(semaphore.acquire(wait=False))
    assert caplog.text.count(f"{PATH} will never be granted") == 2


async def test_the_permits_of_another_semaphore_do_not_count(hosts, zk):
    async with open_others(hosts, 2) as others, Semaphore(zk, "/other", 2):
        release = await others.hold()
        await others.want(2)
        others.set_when_queued(2, release)
        await enter(Semaphore(zk, PATH, 2))


async def test_the_current_limit_decides(hosts, zk):
    """Our object has last seen a limit of 2, with which the waiter would need our permit."""
    semaphore = Semaphore(zk, PATH, 2)
    async with open_others(hosts, 3) as others, semaphore:
        await others.semaphore.set_limit(3)
        release = await others.hold()
        await others.want(2)
        others.set_when_queued(2, release)
        await enter(semaphore)


@pytest.mark.parametrize(("lowered", "is_refused"), [(2, True), (0, False)])
async def test_a_limit_that_is_lowered_during_the_wait(hosts, zk, lowered, is_refused):
    """A limit of 0 only pauses the semaphore."""
    semaphore = Semaphore(zk, PATH, 3)
    async with open_others(hosts, 3) as others, trio.open_nursery() as nursery, semaphore:
        release = await others.hold()
        await others.want(2)

        async def lower_for_a_while():
            await others.until_queued(2)
            await trio.sleep(0.2)
            await others.semaphore.set_limit(lowered)
            await trio.sleep(1)
            await others.semaphore.set_limit(3)
            release.set()

        nursery.start_soon(lower_for_a_while)
        async with AsyncExitStack() as stack:
            if is_refused:
                stack.enter_context(pytest.raises(RuntimeError, match=REFUSAL))
            await enter(semaphore)


@layouts
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_waiter_finds_its_znode_without_the_reply(hosts, zk, layout, is_cancelled):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        semaphore = Semaphore(client, PATH, 2, layout=layout)
        await enter(semaphore)
        proxy.swallow_reply(Op.CREATE2, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(enter, semaphore.acquire(2))
            await until(proxy.lost.is_set, "the reply is lost")
            if is_cancelled:
                nursery.cancel_scope.cancel()
            proxy.reopen()
        await client.janitor.idle()
        assert await semaphore.contenders() == []


@layouts
@given(wanted=st.integers(1, 2**24 - 1), held=st.integers(0, 2**24 - 1), is_unbounded=st.booleans())
def test_a_name_has_the_demand_and_keeps_its_format(layout, wanted, held, is_unbounded):
    demand = Demand(wanted, held, is_unbounded)
    name = f"{layout.prefix(demand.in_guid(uuid4()))}0000000007"
    assert Demand.of_name(name) == demand
    assert is_named_like_permit(name)
    assert Demand.of_name(f"{layout.prefix(uuid4())}0000000007") == Demand()
