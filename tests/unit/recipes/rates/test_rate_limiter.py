"""`RateLimiter`: its sliding window, the clocks that it trusts, fairness, failures and cost."""

from __future__ import annotations

import math
import pickle

import pytest
import trio

import coord
from coord.testing import embedded_ensemble, embedded_server
from coord.wire.records import Op
from recipes import LayoutConflict, RateLimiter
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.lost_replies import lose_reply
from tests.unit.recipes.rates.logs import PATH, PERIOD, counted, is_granted, seconds_of, stored_log
from tests.unit.recipes.wall_clocks import clock_error, virtual_wall_clocks


@pytest.fixture
def tick_time():
    return 10.0


async def seconds_for(limiter, permits=1):
    return await seconds_of(limiter.acquire, permits)


# -- on any server, also Apache ZooKeeper ---------------------------------------------------------------


async def test_concurrent_callers_wait_for_the_next_period(zk):
    began, times = trio.current_time(), []

    async def call():
        await RateLimiter(zk, PATH, 2, 0.3).acquire()
        times.append(trio.current_time() - began)

    async with trio.open_nursery() as nursery:
        for _ in range(6):
            nursery.start_soon(call)
    assert times[2] >= 0.3
    assert times[4] >= 0.6
    assert await zk.children(f"{PATH}/waiters") == []


async def test_a_new_process_does_not_wait_for_an_idle_limiter(zk):
    with virtual_wall_clocks():
        await RateLimiter(zk, PATH, 2, 0.2).acquire(2)
        await trio.sleep(0.25)
        assert await is_granted(RateLimiter(zk, PATH, 2, 0.2), 2)


async def test_concurrent_calls_without_waiting_get_exactly_the_limit(zk, hosts):
    results = []

    async def call(client):
        results.append(await is_granted(RateLimiter(client, PATH, 5, 3600)))

    async with coord.connect(hosts) as other, trio.open_nursery() as nursery:
        for client in [zk, other] * 4:
            nursery.start_soon(call, client)
    assert results.count(True) == 5


async def test_the_stored_format(zk):
    await zk.create(f"{PATH}/state", make_parents=True)
    await zk.set(
        f"{PATH}/state", b'{"period": 3600.0, "monotonic_only": true, "log": [["a", 2, 3, 7, 8, 9]]}'
    )
    limiter = RateLimiter(zk, PATH, 4, 3600, monotonic_only=True)
    assert [await is_granted(limiter), await is_granted(limiter)] == [True, False]
    old, new = await stored_log(zk)
    assert (old[:3], old[5], new[1:5]) == (["a", 2, 3], 9, [1, 4, -1, 0])


@pytest.mark.parametrize("other", [{"period": 61}, {"period": 60, "monotonic_only": True}])
async def test_other_settings_are_refused(zk, other):
    await RateLimiter(zk, PATH, 5, 60).acquire()
    with pytest.raises(LayoutConflict, match=r'got b\'{"period": 60.0, "monotonic_only": false'):
        await RateLimiter(zk, PATH, 5, **other).acquire()
    assert await counted(zk) == 1


async def test_foreign_data_is_refused_and_kept(zk):
    await zk.ensure_path(f"{PATH}/state")
    for data in (b"7", b"\xff", b"[]", b"{}", b'{"period": 60, "monotonic_only": false, "log": [["a", 1]]}'):
        await zk.set(f"{PATH}/state", data)
        with pytest.raises(LayoutConflict, match="expected a rate limiter"):
            await RateLimiter(zk, PATH, 5, 60).acquire()
        assert (await zk.get(f"{PATH}/state"))[0] == data


async def test_invalid_arguments_change_nothing(zk):
    for limit, period in ((0, 1), (1.5, 1), (True, 1), (1, 0), (1, math.nan), (1, math.inf)):
        with pytest.raises(ValueError, match="expected an integer limit"):
            RateLimiter(zk, PATH, limit, period)
    with pytest.raises(ValueError, match="it must start"):
        RateLimiter(zk, "rate", 1, 1)
    limiter = RateLimiter(zk, PATH, 2, 1)
    for option, values in (("permits", (0, 3, 1.0, False)), ("timeout", (-2, math.nan))):
        for value in values:
            with pytest.raises(ValueError, match=f"{option} must be"):
                await limiter.acquire(**{option: value})
    with pytest.raises(TypeError, match="connect"):
        pickle.dumps(limiter)
    assert await zk.exists(PATH) is None


# -- clocks ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("monotonic_only", [False, True])
async def test_the_window_slides(world, monotonic_only):
    limiter = RateLimiter(world.zk, PATH, 2, PERIOD, monotonic_only=monotonic_only)
    assert await seconds_for(limiter) == 0
    await trio.sleep(5)
    assert [await seconds_for(limiter) for _ in range(4)] == [0, 15, 5, 15]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("client_jump", "server_jump", "monotonic_only", "seconds"),
    [
        (0, 0, False, 15),
        (3600, 0, False, 15),
        (-3600, 0, False, PERIOD),
        (0, 1.5, False, 15),  # (a coord server delays larger jumps by ten minutes)
        (0, -1.5, False, 16.5),
        (3600, 1.5, False, 13.5),  # the documented limit of the guarantee
        (3600, 1.5, True, PERIOD),
    ],
)
async def test_a_new_process_needs_two_clocks_to_agree(
    world, client_jump, server_jump, monotonic_only, seconds
):
    await RateLimiter(world.zk, PATH, 1, PERIOD, monotonic_only=monotonic_only).acquire()
    clock_error.set(client_jump)
    world.server.put_clock_forward(server_jump)
    await trio.sleep(5)
    assert await seconds_for(RateLimiter(world.zk, PATH, 1, PERIOD, monotonic_only=monotonic_only)) == seconds


async def test_a_time_in_the_future_does_not_block_short_lived_processes(world):
    clock_error.set(86400)
    await RateLimiter(world.zk, PATH, 1, PERIOD).acquire()
    clock_error.set(0)
    assert not await is_granted(RateLimiter(world.zk, PATH, 1, PERIOD))
    await trio.sleep(PERIOD + 0.1)
    assert await is_granted(RateLimiter(world.zk, PATH, 1, PERIOD))


@pytest.mark.slow
async def test_the_clock_of_a_new_leader_alone_ends_no_permit(virtual):
    async with embedded_ensemble(3) as ensemble, coord.connect(ensemble.connect_string) as zk:
        leader = await ensemble.wait_leader()
        await RateLimiter(zk, PATH, 1, 5).acquire()
        for member in ensemble.members:
            if member is not leader:
                member.put_clock_forward(3600)
        await ensemble.kill_leader()
        await ensemble.wait_leader()
        assert not await is_granted(RateLimiter(zk, PATH, 1, 5))
        await trio.sleep(5.1)
        assert await is_granted(RateLimiter(zk, PATH, 1, 5))


@pytest.mark.slow
async def test_an_election_does_not_renew_expired_permits(virtual):
    async with embedded_ensemble(3) as ensemble, coord.connect(ensemble.connect_string) as zk:
        await RateLimiter(zk, PATH, 1, 5).acquire()
        await trio.sleep(5.1)
        await ensemble.kill_leader()
        await ensemble.wait_leader()
        assert await is_granted(RateLimiter(zk, PATH, 1, 5))


@pytest.mark.slow
@pytest.mark.parametrize("chroot", ["", "/app"])
async def test_the_restarts_of_a_standalone_server_do_not_renew_permits(virtual, chroot):
    """A cron job on ``local:`` starts a server for each run."""
    async with embedded_server() as server:

        async def run_job():
            await server.restart()
            async with coord.connect(server.connect_string + chroot) as zk:
                return await is_granted(RateLimiter(zk, PATH, 2, PERIOD))

        results = []
        for pause in (0, 0, 0, 0.6, 0.6, 0.6, 0.6, 0.6):
            await trio.sleep(pause * PERIOD)
            results.append(await run_job())
    assert results == [True, True, False, False, True, True, True, True]


# -- waiting --------------------------------------------------------------------------------------------


async def test_waiters_are_served_in_order_and_not_overtaken(world):
    limiter, served = RateLimiter(world.zk, PATH, 3, PERIOD), []

    async def call(permits):
        await limiter.acquire(permits)
        served.append(permits)

    await limiter.acquire()
    async with trio.open_nursery() as nursery:
        for permits in (3, 1, 2):
            nursery.start_soon(call, permits)
            await world.settle()
        assert not await is_granted(limiter)
    assert served == [3, 1, 2]


async def test_a_dead_waiter_reserves_only_its_own_permits(world):
    limiter = RateLimiter(world.zk, PATH, 3, PERIOD)
    await limiter.acquire(3)
    await trio.sleep(PERIOD - 1)
    member = world.members[0]
    member.start(RateLimiter(member.zk, PATH, 3, PERIOD).acquire, 2)
    await world.settle()
    await world.crash(member)
    await trio.sleep(2)
    assert [await is_granted(limiter), await is_granted(limiter)] == [True, False]
    await limiter.acquire(2, timeout=15)


@pytest.mark.slow
async def test_the_cost_of_a_grant_does_not_grow_with_the_queue(world):
    member, waiters = world.members[0], 30
    limiter = RateLimiter(member.zk, PATH, 1, 1)
    await limiter.acquire()
    async with trio.open_nursery() as nursery:
        for _ in range(waiters):
            nursery.start_soon(limiter.acquire)
        await world.settle()
        member.proxy.requests.clear()
    assert member.proxy.events <= 2 * waiters
    assert len(member.proxy.requests) <= 8 * waiters


async def test_a_timeout_and_a_long_wait_name_the_path(world, caplog):
    caplog.set_level("INFO", "recipes")
    limiter = RateLimiter(world.zk, PATH, 1, 3600)
    await limiter.acquire()
    with pytest.raises(trio.TooSlowError, match="/rate gave no permit within 65 s"):
        await limiter.acquire(timeout=65)
    assert "still waiting for a permit of the rate limiter /rate" in caplog.text


async def test_the_lowest_limit_applies_until_its_permits_expire(world):
    low, high = (RateLimiter(world.zk, PATH, limit, PERIOD) for limit in (2, 5))
    await low.acquire()
    assert [await is_granted(high), await is_granted(high)] == [True, False]
    assert await seconds_for(high, 5) == PERIOD
    assert not await is_granted(low)


async def test_the_permits_of_a_higher_limit_do_not_keep_a_lower_one_in_force(world):
    await RateLimiter(world.zk, PATH, 5, PERIOD).acquire()
    high = RateLimiter(world.zk, PATH, 1000, PERIOD)
    await trio.sleep(PERIOD - 1)
    await high.acquire()
    await trio.sleep(2)
    assert await is_granted(high, 999)


@pytest.mark.slow
async def test_alternating_limits_keep_the_log_short(world):
    limiters = [RateLimiter(world.zk, PATH, limit, PERIOD) for limit in (1000, 2000)]
    for limiter in limiters * 20:
        await limiter.acquire()
    assert [entry[1:3] for entry in await stored_log(world.zk)] == [[20, 1000], [20, 2000]]


# -- failures and size ----------------------------------------------------------------------------------


@pytest.mark.parametrize("session", [False, True])
async def test_a_lost_reply_is_counted_once(world, session):
    await RateLimiter(world.zk, PATH, 3, 3600).acquire()
    await lose_reply(world, Op.MULTI, lambda zk: RateLimiter(zk, PATH, 3, 3600).acquire(2), session=session)
    assert await counted(world.zk) == 3


@pytest.mark.slow
@pytest.mark.parametrize("queued", [False, True])
async def test_a_cancelled_call_consumes_nothing(world, queued):
    zk, granted = world.zk, []

    async def attempt():
        await RateLimiter(zk, PATH, 2, 1).acquire(2)
        granted.append(2)

    async def prepare():
        await zk.delete_recursive(PATH)
        await RateLimiter(zk, PATH, 3, 1).acquire(3 if queued else 1)
        await trio.sleep(0 if queued else 1.1)

    async def check():
        await zk.janitor.idle()
        assert [entry[1] for entry in await stored_log(zk) if entry[2] == 2] == granted
        assert await zk.children(f"{PATH}/waiters") == []
        granted.clear()
        await prepare()

    await zk.ensure_path(PATH)
    await prepare()
    assert await cancel_everywhere(attempt, check, stride=3 if queued else 1) > 5


@pytest.mark.slow
async def test_a_high_limit_has_a_short_log_and_cheap_grants(world):
    member = world.members[0]
    limiter = RateLimiter(member.zk, PATH, 1000, PERIOD)
    await limiter.acquire(4)
    member.proxy.requests.clear()
    for _ in range(249):
        await limiter.acquire(4)
    assert len(member.proxy.requests) == 2 * 249
    assert not await is_granted(limiter)
    assert (len(await stored_log(world.zk)), await counted(world.zk)) == (50, 1000)


async def test_the_limit_holds_when_the_version_wraps_around(world):
    """Version -1 means "any" in a request."""
    await RateLimiter(world.zk, PATH, 2, PERIOD).acquire()
    world.server.server.replica.machine.tree.nodes[f"{PATH}/state"].version = -1
    results = []

    async def call(limit):
        results.append(await is_granted(RateLimiter(world.zk, PATH, limit, PERIOD)))

    async with trio.open_nursery() as nursery:
        for limit in (2, 3, 4):  # calls with the same limit would share a write
            nursery.start_soon(call, limit)
    assert results.count(True) == 1
