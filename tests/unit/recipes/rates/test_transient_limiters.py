"""A transient limiter applies its caller's limit, and its znodes vanish when that loses nothing."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord import CREATOR_ACL, NoAuth, QuotaExceeded
from coord.recipes.rate_limiter import PAUSE_SECONDS_MAX
from coord.recipes.rates.layout import usage_of
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import MultiRateLimiter, RateLimited, RateLimiter
from tests.support.full_servers import FULL, SHORT, FillableServer
from tests.support.proxy import open_proxy
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.rates.deletions import restart_with
from tests.unit.recipes.rates.logs import PERIOD, counted, is_granted, seconds_of

pytestmark = pytest.mark.usefixtures("virtual")

PATH = "/tenants/ann/tokens"
STATE = f"{PATH}/state"
LIMIT = 5
TTL = PERIOD + 600
SCANS = 10
"""The seconds in which the server deletes an expired log and its parents."""
LONG_PAUSE = 2 * TTL

either_kind = pytest.mark.parametrize("is_transient", [True, False], ids=["transient", "ordinary"])


@pytest.fixture
async def server(virtual):
    async with embedded_server(tick_time=10, container_check_interval_ms=1000) as server:
        yield server


@pytest.fixture
async def zk(server):
    async with connect(server.connect_string) as zk:
        yield zk


def connect(hosts, **options):
    return coord.connect(hosts, timeout=60, **options)


@asynccontextmanager
async def proxied_client(server):
    async with open_proxy(server.connect_string) as proxy, connect(proxy.hosts) as zk:
        yield zk, proxy


def limiter(zk, limit=LIMIT, *, is_transient=True, **options):
    return RateLimiter(zk, PATH, limit, PERIOD, transient=is_transient, **options)


async def until_expired():
    await trio.sleep(TTL + SCANS)


async def is_gone(zk):
    return await zk.exists("/tenants/ann") is None


async def znodes_of(zk):
    keepers = await zk.children(STATE)
    return [PATH, STATE, f"{PATH}/waiters", *(f"{STATE}/{name}" for name in keepers)]


async def refusal_of(refused):
    with pytest.raises(RateLimited) as refusal:
        await refused.acquire(wait=False)
    return refusal.value


# -- what stays ---------------------------------------------------------------------------------------


async def test_the_znodes_and_their_parents_vanish_after_each_use(zk):
    tokens = limiter(zk)
    for _ in range(2):
        assert await is_granted(tokens, LIMIT)
        assert not await is_granted(tokens)
        await until_expired()
        assert await is_gone(zk)


async def test_no_znode_vanishes_within_the_ttl_of_the_last_grant(zk):
    tokens = limiter(zk)
    await tokens.acquire()
    paths = await znodes_of(zk)
    created = [(await zk.exists(path)).czxid for path in paths]
    for _ in range(2):
        await tokens.acquire()
        await trio.sleep(TTL - 1)
        assert [(await zk.exists(path)).czxid for path in paths] == created


async def test_the_permits_of_a_long_period_stay(zk):
    await RateLimiter(zk, PATH, 1, 2 * TTL, transient=True).acquire()
    await trio.sleep(2 * TTL - 1)
    assert not await is_granted(RateLimiter(zk, PATH, 1, 2 * TTL, transient=True))


async def test_a_jump_of_the_servers_clock_deletes_no_log(server, zk):
    await limiter(zk).acquire(LIMIT)
    server.put_clock_forward(86400)
    await trio.sleep(SCANS)
    assert not await is_granted(limiter(zk))


async def test_cancelled_calls_leave_nothing(zk):
    await zk.create("/tenants")
    tenants = iter(range(10_000))

    async def attempt():
        await RateLimiter(zk, f"/tenants/{next(tenants)}/tokens", LIMIT, PERIOD, transient=True).acquire()

    assert await cancel_everywhere(attempt, zk.janitor.idle) > 10
    await until_expired()
    assert await zk.children("/tenants") == []


@pytest.mark.parametrize("op", [Op.CREATE, Op.MULTI])
async def test_a_lost_reply_during_the_creation_leaves_nothing(server, op):
    async with proxied_client(server) as (zk, proxy):
        proxy.swallow_reply(op)
        await limiter(zk).acquire()
        assert proxy.lost.is_set()
        assert await counted(zk, PATH) == 1
        await until_expired()
        assert await is_gone(zk)


async def test_the_znodes_of_an_ordinary_limiter_stay_although_a_transient_one_uses_them(zk):
    await limiter(zk, is_transient=False).acquire()
    await limiter(zk).acquire()
    await until_expired()
    assert sorted(await zk.children(PATH)) == ["state", "waiters"]
    assert await counted(zk, PATH) == 2


async def test_the_znodes_stay_with_monotonic_only(zk):
    await limiter(zk, monotonic_only=True).acquire()
    await until_expired()
    assert sorted(await zk.children(PATH)) == ["state", "waiters"]
    assert await counted(zk, PATH) == 1


async def test_the_znodes_are_persistent_if_the_server_refuses_ttls(server, zk):
    await restart_with(server, extended_types_enabled=False)
    await limiter(zk).acquire(LIMIT)
    assert not await is_granted(limiter(zk))
    await restart_with(server, extended_types_enabled=True)
    await until_expired()
    assert sorted(await zk.children(PATH)) == ["state", "waiters"]
    assert await counted(zk, PATH) == LIMIT


async def test_a_period_may_exceed_the_longest_ttl(zk):
    tokens = RateLimiter(zk, PATH, 1, 10**10, transient=True)
    assert await is_granted(tokens)
    assert not await is_granted(tokens)


@pytest.mark.parametrize("path", [PATH, "/tenants/ann"])
async def test_a_programs_data_stays(zk, path):
    await limiter(zk).acquire()
    await zk.set(path, b"plan")
    await until_expired()
    assert await zk.exists(STATE) is None
    assert await zk.children(path) == []
    await limiter(zk).acquire()
    data, _ = await zk.get(path)
    assert data == b"plan"


async def test_the_default_acl_protects_each_new_log(server, zk):
    async with connect(
        server.connect_string, auth=[("digest", "ann:secret")], default_acl=CREATOR_ACL
    ) as ann:
        for _ in range(2):
            await limiter(ann).acquire()
            for path in ["/tenants/ann", *await znodes_of(ann)]:
                (entry,), _ = await ann.get_acl(path)
                assert entry.id.id.startswith("ann:")
            with pytest.raises(NoAuth):
                await limiter(zk).acquire()
            await until_expired()
            assert await is_gone(ann)


@either_kind
async def test_remaining_creates_nothing(zk, is_transient):
    assert await limiter(zk, is_transient=is_transient).remaining() == LIMIT
    assert await zk.exists("/tenants") is None


async def test_remaining_does_not_keep_an_idle_log(zk):
    tokens = limiter(zk)
    await tokens.acquire(2)
    assert await tokens.remaining() == LIMIT - 2
    for _ in range(12):  # The first call removes the expired entry, which renews the TTL once.
        await trio.sleep(TTL / 10)
        assert await limiter(zk).remaining() == LIMIT
    assert await is_gone(zk)


# -- which limit applies ------------------------------------------------------------------------------


async def test_a_raised_limit_applies_at_once(zk):
    await limiter(zk, 2).acquire(2)
    assert await limiter(zk, 5).remaining() == 3
    assert await is_granted(limiter(zk, 5), 3)
    assert not await is_granted(limiter(zk, 5))


async def test_a_lowered_limit_binds_only_its_own_callers(zk):
    await limiter(zk, 5).acquire(3)
    assert await limiter(zk, 2).remaining() == 0
    assert not await is_granted(limiter(zk, 2))
    assert await is_granted(limiter(zk, 5))
    assert await seconds_of(limiter(zk, 2).acquire) == PERIOD


async def test_a_waiter_with_a_lower_limit_reserves_only_its_permits(server, zk):
    await limiter(zk, 2).acquire(2)
    async with connect(server.connect_string) as other, trio.open_nursery() as nursery:
        nursery.start_soon(limiter(other, 2).acquire)
        await trio.sleep(1)
        assert not await is_granted(limiter(zk, 5), 3)
        assert await is_granted(limiter(zk, 5), 2)


@pytest.mark.parametrize(("transient_limit", "ordinary_limit"), [(5, 2), (2, 5)])
@pytest.mark.parametrize("order", [1, -1], ids=["transient first", "ordinary first"])
async def test_transient_and_ordinary_clients_stay_within_the_larger_limit(
    server, zk, transient_limit, ordinary_limit, order
):
    async with connect(server.connect_string) as other:
        both = [limiter(zk, transient_limit), limiter(other, ordinary_limit, is_transient=False)]
        for _ in range(2):
            grants = [await is_granted(each) for each in both[::order] * 6]
            assert sum(grants) == (
                5 if transient_limit == 5 else 2
            )  # an ordinary client adopts a lower limit
            await trio.sleep(PERIOD + 1)


async def test_the_grant_of_an_ordinary_client_renews_the_ttl(zk):
    await limiter(zk).acquire()
    paths = await znodes_of(zk)
    await trio.sleep(TTL - 1)
    await limiter(zk, is_transient=False).acquire(LIMIT)
    await trio.sleep(SCANS)
    assert await znodes_of(zk) == paths
    assert not await is_granted(limiter(zk))
    await until_expired()
    assert await is_gone(zk)


async def test_the_status_shows_the_limit_of_the_last_grant(zk):
    async def usage_after(seconds):
        data, stat = await zk.get(STATE)
        return usage_of(data, stat, stat.mtime + 1000 * seconds)

    await limiter(zk, 2).acquire()
    await limiter(zk, 5).acquire(2)
    assert await usage_after(0) == (3, 5, PERIOD, None)
    await limiter(zk, 4).acquire()
    assert await usage_after(0) == (4, 4, PERIOD, None)
    assert await usage_after(PERIOD) == (0, 4, PERIOD, None)
    await limiter(zk, 9).pause(LONG_PAUSE)
    paused_at_ms = (await zk.exists(STATE)).mtime
    assert await usage_after(0) == (4, 4, PERIOD, paused_at_ms + 1000 * LONG_PAUSE)


# -- calls across an expiry ---------------------------------------------------------------------------


@either_kind
@pytest.mark.parametrize("is_recreator_transient", [True, False], ids=["to transient", "to ordinary"])
async def test_a_slow_write_erases_nothing_in_a_recreated_log(
    server, zk, is_transient, is_recreator_transient
):
    await limiter(zk).acquire()
    version = (await zk.exists(STATE)).version
    await trio.sleep(TTL - 1)
    async with proxied_client(server) as (slow, proxy), trio.open_nursery() as nursery:

        async def is_refused():
            assert not await is_granted(limiter(slow, is_transient=is_transient), 3)

        is_held = proxy.hold(Op.MULTI)
        nursery.start_soon(is_refused)
        await trio.sleep(SCANS)
        assert is_held.is_set()
        assert await is_gone(zk)
        await limiter(zk, is_transient=is_recreator_transient).acquire(LIMIT)
        assert (await zk.exists(STATE)).version == version
        proxy.let_pass()
    assert await counted(zk, PATH) == LIMIT


@either_kind
@pytest.mark.parametrize("seconds_late", [0, 0.5, 1, 1.5, 2, 2.5, 3, 4])
async def test_a_call_succeeds_at_each_stage_of_an_expiry(zk, is_transient, seconds_late):
    await limiter(zk).acquire()
    await trio.sleep(TTL + seconds_late)
    assert await is_granted(limiter(zk, is_transient=is_transient), LIMIT)
    await trio.sleep(PERIOD - 1)
    assert not await is_granted(limiter(zk))


@pytest.mark.parametrize("requests", range(5))
async def test_a_call_succeeds_if_the_log_expires_between_its_requests(server, zk, requests):
    """The call begins when only the keeper and `waiters` have expired."""
    await limiter(zk).acquire()
    await trio.sleep(TTL - 1)
    with trio.fail_after(SCANS), zk.watch() as watch:
        assert await zk.children(STATE, watch=watch)
        await watch.wait()
    async with proxied_client(server) as (slow, proxy), trio.open_nursery() as nursery:
        is_held = proxy.hold_after(requests)
        nursery.start_soon(limiter(slow).acquire, LIMIT)
        await trio.sleep(SCANS)
        assert is_held.is_set()
        proxy.let_pass()
    assert not await is_granted(limiter(zk))
    await until_expired()
    assert await is_gone(zk)


@pytest.mark.parametrize("order", [1, -1], ids=["tenant first", "tenant last"])
async def test_a_call_waits_at_another_limiter_for_longer_than_the_ttl(zk, order):
    shared = RateLimiter(zk, "/shared", 1, 2 * TTL)
    both = MultiRateLimiter(*[limiter(zk), shared][::order])
    await both.acquire()
    assert await seconds_of(both.acquire) == 2 * TTL
    assert await counted(zk, PATH) == 1
    await until_expired()
    assert await is_gone(zk)


async def test_a_refund_frees_nothing_in_a_recreated_log(zk):
    reservation = await MultiRateLimiter(limiter(zk)).acquire(LIMIT)
    await until_expired()
    await limiter(zk).acquire(LIMIT)
    await reservation.settle(0)
    assert await counted(zk, PATH) == LIMIT


@pytest.mark.parametrize(("used", "remaining"), [(0, 5), (4, 3)], ids=["refund", "excess"])
async def test_a_settlement_after_the_expiry_counts_only_an_excess(zk, used, remaining):
    reservation = await MultiRateLimiter(limiter(zk)).acquire(2)
    await until_expired()
    await reservation.settle(used)
    assert await limiter(zk).remaining() == remaining
    await until_expired()
    assert await is_gone(zk)


# -- pauses -------------------------------------------------------------------------------------------


async def assert_pause_lasts(zk, seconds):
    await trio.sleep(seconds - 1)
    refusal = await refusal_of(limiter(zk))
    assert refusal.is_paused
    assert refusal.retry_after == pytest.approx(1, abs=0.01)


@pytest.mark.parametrize("seconds", [PERIOD + 300, TTL, LONG_PAUSE])
async def test_a_pause_lasts_and_then_the_znodes_vanish(zk, seconds):
    await limiter(zk).pause(seconds)
    await assert_pause_lasts(zk, seconds)
    await until_expired()
    assert await is_gone(zk)


async def test_an_ordinary_client_leaves_nothing_behind_during_a_long_pause(zk):
    await limiter(zk).pause(LONG_PAUSE)
    await until_expired()
    assert await limiter(zk, is_transient=False).remaining() == 0
    await trio.sleep(LONG_PAUSE + SCANS)
    assert await is_gone(zk)


async def test_the_long_pause_of_an_ordinary_client_outlasts_the_ttl(zk):
    await limiter(zk).acquire()
    await limiter(zk, is_transient=False).pause(LONG_PAUSE)
    await assert_pause_lasts(zk, LONG_PAUSE)


async def test_later_writes_do_not_shorten_the_ttl_of_a_long_pause(server, zk):
    async with connect(server.connect_string) as other:
        reservation = await MultiRateLimiter(limiter(other)).acquire()
        await limiter(zk).pause(LONG_PAUSE)
        await reservation.settle(2)
        await limiter(other).pause(1)
    await assert_pause_lasts(zk, LONG_PAUSE)


async def test_a_grant_after_a_long_pause_restores_the_ttl(zk):
    await limiter(zk).pause(LONG_PAUSE)
    assert await seconds_of(limiter(zk).acquire) == LONG_PAUSE
    await until_expired()
    assert await is_gone(zk)


async def test_the_longest_pause_is_stored(zk):
    await limiter(zk).pause(PAUSE_SECONDS_MAX)
    await until_expired()
    assert (await refusal_of(limiter(zk))).is_paused


@either_kind
async def test_a_long_pause_outlasts_the_ttl_if_the_server_refuses_new_ttls(server, zk, is_transient):
    await limiter(zk).acquire()
    await restart_with(server, extended_types_enabled=False)
    await limiter(zk, is_transient=is_transient).pause(LONG_PAUSE)
    await restart_with(server, extended_types_enabled=True)
    await trio.sleep(LONG_PAUSE - 60)
    assert (await refusal_of(limiter(zk))).is_paused


# -- a full server ------------------------------------------------------------------------------------


@pytest.mark.parametrize("share", [FULL, SHORT])
async def test_a_full_server_stores_a_long_pause(server, zk, share):
    await limiter(zk).acquire()
    FillableServer(server).use(share)
    await limiter(zk).pause(LONG_PAUSE)
    await assert_pause_lasts(zk, LONG_PAUSE)


async def test_a_full_server_recreates_a_transient_limiter(server, zk):
    tokens = limiter(zk)
    await tokens.acquire()
    await until_expired()
    assert await is_gone(zk)
    FillableServer(server).use(FULL)
    with pytest.raises(QuotaExceeded):
        await zk.create("/data", bytes(1000))
    assert await is_granted(tokens, LIMIT)
    assert not await is_granted(tokens)
