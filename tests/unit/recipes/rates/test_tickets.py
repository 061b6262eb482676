"""Tickets: nobody waits for a dead worker, and no live one starves."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import count
from uuid import uuid4

import pytest
import trio

import coord
from coord.recipes.rates.permit_log import wall_ms
from coord.testing import embedded_ensemble
from coord.wire.records import Op
from recipes import MultiRateLimiter, RateLimited, RateLimiter
from tests.support.ensemble.lag import lagging_for
from tests.support.forwarding import HOST, listen
from tests.support.latency import distant_clients, forward_with_delay
from tests.support.waiting import until
from tests.unit.recipes.faults import open_world
from tests.unit.recipes.rates.logs import PATH, is_granted, seconds_of, waiters

pytestmark = pytest.mark.usefixtures("virtual")

PERIOD = 3.0  # shorter than a session timeout


def limiter(zk, limit=10, period=PERIOD, path=PATH):
    return RateLimiter(zk, path, limit, period)


async def start(world, member, function, *arguments):
    """Start a call that is younger than all earlier ones."""
    await trio.sleep(0.002)
    member.start(function, *arguments)
    await world.settle()


async def leave_dead_ticket(world, permits, limit=10):
    member = world.members[0]
    before = await waiters(world.zk)
    await start(world, member, limiter(member.zk, limit).acquire, permits)
    assert await waiters(world.zk) == before + 1
    await world.crash(member)
    await trio.sleep(0.002)


async def keep_busy(acquire, interval=0.0):
    while True:
        await acquire()
        await trio.sleep(interval)


# -- dead workers ---------------------------------------------------------------------------------------


async def test_a_dead_ticket_holds_back_only_its_own_permits(world):
    await limiter(world.zk).acquire(10)
    await leave_dead_ticket(world, 4)
    await trio.sleep(PERIOD)
    assert await seconds_of(limiter(world.zk).acquire, 6) == 0
    assert not await is_granted(limiter(world.zk))


@pytest.mark.parametrize(("permits", "limit"), [(10, 10), (50, 50), (1, 1)])
async def test_a_dead_ticket_is_deleted_after_its_permits_have_been_free_for_a_second(world, permits, limit):
    await limiter(world.zk).acquire(10)
    await leave_dead_ticket(world, permits, limit)
    await trio.sleep(PERIOD)
    assert await seconds_of(limiter(world.zk).acquire, 10) == 1
    assert await waiters(world.zk) == 0


async def test_attempts_delete_a_dead_ticket(world):
    own = limiter(world.zk)
    await own.acquire(10)
    await leave_dead_ticket(world, 10)
    await trio.sleep(PERIOD)
    assert not await is_granted(own)
    await trio.sleep(1)
    assert await is_granted(own)


async def test_a_dead_turn_stops_younger_calls_for_a_second(world):
    await limiter(world.zk).acquire()
    await world.zk.create(f"{PATH}/waiters/0-1-10-1000-1-{uuid4().hex}__lock__", b"1", sequential=True)
    assert await is_granted(limiter(world.zk))
    assert await seconds_of(limiter(world.zk).acquire) == 1


async def test_a_waiter_behind_a_dead_one_notices_that_the_first_has_left(world):
    await limiter(world.zk, period=60).acquire(5)
    first, dead = (limiter(member.zk, period=60) for member in world.members)

    async def give_up():
        with trio.move_on_after(1):
            await first.acquire(10)

    await start(world, world.members[0], give_up)
    await start(world, world.members[1], dead.acquire, 5)
    await world.crash(world.members[1])
    await trio.sleep(0.002)
    await limiter(world.zk, period=60).acquire(timeout=1 + 2)


async def test_a_dead_waiter_in_a_long_queue_delays_the_next_one_by_less_than_two_seconds():
    async with open_world(13) as world:
        await limiter(world.zk, 13).acquire(13)
        began = trio.current_time()
        for member in world.members[1:]:
            await start(world, member, limiter(member.zk, 13).acquire)
        await leave_dead_ticket(world, 1, 13)
        await limiter(world.zk, 13).acquire()
        assert trio.current_time() - began < PERIOD + 2


async def test_a_dead_ticket_behind_a_kept_place_is_deleted(world):
    zk = world.members[1].zk
    paused = limiter(zk, path="/paused")
    await paused.pause(60)
    await limiter(world.zk).acquire(10)
    await start(world, world.members[1], MultiRateLimiter(limiter(zk), paused).acquire)
    await leave_dead_ticket(world, 9)
    await limiter(world.zk).acquire(timeout=PERIOD + 2)
    assert await waiters(world.zk) == 1


async def test_a_ticket_of_an_earlier_version_reserves_the_permits_in_its_data(world):
    await limiter(world.zk).acquire()
    await world.zk.create(f"{PATH}/waiters/{uuid4().hex}__lock__", b"6", sequential=True)
    assert await limiter(world.zk).remaining() == 3


# -- live workers ---------------------------------------------------------------------------------------


async def test_a_large_request_does_not_starve(world):
    await start(world, world.members[0], keep_busy, limiter(world.members[0].zk).acquire, 0.4)
    await trio.sleep(PERIOD)
    await limiter(world.zk).acquire(10, timeout=PERIOD + 0.1)


async def test_short_timeouts_do_not_let_a_process_overtake_an_older_call(world):
    member = world.members[0]

    async def try_briefly():
        with trio.move_on_after(0.6):
            await limiter(member.zk, 1).acquire()

    await limiter(world.zk, 1).acquire()
    for _ in range(3):
        await start(world, member, keep_busy, try_briefly)
        await trio.sleep(0.2)
    await trio.sleep(1)
    await limiter(world.zk, 1).acquire(timeout=2)


async def test_a_live_owner_returns_with_its_rank(world):
    await limiter(world.zk).acquire(10)
    await start(world, world.members[0], limiter(world.members[0].zk).acquire, 10)
    (name,) = await world.zk.children(f"{PATH}/waiters")
    await world.zk.delete(f"{PATH}/waiters/{name}")
    await trio.sleep(1)
    await limiter(world.zk).pause(1)
    await world.settle()
    (returned,) = await world.zk.children(f"{PATH}/waiters")
    assert int(returned.split("-")[0]) == int(name.split("-")[0]) < wall_ms() << 8


async def test_a_ticket_is_not_deleted_while_its_permits_are_in_use(world):
    await limiter(world.zk, period=60).acquire(5)
    await start(world, world.members[0], limiter(world.members[0].zk, period=60).acquire, 10)
    await trio.sleep(0.002)
    with pytest.raises(trio.TooSlowError):
        await limiter(world.zk, period=60).acquire(timeout=30)


async def test_callers_with_a_higher_limit_do_not_starve_a_lowered_one(world):
    await start(world, world.members[0], keep_busy, limiter(world.members[0].zk).acquire, 0.4)
    await trio.sleep(PERIOD)
    await limiter(world.zk, 2).acquire(timeout=PERIOD)


async def test_a_kept_place_holds_back_its_permits_for_two_periods(world):
    zk = world.members[0].zk
    paused = limiter(zk, path="/paused")
    await paused.pause(60)
    await limiter(world.zk).acquire(10)
    await start(world, world.members[0], MultiRateLimiter(limiter(zk), paused).acquire, 10, 1)
    await trio.sleep(0.002)
    assert await seconds_of(limiter(world.zk).acquire) == 3 * PERIOD


async def test_a_kept_place_does_not_block_the_other_calls_of_its_process(world):
    member = world.members[0]
    user, paused, free, shared = (limiter(member.zk, path=path) for path in ("/user", "/a", "/b", "/all"))
    await paused.pause(60)
    await user.acquire(10)
    await start(world, member, MultiRateLimiter(user, paused, shared).acquire)
    await trio.sleep(PERIOD + 0.1)
    assert await waiters(world.zk, "/user") == 1
    assert await seconds_of(MultiRateLimiter(user, free, shared).acquire) == 0


async def test_every_tenant_keeps_its_place_during_a_pause_of_the_shared_limiter(world):
    joint, single = world.members
    shared = limiter(joint.zk, 100)
    paths = ["/a", "/b", "/c"]
    await shared.pause(PERIOD + 1.5)
    for path in paths:
        own = limiter(joint.zk, 1, path=path)
        await own.acquire()
        await start(world, joint, MultiRateLimiter(own, shared).acquire)
        await start(world, single, limiter(single.zk, 1, path=path).acquire)
    await trio.sleep(PERIOD + 1.6)
    assert await shared.remaining() == 100 - len(paths)


async def test_a_call_does_not_starve_at_two_busy_limiters_with_different_periods(world):
    other = world.members[0]
    await start(world, other, keep_busy, limiter(other.zk, 1, 0.7, "/fast").acquire)
    await start(world, other, keep_busy, limiter(other.zk, 1, 10, "/slow").acquire)
    joint = MultiRateLimiter(limiter(world.zk, 1, 0.7, "/fast"), limiter(world.zk, 1, 10, "/slow"))
    await joint.acquire(timeout=4 * 10)


@pytest.mark.slow
@pytest.mark.parametrize("round_trip", [0.1, 0.5, 2.0])
@pytest.mark.parametrize("limit", [10, 1000])
async def test_a_distant_waiter_does_not_starve(world, round_trip, limit):
    async def serve(near):
        open_far = partial(trio.open_tcp_stream, HOST, world.server.port)
        await forward_with_delay(near, open_far, lambda: round_trip / 2)

    for member in world.members:
        await start(world, member, keep_busy, limiter(member.zk, limit, 1).acquire, 0.05)
    async with trio.open_nursery() as nursery:
        async with coord.connect(f"{HOST}:{await listen(nursery, serve)}", timeout=30) as zk:
            await limiter(zk, limit, 1).acquire(timeout=2 + 15 * round_trip)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="unfixed regression since 0.16.0: a ticket protects only one call")
@pytest.mark.parametrize(("round_trip", "wait"), [(0.15, True), (0.3, True), (0.05, False), (0.3, False)])
async def test_younger_calls_do_not_overtake_the_line_of_a_distant_client(world, round_trip, wait):
    served = []

    async def serve(near):
        open_far = partial(trio.open_tcp_stream, HOST, world.server.port)
        await forward_with_delay(near, open_far, lambda: round_trip / 2)

    async def take(name, shared, wait=True):
        with suppress(RateLimited):
            await shared.acquire(wait=wait)
            served.append(name)

    await limiter(world.zk, 20, 2).acquire(20)
    async with (
        trio.open_nursery() as nursery,
        coord.connect(f"{HOST}:{await listen(nursery, serve)}", timeout=30) as zk,
    ):
        for _ in range(60):
            nursery.start_soon(take, "distant", limiter(zk, 20, 2))
        await trio.sleep(1.5)
        nursery.start_soon(keep_busy, partial(take, "near", limiter(world.zk, 20, 2), wait), 0.05)
        await until(lambda: len(served) > 60)
        nursery.cancel_scope.cancel()
    assert served[:61] == ["distant"] * 60 + ["near"]


@pytest.mark.slow
async def test_handovers_between_many_processes_waste_few_permits():
    grants = count()

    async def take(shared):
        await shared.acquire()
        next(grants)

    async with distant_clients(8, 0.05) as clients, trio.open_nursery() as nursery:
        for zk in clients * 4:
            nursery.start_soon(keep_busy, partial(take, limiter(zk, 20, 1)))
        await trio.sleep(30)
        nursery.cancel_scope.cancel()
    assert next(grants) > 0.8 * 20 * 30


async def test_a_change_of_the_log_causes_no_herd():
    async with open_world(8) as world:
        await limiter(world.zk).acquire(10)
        for member in world.members:
            await start(world, member, limiter(member.zk).acquire)
            member.proxy.requests.clear()
        await limiter(world.zk).pause(1)
        await trio.sleep(0.6)
        has_read = [Op.MULTI_READ in member.proxy.requests for member in world.members]
        assert has_read == [True] * 3 + [False] * 5


# -- what a caller is told ------------------------------------------------------------------------------


async def test_remaining_is_what_an_attempt_could_take(world):
    own = limiter(world.zk)
    assert await own.remaining() == 10
    assert await world.zk.exists(PATH) is None
    await limiter(world.members[0].zk).acquire(3)
    assert await own.remaining() == 7
    await start(world, world.members[0], limiter(world.members[0].zk).acquire, 8)
    assert await own.remaining() == 0
    await trio.sleep(PERIOD + 0.1)
    assert await own.remaining() == 2
    await own.pause(1)
    assert await own.remaining() == 0
    await trio.sleep(PERIOD)
    assert await limiter(world.zk).remaining() == 10


async def test_a_refusal_names_the_limiter_with_the_longest_wait(world):
    own = limiter(world.zk, path="/own")
    shared = limiter(world.zk, path="/shared")
    await own.acquire(10)
    for pause, expected in [(1, ("/own", False)), (PERIOD + 1, ("/shared", True))]:
        await shared.pause(pause)
        with pytest.raises(RateLimited) as refusal:
            await MultiRateLimiter(own, shared).acquire(wait=False)
        assert (refusal.value.path, refusal.value.is_paused) == expected


@pytest.mark.slow
async def test_remaining_counts_the_permits_that_a_lagging_member_has_not_seen():
    async with embedded_ensemble(3) as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with coord.connect(leader.connect_string) as zk, coord.connect(follower.connect_string) as late:
            await limiter(late).acquire()
            async with lagging_for(follower, 0.2):
                await limiter(zk).acquire(3)
                assert await limiter(late).remaining() == 6
