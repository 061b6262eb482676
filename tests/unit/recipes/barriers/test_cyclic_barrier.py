"""The cyclic barrier: exactly `count` members pass each step together, and one failure breaks it for all."""

from __future__ import annotations

from array import array
from contextlib import AsyncExitStack, suppress

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

import coord
from coord import Client, Loss, Stat
from coord.recipes.cyclic_barrier import layout
from coord.recipes.errors import BadRecord
from coord.wire.records import Op
from recipes import KAZOO, BarrierBroken, BarrierLost, CyclicBarrier, DoubleBarrier, LayoutConflict
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.barriers.cyclic_workers import PATH, ROOT, Worker, group_of
from tests.unit.recipes.contenders import end_session, until_children
from tests.unit.recipes.faults import cancel_everywhere


async def until_present(zk: Client, count: int) -> None:
    await until_children(zk, ROOT + "/members", lambda names: len(names) == count)


async def until_arrived(zk: Client, count: int, counter: str = "waits") -> None:
    while True:
        with zk.watch() as watch:
            stat = await zk.exists(f"{ROOT}/{counter}", watch=watch)
            if stat and stat.version == count:
                return
            await watch.wait()


@pytest.fixture
async def far(hosts: str):
    """A client behind a proxy, and that proxy."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        yield client, proxy


def assert_broken(outcome: object, *texts: str) -> None:
    assert isinstance(outcome, BarrierBroken)
    assert [text for text in texts if text not in str(outcome)] == [], outcome


# -- groups and steps -----------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [1, 2, 5])
async def test_groups_pass_each_step_together_and_leave_a_few_znodes(zk: Client, count: int) -> None:
    barrier = CyclicBarrier(zk, PATH, count)
    events = []

    async def work() -> None:
        async with barrier as member:
            for step in range(3):
                events.append((step, member.index))
                await member.wait()

    async with trio.open_nursery() as nursery:
        for _ in range(3 * count):
            nursery.start_soon(work)
    batches = [sorted(events[start : start + count]) for start in range(0, len(events), count)]
    assert batches == [[(step, index) for index in range(count)] for step in range(3)] * 3
    assert sorted(await zk.children(ROOT)) == ["exits", "members", "state", "timeout", "waits"]
    assert await zk.children(ROOT + "/members") == []


async def test_a_dead_candidate_never_counts(hosts: str, zk: Client, far, nursery) -> None:
    client, proxy = far
    Worker(client, nursery, 2)
    await until_present(zk, 1)
    proxy.close()
    with pytest.raises(trio.TooSlowError, match=r"not all have confirmed the group: 1 missing \(member 0"):
        async with CyclicBarrier(zk, PATH, 2).enter(timeout=1):
            pytest.fail("the member has entered alone")
    workers = [Worker(zk, nursery, 2), Worker(zk, nursery, 2)]
    await until_present(zk, 3)
    await end_session(hosts, client)
    await until(lambda: all(worker.member for worker in workers))
    proxy.heal()
    nursery.cancel_scope.cancel()


async def test_a_candidate_that_dies_with_a_seat_costs_only_time(hosts, zk: Client, far, nursery) -> None:
    client, proxy = far
    Worker(client, nursery, 2)
    await until_present(zk, 1)
    proxy.close()
    first = Worker(zk, nursery, 2)
    await until_arrived(zk, 1)
    await end_session(hosts, client)
    second = Worker(zk, nursery, 2)
    for worker in (first, second):
        worker.tell("wait", "end")
    assert [await first.result(), await second.result()] == ["finished"] * 2
    proxy.heal()


async def test_a_timeout_of_entering_names_those_that_have_arrived(zk: Client, nursery) -> None:
    Worker(zk, nursery, 3, "early")
    await until_present(zk, 1)
    with pytest.raises(trio.TooSlowError, match=r"did not reach 3 members within 0 s: 2 arrived .*early"):
        async with CyclicBarrier(zk, PATH, 3).enter(timeout=0):
            pass
    Worker(zk, nursery, 3).tell("end")
    await until_present(zk, 2)
    with suppress(KeyError):
        async with CyclicBarrier(zk, PATH, 3).enter(timeout=0) as member:
            raise KeyError
    assert member.index == 2


# -- failures -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("others", ["wait", "end", None])
async def test_an_error_breaks_the_barrier_for_all(zk: Client, nursery, others) -> None:
    failing, *survivors = await group_of(nursery, zk, zk, zk)
    if others:
        for worker in survivors:
            worker.tell(others)
        await until_arrived(zk, 2, "waits" if others == "wait" else "exits")
    error = KeyError("shard\n7")
    failing.tell(error)
    assert await failing.result() is error
    for worker in survivors:
        assert_broken(await worker.result(), f"member {failing.member.index} ", "w0", r"KeyError('shard\n7')")
        assert worker.steps == 0


async def test_a_cancelled_member_breaks_the_barrier(zk: Client, nursery) -> None:
    failing, survivor = await group_of(nursery, zk, zk)
    failing.scope.cancel()
    assert await failing.result() == "cancelled"
    assert_broken(await survivor.result(), "w0", "was cancelled")


async def test_an_expired_member_is_reported_by_the_ring(hosts: str, zk: Client, far, nursery) -> None:
    failing, *survivors = await group_of(nursery, far[0], zk, zk)
    for worker in (failing, *survivors):
        worker.tell("wait")
    await until(lambda: failing.steps == 1)
    await end_session(hosts, far[0])
    assert type(await failing.result()) is BarrierLost
    for worker in survivors:
        assert_broken(await worker.result(), "w0", "is gone")


async def test_a_lost_grant_breaks_the_barrier_before_its_block_ends(zk: Client, far, nursery) -> None:
    client, proxy = far
    may_end = trio.Event()

    async def ignore_the_loss(member) -> None:
        with trio.CancelScope(shield=True):
            proxy.cut()
            await may_end.wait()

    failing, survivor = await group_of(nursery, client, zk, policy=Loss.IMMEDIATE)
    failing.tell(ignore_the_loss)
    outcome = await survivor.result()
    may_end.set()
    assert_broken(outcome, "w0", "has lost its place: the connection was lost")
    assert type(await failing.result()) is BarrierLost


@pytest.mark.parametrize("orders", [("end", "wait"), ("wait", "end")])
async def test_an_exit_beside_a_wait_breaks_the_barrier(zk: Client, nursery, orders) -> None:
    first, second = await group_of(nursery, zk, zk)
    first.tell(orders[0])
    await until_arrived(zk, 1, "exits" if orders[0] == "end" else "waits")
    second.tell(orders[1])
    ending = "w0" if orders[0] == "end" else "w1"
    for worker in (first, second):
        assert_broken(await worker.result(), f"'{ending}') has ended its block while")


@pytest.mark.slow
async def test_the_first_timeout_names_ten_missing_members(zk: Client, nursery) -> None:
    workers = await group_of(nursery, *[zk] * 25)
    for worker in workers[:13]:
        worker.tell(lambda member: member.wait(timeout=1))
    outcomes = [await worker.result() for worker in workers]
    timeouts = [str(error) for error in outcomes[:13] if isinstance(error, trio.TooSlowError)]
    (first,) = (text for text in timeouts if "has timed out" not in text)
    assert "12 missing" in first
    assert "2 not shown" in first
    assert sum(f"'w{number}'" in first for number in range(13, 25)) == 10
    for outcome in outcomes[13:]:
        assert_broken(outcome, first)


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_barrier_stays_broken_after_a_caught_error(zk: Client, nursery, is_cancelled: bool) -> None:
    async def continue_waiting(member) -> None:
        with pytest.raises(trio.TooSlowError), trio.fail_after(0.1 if is_cancelled else 100):
            await member.wait(timeout=None if is_cancelled else 0.1)
        await survivor.result()  # the block is not cancelled
        assert await member.wait_lost()
        for call in (member.wait, member.verify):
            with pytest.raises(BarrierBroken):
                await call()

    failing, survivor = await group_of(nursery, zk, zk)
    failing.tell(continue_waiting, "end")
    assert_broken(await failing.result(), "w0")
    assert failing.steps == 1
    assert_broken(survivor.outcome, "w0", "was cancelled" if is_cancelled else "has timed out")


async def test_a_second_wait_is_refused_and_breaks_nothing(zk: Client, nursery) -> None:
    first, second = await group_of(nursery, zk, zk)
    first.tell("wait", "end")
    await until_arrived(zk, 1)
    with pytest.raises(RuntimeError, match="already waiting"):
        await first.member.wait()
    second.tell("wait", "end")
    assert [await first.result(), await second.result()] == ["finished"] * 2


@pytest.mark.parametrize("path", [ROOT, ROOT + "/state"])
async def test_deleting_the_znodes_ends_the_members(zk: Client, nursery, path: str) -> None:
    workers = await group_of(nursery, zk, zk)
    await zk.delete_recursive(path)
    for worker in workers:
        assert isinstance(await worker.result(), BarrierLost)
    await group_of(nursery, zk, zk)


# -- steps that all have reached ------------------------------------------------------------------------


@pytest.mark.parametrize("order", ["wait", "end"])
async def test_a_slow_member_passes_a_step_that_all_have_reached(zk: Client, far, nursery, order) -> None:
    client, proxy = far
    slow, quick = await group_of(nursery, client, zk)
    slow.tell(order)
    await until_arrived(zk, 1, "waits" if order == "wait" else "exits")
    proxy.close()
    quick.tell(order, KeyError())
    await quick.result()
    proxy.reopen()
    if order == "wait":
        assert_broken(await slow.result(), "KeyError")
        assert slow.steps == 1
    else:
        assert await slow.result() == "finished"


@pytest.mark.parametrize("order", ["wait", "end"])
async def test_a_step_is_passed_if_its_last_member_dies_before_the_release(
    hosts: str, zk: Client, far, nursery, order: str
) -> None:
    client, proxy = far
    last, survivor = await group_of(nursery, client, zk)
    survivor.tell(order)
    await until_arrived(zk, 1, "waits" if order == "wait" else "exits")
    proxy.swallow_reply(Op.MULTI, then_closed=True)
    last.tell(order)
    await proxy.lost.wait()
    await end_session(hosts, client)
    if order == "wait":
        assert_broken(await survivor.result(), "is gone")
        assert survivor.steps == 1
    else:
        assert await survivor.result() == "finished"
    proxy.heal()


async def test_a_timeout_releases_a_step_that_all_have_reached(zk: Client, far, nursery) -> None:
    client, proxy = far
    last, other = await group_of(nursery, client, zk)
    other.tell(lambda member: member.wait(timeout=2), "end")
    await until_arrived(zk, 1)
    proxy.swallow_reply(Op.MULTI, then_closed=True)
    last.tell("wait", "end")
    await until(lambda: other.steps == 1)
    proxy.heal()
    assert [await last.result(), await other.result()] == ["finished"] * 2


@pytest.mark.parametrize("fault", ["swallow_reply", "lose_request"])
@pytest.mark.parametrize("is_last", [False, True])
async def test_a_lost_request_or_reply_breaks_nothing(zk: Client, far, nursery, fault, is_last) -> None:
    client, proxy = far
    faulty, other = await group_of(nursery, client, zk)
    for order, counter in (("wait", "waits"), ("end", "exits")):
        first, second = (other, faulty) if is_last else (faulty, other)
        getattr(proxy, fault)(Op.MULTI)
        first.tell(order)
        await until_arrived(zk, 1, counter)
        second.tell(order)
        await until(lambda: faulty.steps == other.steps == 1)
    assert [await faulty.result(), await other.result()] == ["finished"] * 2


@pytest.mark.slow
async def test_a_cancellation_at_any_point_leaves_nothing_behind(zk: Client) -> None:
    async def attempt() -> None:
        async def work() -> None:
            with suppress(BarrierBroken):
                async with CyclicBarrier(zk, PATH, 2) as member:
                    await member.wait()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(work)
            nursery.start_soon(work)

    async def check() -> None:
        await until_present(zk, 0)
        await until_children(zk, ROOT, lambda names: "organizer" not in names)

    await attempt()
    assert await cancel_everywhere(attempt, check) > 50


# -- later arrivals and other recipes -------------------------------------------------------------------


@pytest.fixture
def short_warnings(monkeypatch) -> None:
    monkeypatch.setattr("coord.recipes.base.timeouts.LongWait.__init__.__defaults__", (0.5,))


@pytest.mark.slow
@pytest.mark.usefixtures("short_warnings")
async def test_a_hung_member_is_named_while_it_blocks_the_exit_and_the_next_group(zk, nursery, caplog):
    hung, other = await group_of(nursery, zk, zk)
    later = [Worker(zk, nursery, 2), Worker(zk, nursery, 2)]
    other.tell("end")

    def warnings_with(text: str) -> list[str]:
        return [message for message in caplog.messages if text in message and "'w0'" in message]

    await until(lambda: warnings_with("to end their blocks") and warnings_with("of the previous group"))
    assert "'w1'" not in warnings_with("to end their blocks")[0]
    assert not any(worker.member for worker in later)
    hung.tell("end")
    await until(lambda: all(worker.member for worker in later))


@pytest.mark.parametrize("data", [0, None])
async def test_data_of_a_wrong_type_is_refused(zk: Client, data: object) -> None:
    with pytest.raises(TypeError, match=f"data must be bytes or str, got {data}"):
        CyclicBarrier(zk, "/barrier", 2, data)
    assert CyclicBarrier(zk, "/barrier", 2, bytearray(b"rank 0")).data == b"rank 0"
    assert bytes(CyclicBarrier(zk, "/barrier", 2, array("B", b"rank 0")).data) == b"rank 0"


async def test_another_count_is_refused_only_while_it_has_members(zk: Client, nursery) -> None:
    waiting = Worker(zk, nursery, 3)
    await until_present(zk, 1)
    outcome = await Worker(zk, nursery, 2).result()
    assert isinstance(outcome, LayoutConflict)
    assert "expected count=3" in str(outcome)
    waiting.scope.cancel()
    await until_present(zk, 0)
    await group_of(nursery, *[zk] * 5)


async def test_a_double_barrier_is_refused_only_while_it_has_members(zk: Client, nursery) -> None:
    await zk.create(PATH + "/settings", make_parents=True)
    async with DoubleBarrier(zk, PATH, 1, layout=KAZOO):
        assert isinstance(await Worker(zk, nursery, 1).result(), LayoutConflict)
    await group_of(nursery, zk)


@pytest.mark.parametrize(("count", "error"), [(0, ValueError), (1001, ValueError), (2.0, TypeError)])
async def test_an_invalid_count_is_refused(zk: Client, count, error) -> None:
    with pytest.raises(error, match="count must be"):
        CyclicBarrier(zk, PATH, count)


@given(st.binary(max_size=40) | st.from_regex(rb"[0-9]{0,3} ?[a-f\xff]{0,3}\n", fullmatch=True))
def test_any_data_is_decoded_or_refused(data: bytes) -> None:
    stat = Stat(*[0] * len(Stat._fields))
    for decode in (layout.decode_count, layout.decode_state, lambda *args: layout.decode_member(*args, stat)):
        with suppress(BadRecord):
            assert isinstance(decode("/a", data), int | tuple)


# -- costs ----------------------------------------------------------------------------------------------


async def cost_per_member(hosts: str, count: int, *, ending: str) -> tuple[float, float]:
    """Return the requests and the reply bytes for forming a group, two waits, and the `ending`."""

    async def work(client: Client) -> None:
        with suppress(BarrierBroken, KeyError, trio.TooSlowError):
            async with CyclicBarrier(client, f"/group-{count:04}", count, b"x" * 1000) as member:
                await member.wait()
                await member.wait()
                if member.index == 0 and ending == "error":
                    raise KeyError
                if member.index == 0 and ending == "timeouts":
                    await trio.sleep_forever()
                if ending == "timeouts":
                    await member.wait(timeout=1)

    async with AsyncExitStack() as stack:
        proxy = await stack.enter_async_context(open_proxy(hosts))
        client = await stack.enter_async_context(coord.connect(proxy.hosts, timeout=30))
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(work, client)
        return len(proxy.requests) / count, proxy.reply_bytes / count


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["exit", "error", "timeouts"])
async def test_a_members_cost_does_not_grow_with_the_count(hosts: str, ending: str) -> None:
    small = await cost_per_member(hosts, 25, ending=ending)
    large = await cost_per_member(hosts, 200, ending=ending)
    assert large[0] < 1.3 * small[0]
    assert large[1] < 1.3 * small[1]
