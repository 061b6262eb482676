"""`MultiRateLimiter`: all permits or none, the order of its queues, its errors and its cost."""

from __future__ import annotations

import gc
import random
from contextlib import suppress
from functools import partial

import pytest
import trio

import coord
from coord import READ_ACL, NoAuth
from coord.recipes.rates.calls import Limiter
from coord.recipes.rates.dispatcher import LIMITERS_MAX
from coord.wire.records import Op
from recipes import LayoutConflict, MultiRateLimiter, RateLimited, RateLimiter
from tests.support.latency import distant_clients
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.overload import ROUND_TRIP
from tests.unit.recipes.rates.logs import PERIOD, counted, seconds_of, waiters

pytestmark = pytest.mark.usefixtures("virtual")


def quota(zk, tenant="a", own=10, shared=100, period=PERIOD):
    return MultiRateLimiter(
        RateLimiter(zk, f"/{tenant}", own, period), RateLimiter(zk, "/all", shared, period)
    )


# -- all or none ----------------------------------------------------------------------------------------


async def test_each_limiter_counts_its_own_number(world):
    await quota(world.zk).acquire(3, 40)
    await quota(world.zk).acquire()
    assert [await counted(world.zk, path) for path in ("/a", "/all")] == [4, 41]


@pytest.mark.parametrize("full", ["/a", "/all"])
async def test_one_full_limiter_prevents_all_grants_until_the_same_moment(world, full):
    await RateLimiter(world.zk, full, 10, PERIOD).acquire(10)
    await trio.sleep(5)
    with pytest.raises(RateLimited, match=f"{full} has too few") as refusal:
        await quota(world.zk, shared=10).acquire(wait=False)
    assert refusal.value.retry_after == pytest.approx(PERIOD - 5, abs=0.01)
    with pytest.raises(trio.TooSlowError, match="/a and /all gave no permit within 1 s"):
        await quota(world.zk, shared=10).acquire(timeout=1)
    assert await counted(world.zk, "/a") + await counted(world.zk, "/all") == 10
    assert await seconds_of(quota(world.zk, shared=10).acquire) == PERIOD - 6


async def test_a_lost_reply_is_counted_once(world):
    member = world.members[0]
    await quota(member.zk).acquire()
    member.proxy.swallow_reply(Op.MULTI)
    await quota(member.zk).acquire(2, 20)
    assert member.proxy.lost.is_set()
    assert [await counted(world.zk, path) for path in ("/a", "/all")] == [3, 21]


@pytest.mark.parametrize("wait", [True, False])
async def test_a_cancelled_call_consumes_nothing_while_others_wait(world, wait):
    zk, granted = world.zk, []

    async def attempt():
        await quota(zk).acquire(2, 20, wait=wait)
        granted.append(1)

    async def check():
        await world.settle()
        assert [await counted(zk, path) for path in ("/a", "/all")] == [2 * len(granted), 20 * len(granted)]
        granted.clear()
        for path in ("/a", "/all"):
            await zk.set(f"{path}/state", b"")

    await attempt()
    await check()
    await RateLimiter(zk, "/b", 1, 3600).acquire()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(MultiRateLimiter(RateLimiter(zk, "/b", 1, 3600), quota(zk)._limiters[1]).acquire)
        assert await cancel_everywhere(attempt, check, stride=1) > 5
        nursery.cancel_scope.cancel()


# -- queues ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("process", [0, 1])
async def test_a_tenant_that_waits_for_its_own_limit_delays_no_other(world, process):
    async with trio.open_nursery() as nursery:
        for _ in range(30):
            nursery.start_soon(quota(world.members[0].zk).acquire)
        await world.settle()
        assert await waiters(world.zk, "/all") == 0
        assert await seconds_of(quota(world.members[process].zk, "b").acquire) == 0
        await quota(world.members[process].zk, "c").acquire(10, 89, wait=False)


async def test_a_call_leaves_the_shared_queue_if_its_tenant_runs_out_meanwhile(world):
    first, second = (member.zk for member in world.members)
    await quota(first, "b").acquire(1, 100)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(quota(first).acquire)
        await trio.sleep(PERIOD - 1)
        await RateLimiter(second, "/a", 10, PERIOD).acquire(10)
        assert await seconds_of(quota(second, "c").acquire) == 1
        assert [await waiters(world.zk, path) for path in ("/a", "/all")] == [1, 0]


async def test_a_call_keeps_its_place_at_an_earlier_limiter(world):
    first, second = (member.zk for member in world.members)
    await quota(first).acquire(10, 1)
    await trio.sleep(5)
    await quota(first, "b").acquire(1, 99)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(quota(first).acquire, 10, 100)
        await trio.sleep(PERIOD - 4)
        assert [await waiters(world.zk, path) for path in ("/a", "/all")] == [1, 1]
        with pytest.raises(trio.TooSlowError):
            await RateLimiter(second, "/a", 10, PERIOD).acquire(timeout=1)
    await world.settle()
    assert [await waiters(world.zk, path) for path in ("/a", "/all")] == [0, 0]


@pytest.mark.slow
async def test_a_request_for_both_whole_limits_does_not_starve():
    async def keep_busy(zk, number):
        chance = random.Random(number)
        while True:
            await quota(zk, "abcd"[number % 4], 20, 40, 5).acquire()
            await trio.sleep(chance.uniform(0, 0.5))

    async with distant_clients(3, ROUND_TRIP) as clients, trio.open_nursery() as nursery:
        for number in range(24):
            nursery.start_soon(keep_busy, clients[number % 3], number)
        await trio.sleep(7)
        for zk in clients:
            await quota(zk, "a", 20, 40, 5).acquire(20, 40, timeout=4 * 5)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("processes", [(0, 1), (0, 0)])
async def test_opposite_orders_do_not_deadlock(world, processes):
    async def call(process, paths):
        limiters = [RateLimiter(world.members[process].zk, path, 1, 1) for path in paths]
        await MultiRateLimiter(*limiters).acquire(timeout=300)

    for path in ("/x", "/y"):
        await RateLimiter(world.zk, path, 1, 1).acquire()
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(call, processes[0], ("/x", "/y"))
            await trio.sleep(0.1)
            nursery.start_soon(call, processes[1], ("/y", "/x"))
            await trio.sleep(0.1)


@pytest.mark.slow
async def test_many_calls_in_random_orders_keep_making_progress():
    chance = random.Random(1)

    async def call(zk, paths, delay):
        await trio.sleep(delay)
        await MultiRateLimiter(*(RateLimiter(zk, path, 2, 1) for path in paths)).acquire(timeout=300)

    async with distant_clients(3, ROUND_TRIP) as clients, trio.open_nursery() as nursery:
        for number in range(40):
            nursery.start_soon(call, clients[number % 3], chance.sample(["/x", "/y"], 2), number / 10)


async def test_an_exhausted_limit_per_day_does_not_block_a_limit_per_second_for_long(world):
    per_second, per_day = RateLimiter(world.zk, "/second", 1, 1), RateLimiter(world.zk, "/day", 1, 86400)
    await MultiRateLimiter(per_second, per_day).acquire()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(MultiRateLimiter(per_second, per_day).acquire)
        await world.settle()
        assert await seconds_of(per_second.acquire) == 1
        nursery.cancel_scope.cancel()


async def test_a_call_that_has_kept_a_place_in_vain_keeps_the_next_one_for_longer(world):
    own, shared = RateLimiter(world.zk, "/a", 1, 1), RateLimiter(world.zk, "/all", 1, 10)
    other = world.members[0].zk
    await MultiRateLimiter(own, shared).acquire()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(MultiRateLimiter(own, shared).acquire)
        await trio.sleep(9.5)
        await RateLimiter(other, "/a", 1, 1).acquire(wait=False)  # the call has left this line
        await trio.sleep(0.7)
        await RateLimiter(other, "/all", 1, 10).pause(15)
        await trio.sleep(14)
        assert [await waiters(world.zk, path) for path in ("/a", "/all")] == [1, 1]


async def test_the_calls_of_a_tenant_keep_their_order_after_a_lost_race(world):
    member, served = world.members[0], []

    async def call(number):
        await quota(member.zk, own=2).acquire()
        served.append(number)

    await quota(world.zk, own=2).acquire()
    await trio.sleep(PERIOD + 1)
    is_held = member.proxy.hold(Op.MULTI)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(call, 0)
        await is_held.wait()
        for number in range(1, 5):
            nursery.start_soon(call, number)
            await world.settle()
        await quota(world.zk, "b").acquire()
        member.proxy.let_pass()
    assert served == list(range(5))


async def test_a_call_that_loses_one_race_takes_no_ticket(world):
    member = world.members[0]
    await quota(member.zk).acquire()
    is_held = member.proxy.hold(Op.MULTI)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(quota(member.zk).acquire)
        await is_held.wait()
        await quota(world.zk, "b").acquire()
        member.proxy.let_pass()
    assert [(await world.zk.exists(f"{path}/waiters")).cversion for path in ("/a", "/all")] == [0, 0]


# -- retry_after ----------------------------------------------------------------------------------------


async def retry_after(acquire, *permits):
    with pytest.raises(RateLimited) as refusal:
        await acquire(*permits, wait=False)
    return pytest.approx(refusal.value.retry_after, abs=0.01)


async def test_retry_after_is_the_time_until_enough_permits_have_expired(world):
    for _ in range(3):
        await RateLimiter(world.zk, "/a", 3, PERIOD).acquire()
        await trio.sleep(4)
    limiter = RateLimiter(world.members[0].zk, "/a", 3, PERIOD)
    assert [await retry_after(limiter.acquire, permits) for permits in (1, 2, 3)] == [8, 12, 16]
    await trio.sleep(12.01)
    await limiter.acquire(2, wait=False)


async def test_retry_after_counts_the_waiters_and_the_slowest_limiter(world):
    await quota(world.zk, "b", shared=10).acquire(1, 5)
    await trio.sleep(5)
    await quota(world.zk, shared=10).acquire(10, 5)
    assert await retry_after(quota(world.zk, shared=10).acquire) == PERIOD
    async with trio.open_nursery() as nursery:
        nursery.start_soon(quota(world.members[0].zk, "b", shared=10).acquire, 1, 5)
        await world.settle()
        assert await retry_after(quota(world.zk, "c", shared=10).acquire) == PERIOD
        assert await retry_after(quota(world.zk, "c", shared=10).acquire, 1, 6) == 2 * PERIOD - 5


# -- errors ---------------------------------------------------------------------------------------------


async def test_wrong_arguments_get_clear_errors_and_change_nothing(world):
    zk = world.zk
    limiter = RateLimiter(zk, "/a", 10, PERIOD)
    for arguments in ((), ([limiter],), ("/a",)):
        with pytest.raises(TypeError, match="expected one or more RateLimiter objects"):
            MultiRateLimiter(*arguments)
    for second in (limiter, RateLimiter(zk, "/a/", 5, PERIOD)):
        with pytest.raises(ValueError, match="list each limiter once"):
            MultiRateLimiter(limiter, second)
    with pytest.raises(ValueError, match="expected limiters of one client"):
        MultiRateLimiter(limiter, RateLimiter(world.members[0].zk, "/b", 5, PERIOD))
    for permits in ((1,), (1, 1, 1)):
        with pytest.raises(ValueError, match=r"one number for each of the limiters \['/a', '/all'\]"):
            await quota(zk).acquire(*permits)
    for count in (0, 101, 1.0, True, None):
        with pytest.raises(ValueError, match=f"from 1 to the limit 100, got {count} for /all"):
            await quota(zk).acquire(1, count)
    assert await zk.children("/") == ["zookeeper"]


async def make_foreign(zk):
    await zk.set("/bad/state", b"foreign")


async def make_unreadable(zk):
    await zk.set_acl("/bad/state", [coord.ACL(coord.Perms.ADMIN, READ_ACL[0].id)])


async def make_read_only(zk):
    await zk.set_acl("/bad/state", READ_ACL)


async def forbid_creation(zk):
    await zk.delete("/bad/state")
    await zk.set_acl("/bad", READ_ACL)


@pytest.mark.parametrize("wait", [True, False])
@pytest.mark.parametrize("damage", [make_foreign, make_unreadable, make_read_only, forbid_creation])
async def test_the_error_of_one_limiter_fails_only_its_calls(world, damage, wait):
    zk, outcomes = world.zk, []

    async def call(tenant):
        with suppress(LayoutConflict, NoAuth):
            await quota(zk, tenant).acquire(wait=wait)
            outcomes.append(tenant)

    await quota(zk, "bad").acquire()
    await damage(zk)
    async with trio.open_nursery() as nursery:
        for tenant in ("a", "bad", "b", "bad"):
            nursery.start_soon(call, tenant)
    assert sorted(outcomes) == ["a", "b"]
    assert await counted(zk, "/all") == 3


async def test_the_error_of_an_attempt_does_not_fail_the_waiters(world):
    limiter = RateLimiter(world.zk, "/a", 1, PERIOD)
    await limiter.acquire()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(limiter.acquire)
        await world.settle()
        await world.zk.set_acl("/a/waiters", [coord.ACL(coord.Perms.ALL & ~coord.Perms.READ, READ_ACL[0].id)])
        with pytest.raises(NoAuth):
            await limiter.acquire(wait=False)
        await world.zk.set_acl("/a/waiters", coord.OPEN_ACL)


async def test_different_limits_for_one_path_do_not_share_a_transaction(world):
    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:
            for own in (10, 20):
                nursery.start_soon(partial(quota(world.zk, own=own).acquire, wait=False))
    assert await counted(world.zk, "/a") == 2


# -- cost -----------------------------------------------------------------------------------------------


async def test_one_read_and_one_write_serve_the_calls_of_many_tenants(world):
    member = world.members[0]
    tenants = [quota(member.zk, f"t{number}") for number in range(20)]
    reservations = [await tenant.acquire(2, 2) for tenant in tenants]
    member.proxy.requests.clear()
    async with trio.open_nursery() as nursery:
        for tenant, reservation in zip(tenants, reservations, strict=True):
            nursery.start_soon(tenant.acquire)
            nursery.start_soon(reservation.settle, 1, 1)
    assert member.proxy.requests == [Op.MULTI_READ, Op.MULTI_READ, Op.MULTI]  # the reads are sent together
    assert await counted(world.zk, "/all") == 40


@pytest.mark.slow
async def test_a_transaction_has_a_limited_number_of_logs(world):
    member = world.members[0]
    tenants = [quota(member.zk, f"t{number}", shared=1000) for number in range(3 * (LIMITERS_MAX - 1))]
    for _ in range(2):
        member.proxy.requests.clear()
        async with trio.open_nursery() as nursery:
            for tenant in tenants:
                nursery.start_soon(tenant.acquire)
    assert member.proxy.requests.count(Op.MULTI) == 3


async def test_few_writes_serve_the_waiters_of_many_tenants(world):
    member = world.members[0]
    tenants = [quota(member.zk, f"t{number}", shared=20) for number in range(20)]
    for tenant in tenants:
        await tenant.acquire()
    async with trio.open_nursery() as nursery:
        for tenant in tenants:
            nursery.start_soon(tenant.acquire)
        await world.settle()
        before = await world.zk.exists("/all/state")
    assert (await world.zk.exists("/all/state")).version == before.version + 2


async def test_few_writes_serve_calls_with_different_last_limiters(world):
    member = world.members[0]
    shared = RateLimiter(member.zk, "/all", 20, PERIOD)
    joint = MultiRateLimiter(shared, RateLimiter(member.zk, "/tokens", 100, PERIOD))
    await joint.acquire(20, 1)
    async with trio.open_nursery() as nursery:
        for limiter in (shared, joint) * 10:
            nursery.start_soon(limiter.acquire)
            await world.settle()
        member.proxy.requests.clear()
    assert member.proxy.requests.count(Op.MULTI) <= 2


async def test_unrelated_limiters_do_not_wait_for_each_other():
    async with distant_clients(1, 1.0) as (zk,), trio.open_nursery() as nursery:
        first, second = (RateLimiter(zk, path, 10, 3600) for path in ("/a", "/b"))
        await MultiRateLimiter(first, second).acquire()
        nursery.start_soon(first.acquire)
        await trio.sleep(0.5)
        assert await seconds_of(second.acquire) == 2


async def test_idle_limiters_use_no_memory(world):
    def count_states():
        gc.collect()
        return sum(type(each) is Limiter and each.zk is world.zk for each in gc.get_objects())

    async def call(tenant):
        reservation = await quota(world.zk, tenant, own=2).acquire(2, 2)
        await reservation.settle(1, 3)

    async with trio.open_nursery() as nursery:
        for tenant in "abcabc":
            nursery.start_soon(call, tenant)
        await world.settle()
        assert count_states() > 0
    await world.settle()
    assert count_states() == 0
