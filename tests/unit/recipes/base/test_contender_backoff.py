"""The loops that create and delete contenders and members slow down if the server keeps refusing a step."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.errors import ErrorCode
from coord.recipes.base.contender_queue import WaitQueue
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import KAZOO, EphemeralNode, Lock
from tests.support.faulty_relay import open_relay

pytestmark = pytest.mark.usefixtures("autojump_clock")

SECONDS = 5
REQUESTS_MAX = 300
"""A loop that spins never lets virtual time pass, so this number of requests ends the test."""


@asynccontextmanager
async def clients():
    """Yield a direct client, a relay, and a client behind it."""
    async with (
        embedded_server(tick_time=5) as server,
        coord.connect(server.connect_string) as direct,
        open_relay(server.connect_string) as relay,
        coord.connect(relay.hosts) as zk,
    ):
        yield direct, relay, zk


async def assert_backs_off(relay, errors, program):
    """While the server returns `errors`, `program` sends few requests. Afterwards it finishes."""

    def stop_if_spinning(_op):
        if len(relay.requests) > REQUESTS_MAX:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        relay.on_request = stop_if_spinning
        relay.errors.update(errors)
        nursery.start_soon(program)
        await trio.sleep(SECONDS)
        assert len(nursery.child_tasks) == 1, "the program should still be retrying"
        relay.errors.clear()
        relay.on_request = lambda op: None
    assert 10 < len(relay.requests) < REQUESTS_MAX


async def enter(block):
    async with block:
        pass


@pytest.mark.slow
async def test_a_parent_that_stays_missing():
    async with clients() as (_, relay, zk):
        errors = {Op.CREATE2: ErrorCode.NO_NODE, Op.MULTI: ErrorCode.NO_NODE}
        await assert_backs_off(relay, errors, lambda: enter(Lock(zk, "/lock")))


@pytest.mark.slow
async def test_a_contender_that_no_listing_shows():
    async with clients() as (_, relay, zk):
        await assert_backs_off(relay, {Op.GET_CHILDREN2: ErrorCode.NO_NODE}, lambda: enter(Lock(zk, "/lock")))


@pytest.mark.slow
async def test_a_predecessor_that_is_listed_but_cannot_be_read():
    async def wait_for_a_while():
        with trio.move_on_after(2 * SECONDS):
            await enter(Lock(zk, "/lock"))

    async with clients() as (direct, relay, zk), Lock(direct, "/lock"):
        await assert_backs_off(relay, {Op.GET_DATA: ErrorCode.NO_NODE}, wait_for_a_while)


@pytest.mark.slow
async def test_a_holder_that_is_listed_but_cannot_be_read():
    async with clients() as (direct, relay, zk), Lock(direct, "/lock"):
        errors = {Op.GET_DATA: ErrorCode.NO_NODE, Op.MULTI_READ: ErrorCode.UNIMPLEMENTED}
        await assert_backs_off(relay, errors, WaitQueue(zk, "/lock", KAZOO).holders)


@pytest.mark.slow
@pytest.mark.parametrize("error", [ErrorCode.NO_NODE, ErrorCode.NODE_EXISTS], ids=lambda error: error.name)
async def test_an_ephemeral_znode_whose_create_keeps_failing(error):
    async with clients() as (_, relay, zk):
        await assert_backs_off(relay, {Op.CREATE2: error}, lambda: enter(EphemeralNode(zk, "/a/b").keep()))


@pytest.mark.slow
async def test_an_ephemeral_znode_that_cannot_be_restored():
    async def delete_and_wait():
        await direct.delete("/node")
        await node.present.wait_transition(True)

    async with clients() as (direct, relay, zk), EphemeralNode(zk, "/node").keep() as node:
        await assert_backs_off(relay, {Op.CREATE2: ErrorCode.NOT_READ_ONLY}, delete_and_wait)


async def test_a_janitor_whose_delete_is_refused_as_read_only():
    async def delete():
        zk.janitor.delete("/node")
        await zk.janitor.idle()

    async with clients() as (direct, relay, zk):
        await zk.create("/node", ephemeral=True)
        await assert_backs_off(relay, {Op.DELETE: ErrorCode.NOT_READ_ONLY}, delete)
        assert await direct.exists("/node") is None
