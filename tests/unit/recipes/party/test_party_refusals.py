"""A member survives the server's refusals, but the recipes that build on an ephemeral znode raise them."""

import logging

import pytest
import trio

import coord
from coord import CREATOR_ACL, OPEN_ACL, NoAuth
from coord.testing import embedded_server
from recipes import Partitioner, Party
from tests.support.waiting import time_limit, until

PATH = "/group/party"


@pytest.fixture
async def clients(autojump_clock):
    async with (
        embedded_server() as server,
        coord.connect(server.connect_string, auth=[("digest", "operator:secret")]) as operator,
        coord.connect(server.connect_string) as zk,
    ):
        yield server, operator, zk


def refusals(caplog):
    return [r for r in caplog.records if r.levelno >= logging.WARNING and "NoAuth" in r.getMessage()]


async def assert_absent_for_a_while(me):
    with time_limit("the member's absence"):
        await me.present.wait_value(False)
    with trio.move_on_after(20):
        await me.present.wait_value(True)
        pytest.fail("the member claims to be present")


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["expiry", "deletion"])
async def test_each_period_of_refusals_is_logged_once(clients, caplog, cause):
    server, operator, zk = clients
    async with Party(zk, PATH).join(b"one") as me:
        for period in (1, 2):
            await operator.set_acl(PATH, CREATOR_ACL)
            zxid = operator.session.last_zxid
            await (server.expire_session(zk.session.id) if cause == "expiry" else operator.delete(me.path))
            await assert_absent_for_a_while(me)
            assert len(refusals(caplog)) == period
            await operator.set_acl(PATH, OPEN_ACL)
            assert operator.session.last_zxid - zxid < 80  # a refused write takes a zxid, too
            with time_limit("the member's return", 2):
                await me.present.wait_value(True)
            assert (await operator.get(me.path))[0] == b"one"
    assert await operator.children(PATH) == []


@pytest.mark.slow
async def test_a_member_keeps_a_znode_that_it_may_not_read(clients, caplog):
    _, operator, zk = clients
    unreadable = [coord.ACL(coord.Perms.ADMIN, coord.Id("world", "anyone"))]
    await operator.ensure_path(PATH)
    async with Party(zk, PATH, acl=unreadable).join() as me:
        czxid = me.czxid
        await assert_absent_for_a_while(me)
        await operator.set_acl(me.path, OPEN_ACL)
        with time_limit("the member's return", 2):
            await me.present.wait_value(True)
        assert me.czxid == czxid
    assert len(refusals(caplog)) == 1


@pytest.mark.slow
async def test_the_block_can_end_during_the_refusals(clients, caplog):
    _, operator, zk = clients
    async with Party(zk, PATH).join() as me:
        await operator.set_acl(PATH, CREATOR_ACL)
        await operator.delete(me.path)
        await until(lambda: refusals(caplog))
    await operator.set_acl(PATH, OPEN_ACL)
    await trio.sleep(5)
    assert await operator.children(PATH) == []


async def test_a_partitioner_raises_the_refusal(clients, caplog):
    _, operator, zk = clients

    async def work(item, grant):
        await operator.set_acl(PATH, [*CREATOR_ACL, coord.ACL(coord.Perms.READ, coord.Id("world", "anyone"))])
        (name,) = await operator.children(PATH)
        await operator.delete(f"{PATH}/{name}")

    with time_limit("the partitioner's error"), pytest.raises(NoAuth):
        await Partitioner(zk, "/group", ["a"], settle=0).run(work)
    assert refusals(caplog) == []
