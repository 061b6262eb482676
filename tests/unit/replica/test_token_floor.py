"""`raiseTokens` makes all later zxids exceed a token, on a serving ensemble whose sessions stay."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest
import trio

import coord
from coord.client.extensions import raise_tokens
from coord.limits import RAISED_TOKEN_MAX
from coord.recipes import Lock, Once, RateLimiter
from coord.replica.clients.session_tracker import SESSION_ID_EPOCHS, avoid_session_ids
from coord.testing import embedded_ensemble, embedded_server
from coord.wire.records import ACL, ANYONE, Perms
from tests.support.waiting import time_limit, until
from tests.unit.replica.token_floor import HIGH, SETTINGS

SUPER = [("digest", "super:secret")]


@pytest.fixture(autouse=True)
def _virtual_time(autojump_clock: trio.abc.Clock) -> None:
    """All tests run in virtual time."""


async def next_token(zk: coord.Client) -> int:
    async with Lock(zk, "/probe") as grant:
        return grant.token


@pytest.mark.slow
@pytest.mark.parametrize("member", [0, 1, 2])
async def test_tokens_rise_and_sessions_stay(member: int) -> None:
    async with embedded_ensemble(**SETTINGS) as ensemble, AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(coord.connect(server.connect_string, auth=SUPER))
            for server in ensemble.members
        ]
        sessions = [zk.session.id for zk in clients]
        async with Lock(clients[0], "/held") as held:
            assert await raise_tokens(clients[member], HIGH) > HIGH
            assert min([await next_token(zk) for zk in clients]) > HIGH
            await held.verify()
        assert [zk.session.id for zk in clients] == sessions
        await ensemble.kill_leader()
        async with coord.connect((await ensemble.wait_leader()).connect_string) as zk:
            assert await next_token(zk) > HIGH


async def test_a_waiter_keeps_its_low_token_until_it_acquires_again() -> None:
    tokens = []

    async def acquire_twice(zk: coord.Client) -> None:
        tokens.extend([await next_token(zk), await next_token(zk)])

    async with (
        embedded_server(**SETTINGS) as server,
        coord.connect(server.connect_string, auth=SUPER) as zk,
        coord.connect(server.connect_string) as waiter,
        trio.open_nursery() as nursery,
        Lock(zk, "/probe"),
    ):
        nursery.start_soon(acquire_twice, waiter)
        await trio.sleep(1)
        await raise_tokens(zk, HIGH)
    assert tokens[0] < HIGH < tokens[1]


@pytest.mark.slow
async def test_concurrent_writes_are_applied_once() -> None:
    async with (
        embedded_ensemble(**SETTINGS) as ensemble,
        coord.connect(ensemble.members[0].connect_string, auth=SUPER) as zk,
    ):
        async with trio.open_nursery() as nursery:
            for step in range(3):
                for _ in range(10):
                    nursery.start_soon(zk.set, "/", b"")
                nursery.start_soon(raise_tokens, zk, HIGH + (step << 40))
        stat = await zk.exists("/")
        assert stat.version == 30
        assert await next_token(zk) > HIGH + (2 << 40)


async def test_a_standalone_server_keeps_the_tokens_after_a_restart() -> None:
    async with embedded_server(**SETTINGS) as server, coord.connect(server.connect_string, auth=SUPER) as zk:
        session = zk.session.id
        await raise_tokens(zk, HIGH)
        assert zk.session.id == session
        await server.restart()
        assert await next_token(zk) > HIGH


async def test_a_lower_token_changes_nothing_and_a_rounded_one_is_safe() -> None:
    async with embedded_server(**SETTINGS) as server, coord.connect(server.connect_string, auth=SUPER) as zk:
        floor = await raise_tokens(zk, HIGH)
        assert [await raise_tokens(zk, token) for token in (HIGH, 5, 0)] == [floor + 1, floor + 2, floor + 3]
        rounded_down = int(float(floor))
        assert rounded_down < floor
        assert await raise_tokens(zk, rounded_down) >> 32 == (floor >> 32) + 1


async def test_only_a_client_that_may_write_the_configuration_may_raise_tokens() -> None:
    async with embedded_server(**SETTINGS) as server, coord.connect(server.connect_string) as zk:
        with pytest.raises(coord.NoAuth):
            await raise_tokens(zk, HIGH)
        assert await next_token(zk) >> 32 == 1
        async with coord.connect(server.connect_string, auth=SUPER) as admin:
            await admin.set_acl("/zookeeper/config", [ACL(Perms.READ | Perms.WRITE, ANYONE)])
        assert await raise_tokens(zk, HIGH) > HIGH


@pytest.mark.slow
async def test_a_request_behind_a_sync_is_checked_too() -> None:
    """Such a request waits in the connection's pipeline, and is submitted by other code."""
    async with embedded_ensemble(**SETTINGS) as ensemble:
        follower = next(member for member in ensemble.members if not member.leads)
        async with coord.connect(follower.connect_string) as zk, trio.open_nursery() as nursery:
            with ensemble.partition(follower):
                nursery.start_soon(zk.sync, "/")
                await trio.sleep(0.001)
                nursery.start_soon(assert_refused, zk)
                await trio.sleep(0.001)


async def assert_refused(zk: coord.Client) -> None:
    with pytest.raises(coord.NoAuth):
        await raise_tokens(zk, HIGH)


async def test_a_token_must_leave_enough_epochs() -> None:
    async with embedded_server(**SETTINGS) as server, coord.connect(server.connect_string, auth=SUPER) as zk:
        for token in (-1, RAISED_TOKEN_MAX + 1):
            with pytest.raises(coord.BadArguments):
                await raise_tokens(zk, token)
        assert await next_token(zk) >> 32 == 1
        await raise_tokens(zk, RAISED_TOKEN_MAX)
        await server.restart()
        assert await next_token(zk) > RAISED_TOKEN_MAX


async def test_a_new_session_does_not_get_the_id_of_an_old_one() -> None:
    """A session id has only the low 23 bits of its epoch."""
    async with embedded_server(**SETTINGS) as server, coord.connect(server.connect_string, auth=SUPER) as zk:
        await raise_tokens(zk, SESSION_ID_EPOCHS << 32)
        for _ in range(5):
            async with coord.connect(server.connect_string) as other:
                assert other.session.id >> 32 != zk.session.id >> 32


@pytest.mark.parametrize(
    ("used", "expected"),
    [
        ([], 100),
        ([99, 100, 109], 100),
        ([108], 108),
        ([116, 108, 125], 116),
        ([SESSION_ID_EPOCHS + 101], 101),
    ],
)
def test_only_epochs_that_would_repeat_session_ids_are_avoided(used: list[int], expected: int) -> None:
    assert avoid_session_ids(100, used, elections=8) == expected


@pytest.mark.slow
async def test_a_leader_that_crashes_after_accepting_the_epoch_returns_as_a_voter() -> None:
    async with embedded_ensemble(**SETTINGS) as ensemble:
        former = await ensemble.wait_leader()
        peer = former.server.replica.peer
        async with coord.connect(former.connect_string, auth=SUPER) as zk, trio.open_nursery() as nursery:
            ensemble.partition(former)
            nursery.start_soon(raise_tokens, zk, HIGH)
            await until(lambda: peer.status().durable_epochs.accepted == HIGH >> 32, "it accepts the epoch")
            await former.kill()
            nursery.cancel_scope.cancel()
        ensemble.heal()
        successor = await ensemble.wait_leader()
        assert successor.server.replica.peer.epochs.current < HIGH >> 32
        await former.start()
        with time_limit("all members serve"):
            await ensemble.wait_leader()
        peers = [member.server.replica.peer for member in ensemble.members]
        assert {peer.epochs.current for peer in peers} == {(HIGH >> 32) + 1}
        assert all(peer.status().may_vote for peer in peers)


async def test_a_raise_repeats_no_turn_and_resets_no_rate_limit() -> None:
    async with embedded_server(**SETTINGS) as server, coord.connect(server.connect_string, auth=SUPER) as zk:
        once = Once(zk, "/report")
        async with once.turn("monday") as grant:
            assert grant
        assert await RateLimiter(zk, "/rate", 1, 60).acquire()
        await raise_tokens(zk, HIGH)
        async with once.turn("monday") as grant:
            assert not grant
        with pytest.raises(trio.WouldBlock):
            await RateLimiter(zk, "/rate", 1, 60).acquire(wait=False)
