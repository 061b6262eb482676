"""`Reservation.settle` and `RateLimiter.pause` change a log without waiting for a turn."""

from __future__ import annotations

import copy
import json
import math
import random
from contextlib import suppress
from datetime import timedelta
from functools import partial

import pytest
import trio

import coord
from coord.recipes.rates.permit_log import ENTRIES_MAX, PAUSES_MAX
from coord.testing import embedded_ensemble
from coord.wire.records import Op
from recipes import MultiRateLimiter, RateLimited, RateLimiter
from tests.support.ensemble.lag import lagging_for
from tests.support.forwarding import HOST, listen
from tests.support.latency import distant_clients, forward_with_delay
from tests.unit.recipes.overload import ROUND_TRIP
from tests.unit.recipes.rates.logs import PATH, PERIOD, counted, is_granted, seconds_of, stored_log

pytestmark = pytest.mark.usefixtures("virtual")


def limiter(zk, limit=100):
    return RateLimiter(zk, PATH, limit, PERIOD)


async def reserve(zk, permits, limit=100):
    return await MultiRateLimiter(limiter(zk, limit)).acquire(permits)


# -- settlements ----------------------------------------------------------------------------------------


async def test_a_refund_frees_the_rest_and_keeps_the_age_of_the_entry(world):
    own = RateLimiter(world.zk, PATH, 100, PERIOD, monotonic_only=True)
    reservation = await MultiRateLimiter(own).acquire(100)
    await trio.sleep(5)
    await reservation.settle(30)
    assert not await is_granted(own, 71)
    assert await seconds_of(own.acquire, 100) == PERIOD - 5


async def test_an_excess_counts_for_a_period_from_its_settlement(world):
    reservation = await reserve(world.zk, 10)
    await trio.sleep(5)
    await reservation.settle(150)
    await world.zk.janitor.idle()
    assert await counted(world.zk) == 150
    assert await seconds_of(limiter(world.zk).acquire) == PERIOD


async def test_an_exact_settlement_needs_no_request(world):
    member = world.members[0]
    reservation = await reserve(member.zk, 10)
    member.proxy.requests.clear()
    await reservation.settle(10)
    assert member.proxy.requests == []


async def test_an_expired_reservation_frees_nothing(world):
    late = await reserve(world.zk, 100)
    await trio.sleep(PERIOD + 1)
    await reserve(world.zk, 100)
    await late.settle(0)
    assert await counted(world.zk) == 100


async def test_a_refund_finds_its_permits_after_a_merge(world):
    reservations = [await reserve(member.zk, 5, limit=1000) for member in world.members * 2]
    assert len(await stored_log(world.zk)) == 1
    for reservation in reservations:
        await reservation.settle(1)
    assert await counted(world.zk) == 4


async def test_a_reservation_is_settled_only_once(world):
    reservation = await reserve(world.zk, 50)
    for wrong in ((), (1, 1), (-1,), (1.5,), (None,), (True,)):
        with pytest.raises(ValueError, match=r"expected one number for each|must be integers of at least 0"):
            await reservation.settle(*wrong)
    with pytest.raises(TypeError, match="cannot copy or pickle a Reservation"):
        copy.copy(reservation)
    async with trio.open_nursery() as nursery:
        await nursery.start(start_settling, reservation, 40)
        with pytest.raises(RuntimeError, match="already been settled"):
            await reservation.settle(40)
    assert await counted(world.zk) == 40


async def start_settling(reservation, used, task_status):
    task_status.started()
    await reservation.settle(used)


@pytest.mark.parametrize(("used", "expected"), [(40, 40), (60, 70)])
async def test_a_lost_reply_repeats_an_excess_but_no_refund(world, used, expected):
    member = world.members[0]
    reservation = await reserve(member.zk, 50)
    member.proxy.swallow_reply(Op.MULTI)
    await reservation.settle(used)
    assert member.proxy.lost.is_set()
    assert await counted(world.zk) == expected


async def test_a_refund_is_repeated_after_a_conflict(world):
    member = world.members[0]
    reservation = await reserve(member.zk, 50)
    is_held = member.proxy.hold(Op.MULTI)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reservation.settle, 10)
        await is_held.wait()
        await reserve(world.zk, 5)
        member.proxy.let_pass()
    assert await counted(world.zk) == 15


async def test_only_the_first_waiter_reacts_to_a_refund_at_once(world):
    small, large = [await reserve(world.zk, permits) for permits in (10, 90)]
    began = trio.current_time()
    async with trio.open_nursery() as later:
        async with trio.open_nursery() as first:
            first.start_soon(limiter(world.members[0].zk).acquire, 30)
            await world.settle()
            later.start_soon(limiter(world.members[1].zk).acquire, 100)
            await world.settle()
            for member in world.members:
                member.proxy.requests.clear()
            await small.settle(0)
            await world.settle()
            assert [Op.MULTI_READ in member.proxy.requests for member in world.members] == [True, False]
            await large.settle(70)
        later.cancel_scope.cancel()
    assert trio.current_time() == began


@pytest.mark.parametrize("change", ["refund", "excess", "pause"])
async def test_a_cancelled_change_is_stored_before_the_client_closes(world, change):
    async with coord.connect(world.server.connect_string) as zk:
        reservation = await reserve(zk, 50)
        with trio.CancelScope() as scope:
            scope.cancel()
            await (
                limiter(zk).pause(5)
                if change == "pause"
                else reservation.settle(40 + 20 * (change == "excess"))
            )
        assert scope.cancelled_caught
    assert await counted(world.zk) == {"refund": 40, "excess": 60, "pause": 51}[change]


@pytest.mark.slow
async def test_reserving_four_times_the_use_gets_most_of_the_limit():
    used = []

    async def keep_calling(zk, chance):
        while True:
            reservation = await reserve(zk, 400, limit=100_000)
            used.append(100)
            await trio.sleep(chance.uniform(0.1, 0.5))
            await reservation.settle(100)

    async with distant_clients(3, ROUND_TRIP) as clients:
        with trio.move_on_after(PERIOD):
            async with trio.open_nursery() as nursery:
                for number in range(45):
                    nursery.start_soon(keep_calling, clients[number % 3], random.Random(number))
        assert 90_000 <= sum(used) <= 100_000
        assert len(await stored_log(clients[0])) <= ENTRIES_MAX


@pytest.mark.slow
async def test_refunds_keep_the_log_short_and_the_permits_counted(world):
    for _ in range(ENTRIES_MAX + 20):
        await (await reserve(world.zk, 100, limit=1000)).settle(2)
        await trio.sleep(0.1)
    assert (len(await stored_log(world.zk)), await counted(world.zk)) == (ENTRIES_MAX, 2 * (ENTRIES_MAX + 20))
    merged = (await stored_log(world.zk))[0]
    assert merged[1] == 20
    await trio.sleep(PERIOD - 0.1 * (ENTRIES_MAX + 20) + 0.5)  # the first five of its ten calls have expired
    assert not await is_granted(limiter(world.zk, 1000), 1000 - 2 * (ENTRIES_MAX + 20) + 1)


@pytest.mark.slow
async def test_excesses_keep_the_log_short_and_a_pause_in_force(world):
    reservations = [await reserve(world.zk, 1, limit=1000) for _ in range(ENTRIES_MAX + 20)]
    await limiter(world.zk, 1000).pause(3 * PERIOD)
    await limiter(world.zk, 1000).pause(1)
    for reservation in reservations:
        await reservation.settle(100)
    assert len(await stored_log(world.zk)) == ENTRIES_MAX
    assert await counted(world.zk) == 100 * len(reservations) + 2
    assert await seconds_of(limiter(world.zk, 1000).acquire) == 3 * PERIOD


@pytest.mark.slow
async def test_a_lagging_member_repeats_no_refund_and_hides_no_pause():
    async with embedded_ensemble(3) as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as near,
            coord.connect(follower.connect_string) as far,
        ):
            reservation = await reserve(far, 50)
            async with lagging_for(follower, 0.2):
                await reserve(near, 10)
                await reservation.settle(40)
            assert await counted(far) == 50
            async with lagging_for(follower, 0.2):
                await limiter(near).pause(5)
                assert not await is_granted(limiter(far))


async def test_the_record_has_the_fields_of_earlier_versions(world):
    await (await reserve(world.zk, 50)).settle(80)
    await limiter(world.zk).pause(2.5)
    record = json.loads((await world.zk.get(f"{PATH}/state"))[0])
    assert list(record) == ["period", "monotonic_only", "log"]
    assert [(len(entry), *entry[1:3]) for entry in record["log"]] == [(6, 50, 100), (6, 30, 100), (6, 1, 0)]
    assert record["log"][-1][0].startswith("pause-2500-")


# -- pauses ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seconds", [0, 3, 3 * PERIOD])
async def test_a_pause_stops_all_clients_for_its_duration(world, seconds):
    await limiter(world.zk).pause(timedelta(seconds=seconds))
    assert await seconds_of(limiter(world.members[0].zk).acquire) == seconds
    assert await counted(world.zk) == 1


async def test_the_longest_pause_wins(world):
    for seconds in (5, 30, 1, 2):
        await limiter(world.zk).pause(seconds)
    assert len(await stored_log(world.zk)) == 2
    await trio.sleep(10)
    with pytest.raises(RateLimited) as refusal:
        await limiter(world.zk).acquire(wait=False)
    assert refusal.value.retry_after == pytest.approx(20, abs=0.01)
    await trio.sleep(19)
    await limiter(world.zk).pause(3)
    assert await seconds_of(limiter(world.zk).acquire) == 3


async def test_many_pauses_with_one_end_keep_the_log_short_and_that_end(world):
    for elapsed in range(3 * PAUSES_MAX):
        await limiter(world.zk).pause(100 - elapsed if elapsed < PAUSES_MAX else 1 / elapsed)
        assert len(await stored_log(world.zk)) <= PAUSES_MAX
        await trio.sleep(1)
    assert await seconds_of(limiter(world.zk).acquire) == 100 - 3 * PAUSES_MAX


async def test_a_pause_delays_a_sleeping_waiter_and_the_calls_of_its_own_batch(world):
    own = limiter(world.zk, 1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(own.pause, 3)
        assert await seconds_of(own.acquire) == 3
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pause_later, world.members[0].zk)
        assert await seconds_of(own.acquire) == 1 + 2 * PERIOD


async def pause_later(zk):
    await trio.sleep(1)
    await limiter(zk, 1).pause(2 * PERIOD)


async def test_an_expired_pause_does_not_return_for_a_new_process_with_monotonic_only(world):
    await RateLimiter(world.zk, PATH, 1, 1, monotonic_only=True).pause(60)
    await trio.sleep(50)
    assert await seconds_of(RateLimiter(world.zk, PATH, 1, 1, monotonic_only=True).acquire) == 10


@pytest.mark.slow
async def test_an_expired_pause_does_not_return_after_a_leader_change():
    async with embedded_ensemble(3) as ensemble, coord.connect(ensemble.connect_string) as zk:
        await ensemble.wait_leader()
        await limiter(zk).pause(5)
        await trio.sleep(6)
        await ensemble.kill_leader()
        await ensemble.wait_leader()
        assert await is_granted(limiter(zk))


async def test_a_wrong_duration_changes_nothing(world):
    for seconds in (-1, math.nan, math.inf, 1e10):
        with pytest.raises(ValueError, match="expected a pause of 0 to 1,000,000,000 seconds"):
            await limiter(world.zk).pause(seconds)
    with pytest.raises(TypeError, match="seconds"):
        await limiter(world.zk).pause("30")
    assert await world.zk.exists(PATH) is None


@pytest.mark.slow
@pytest.mark.parametrize(("change", "wait"), [("settle", True), ("pause", True), ("pause", False)])
async def test_a_distant_client_gets_its_change_past_a_busy_one_nearby(change, wait):
    async def keep_calling(zk):
        own = limiter(zk, 10**6)
        while True:
            with suppress(RateLimited):
                await own.acquire(wait=wait)

    async def serve(stream):
        host, _, port = near.hosts.rpartition(":")
        await forward_with_delay(stream, partial(trio.open_tcp_stream, host, int(port)), lambda: 0.02)

    async with distant_clients(1, 0.01) as (near,), trio.open_nursery() as nursery:
        async with coord.connect(f"{HOST}:{await listen(nursery, serve)}") as far:
            reservation = await reserve(far, 100, limit=10**6)
            nursery.start_soon(keep_calling, near)
            with trio.fail_after(5):
                await (reservation.settle(200) if change == "settle" else limiter(far, 10**6).pause(1))
        nursery.cancel_scope.cancel()
