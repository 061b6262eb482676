"""A refusal in the background: a membership survives it, and a thread learns of other errors at once."""

# ruff: noqa: PT012 (the whole block is expected to raise)

import asyncio
import logging
import threading
from contextlib import ExitStack

import pytest

from coord import CREATOR_ACL, OPEN_ACL, NoAuth, aio, blocking
from tests.support.waiting import WAIT_SECONDS, wait_until

PATH = "/group"
MEMBERSHIPS = {
    "party": lambda api, zk: api.Party(zk, PATH).join(b"one"),
    "discovery": lambda api, zk: api.Discovery(zk, "/").register(api.ServiceInstance("group", "host", 80)),
}


@pytest.fixture
def operator(world):
    with blocking.connect(world.hosts, timeout=20, auth=[("digest", "operator:secret")]) as zk:
        zk.ensure_path(PATH)
        yield zk


@pytest.fixture
def zk(world):
    with blocking.connect(world.hosts, timeout=20) as zk:
        yield zk


def warnings(caplog, text=""):
    messages = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    return [message for message in messages if text in message]


def refuse_and_repair(world, operator, zk, caplog):
    operator.set_acl(PATH, CREATOR_ACL)
    world.expire(zk)
    world.pass_time_until(lambda: warnings(caplog, "NoAuth"))
    operator.set_acl(PATH, OPEN_ACL)
    wait_until(lambda: world.pass_time(0.1) or operator.children(PATH), "the member's return")


@pytest.mark.parametrize("recipe", MEMBERSHIPS)
def test_a_membership_in_a_thread_survives(world, operator, zk, caplog, recipe):
    with MEMBERSHIPS[recipe](blocking, zk) as me:
        refuse_and_repair(world, operator, zk, caplog)
        wait_until(lambda: me.present.value)
    assert len(warnings(caplog, "NoAuth")) == 1


@pytest.mark.parametrize("recipe", MEMBERSHIPS)
def test_a_membership_in_asyncio_survives(world, operator, caplog, recipe):
    async def main():
        async with aio.connect(world.hosts, timeout=20) as zk, MEMBERSHIPS[recipe](aio, zk) as me:
            await asyncio.to_thread(refuse_and_repair, world, operator, zk, caplog)
            await asyncio.wait_for(me.present.wait_value(True), WAIT_SECONDS)

    asyncio.run(main())
    assert len(warnings(caplog, "NoAuth")) == 1


@pytest.mark.parametrize(
    ("parent", "open_block"),
    [
        (PATH, lambda zk: blocking.EphemeralNode(zk, f"{PATH}/one").keep()),
        (f"{PATH}/web", lambda zk: blocking.ServiceProvider(zk, PATH, "web")),
        (
            "/brokers/ids",
            lambda zk: blocking.BrokerRegistry(zk).register(blocking.BrokerInfo(1, [("PLAINTEXT", "a", 1)])),
        ),
    ],
    ids=["ephemeral node", "provider", "broker"],
)
def test_an_error_is_logged_at_once_and_raised_at_the_end(world, operator, zk, caplog, parent, open_block):
    operator.ensure_path(parent)
    with ExitStack() as stack:
        stack.enter_context(open_block(zk))
        operator.set_acl(parent, CREATOR_ACL)
        world.expire(zk)
        world.pass_time_until(lambda: warnings(caplog, "NoAuth"))
        with pytest.raises(NoAuth):
            stack.close()
    (message,) = warnings(caplog, "NoAuth")
    assert parent in message


def test_a_partitioner_logs_its_error_while_a_worker_still_runs(world, operator, zk, caplog, in_thread):
    started = threading.Event()
    may_end = threading.Event()

    def work(item, grant):
        started.set()
        assert may_end.wait(WAIT_SECONDS)

    def run():
        with pytest.raises(NoAuth):
            blocking.Partitioner(zk, PATH, ["a"], settle=0).run(work)

    thread = in_thread(run)
    try:
        world.pass_time_until(started.is_set)
        operator.set_acl(f"{PATH}/party", CREATOR_ACL)
        world.expire(zk)
        world.pass_time_until(lambda: warnings(caplog, "NoAuth"))
    finally:
        may_end.set()
    world.pass_time_until(lambda: not thread.is_alive())
    assert len(warnings(caplog, "NoAuth")) == 1


def test_asyncio_raises_the_error_without_logging_it(world, operator, caplog):
    async def main():
        async with aio.connect(world.hosts, timeout=20) as zk:
            with pytest.raises(NoAuth):
                async with aio.EphemeralNode(zk, f"{PATH}/one").keep():
                    await asyncio.to_thread(operator.set_acl, PATH, CREATOR_ACL)
                    await asyncio.to_thread(operator.delete, f"{PATH}/one")
                    await asyncio.sleep(WAIT_SECONDS)

    asyncio.run(main())
    assert warnings(caplog) == []


@pytest.mark.parametrize("recipe", MEMBERSHIPS)
def test_an_error_on_entry_is_raised_without_logging_it(operator, zk, caplog, recipe):
    operator.set_acl(PATH, CREATOR_ACL)
    with pytest.raises(NoAuth), MEMBERSHIPS[recipe](blocking, zk):
        pytest.fail("the block has started")
    assert warnings(caplog) == []


def test_the_loss_of_a_grant_is_logged_once(operator, zk, caplog):
    with pytest.raises(blocking.LockLost), blocking.Lock(zk, PATH) as grant:
        operator.delete(grant.path)
        assert grant.wait_lost(timeout=WAIT_SECONDS)
    assert len(warnings(caplog)) == 1


def test_closing_the_client_inside_a_block_is_not_logged(world, caplog):
    zk = blocking.connect(world.hosts).start()
    with pytest.raises(blocking.ClientClosed), blocking.Party(zk, PATH).join():
        zk.close()
    assert warnings(caplog) == []
