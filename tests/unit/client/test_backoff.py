"""A retry that makes no progress backs off, and no other retry or request is delayed."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from coord import BadVersion, ConnectionLost, NodeExists
from coord.client.conflict_backoff import CONFLICTS_WITHOUT_PAUSE, STREAK_GAP_SECONDS
from coord.client.connection.host_provider import PAUSE_SECONDS_FIRST, SHORT_CONNECTIONS_WITHOUT_BACKOFF
from coord.client.retry import Retry, idempotent
from coord.errors import ErrorCode
from coord.wire.records import Op, encode_multi_failure
from tests.unit.client.scripted import client_of, open_scripted

pytestmark = pytest.mark.usefixtures("autojump_clock")

SECONDS = 10
REPETITIONS_MAX = 60
"""A spinning loop sends this many requests in much less than `SECONDS`."""


async def retried(step, *conflicts):
    while True:
        with Retry(*conflicts):
            return await step()


async def delete_in_background(zk):
    zk.janitor.delete("/a")
    await zk.janitor.idle()


async def commit(zk):
    async with zk.transaction() as transaction:
        transaction.set("/a", b"")


async def write_twice(zk):
    @idempotent(BadVersion)
    async def step():
        await zk.create("/succeeds")
        await zk.set("/a", b"")

    await step()


async def assert_slows_down(server, op, loop):
    """Run `loop`, which keeps sending `op`, and check that it neither spins nor stops."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop)
        with trio.move_on_after(SECONDS) as limit:
            await server.wait_for_request(op, REPETITIONS_MAX)
        assert limit.cancelled_caught
        await server.wait_for_request(op, server.ops().count(op) + 3)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("op", "loop"),
    [
        (Op.GET_DATA, lambda zk: zk.get("/a")),
        (Op.SET_DATA, lambda zk: retried(lambda: zk.set("/a", b""))),
        (Op.DELETE, delete_in_background),
    ],
    ids=["resent read", "Retry", "janitor"],
)
async def test_a_request_that_always_ends_its_connection_slows_down(op, loop, caplog):
    async with open_scripted() as server, client_of(server, hosts=3) as zk:
        server.lose = lambda sent, body: sent == op
        await assert_slows_down(server, op, lambda: loop(zk))
        assert zk.session.generation == 1
    assert caplog.text.count("connections keep ending") == 1


@pytest.mark.slow
async def test_a_request_that_always_ends_its_session_slows_down():
    async with open_scripted() as server, client_of(server) as zk:
        server.errors[Op.GET_DATA] = ErrorCode.SESSION_EXPIRED
        await assert_slows_down(server, Op.GET_DATA, zk.watch_data("/a").receive)


async def seconds_to_reconnect(server, zk):
    server.lose = lambda op, body: op == Op.SET_DATA
    with suppress(ConnectionLost):
        await zk.set("/a", b"")
    began = trio.current_time()
    await zk.get("/a")
    return trio.current_time() - began


@pytest.mark.slow
async def test_a_few_short_connections_and_any_long_ones_are_replaced_at_once():
    async with open_scripted() as server, client_of(server) as zk:
        for _ in range(3):
            for _ in range(SHORT_CONNECTIONS_WITHOUT_BACKOFF):
                assert await seconds_to_reconnect(server, zk) <= PAUSE_SECONDS_FIRST
            assert max([await seconds_to_reconnect(server, zk) for _ in range(3)]) > PAUSE_SECONDS_FIRST
            await trio.sleep(1.5)
            assert await seconds_to_reconnect(server, zk) <= PAUSE_SECONDS_FIRST


@pytest.mark.slow
async def test_the_pauses_between_connections_do_not_cost_a_guard():
    async with open_scripted() as server:
        server.timeout_ms = 1000
        async with client_of(server, timeout=1) as zk:
            with zk.session.guard() as guard:
                for _ in range(20):
                    await seconds_to_reconnect(server, zk)
            assert not guard.lost


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("op", "error", "loop"),
    [
        (Op.SET_DATA, ErrorCode.BAD_VERSION, lambda zk: retried(lambda: zk.set("/a", b""), BadVersion)),
        (Op.SET_DATA, ErrorCode.BAD_VERSION, write_twice),
        (Op.MULTI, ErrorCode.OK, lambda zk: retried(lambda: commit(zk), BadVersion)),
        (Op.CREATE, ErrorCode.NO_NODE, lambda zk: zk.ensure_path("/a")),
        (Op.CREATE, ErrorCode.NO_NODE, lambda zk: zk.create("/a", make_parents=True)),
        (Op.DELETE, ErrorCode.NOT_EMPTY, lambda zk: zk.delete_recursive("/a")),
        (Op.GET_DATA, ErrorCode.NO_NODE, lambda zk: zk.watch_data("/a").receive()),
    ],
    ids=["Retry", "idempotent", "transaction", "ensure_path", "make_parents", "delete_recursive", "watch"],
)
async def test_a_conflict_that_never_ends_slows_down(op, error, loop):
    async with open_scripted() as server, client_of(server) as zk:
        server.errors[op] = error
        server.replies[Op.MULTI] = encode_multi_failure([ErrorCode.BAD_VERSION])
        await assert_slows_down(server, op, lambda: loop(zk))


async def conflict(zk, path="/a"):
    with Retry(NodeExists):
        await zk.create(path)


@pytest.mark.slow
async def test_expected_errors_and_conflicts_with_progress_are_not_delayed():
    async with open_scripted() as server, client_of(server) as zk:
        server.errors[Op.CREATE] = ErrorCode.NODE_EXISTS
        began = trio.current_time()
        for number in range(3 * CONFLICTS_WITHOUT_PAUSE):
            await zk.ensure_path("/a")
            await conflict(zk, f"/item-{number}")
        for _ in range(3):
            for _ in range(CONFLICTS_WITHOUT_PAUSE):
                await conflict(zk)
            await zk.set("/b", b"")
        assert trio.current_time() == began


async def test_conflicts_delay_neither_other_tasks_nor_later_calls():
    async def assert_not_delayed():
        began = trio.current_time()
        await conflict(zk)
        await conflict(zk)
        assert trio.current_time() == began

    async with open_scripted() as server, client_of(server) as zk:
        server.errors[Op.CREATE] = ErrorCode.NODE_EXISTS
        for _ in range(2 * CONFLICTS_WITHOUT_PAUSE):
            await conflict(zk)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(assert_not_delayed)
        await trio.sleep(STREAK_GAP_SECONDS)
        await assert_not_delayed()
