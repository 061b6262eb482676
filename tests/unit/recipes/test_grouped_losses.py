"""A loop that holds one grant after another continues if a loss arrives in an exception group."""

import pytest
import trio

from coord import SessionExpired
from recipes import BrokerRegistry, Election, Partitioner
from tests.support.waiting import time_limit, until
from tests.unit.recipes.contenders import end_session

LOOPS = {
    "election": lambda zk, fn: Election(zk, "/election").run(fn),
    "controller": lambda zk, fn: BrokerRegistry(zk).run_controller(1, fn),
    "partitioner": lambda zk, fn: Partitioner(zk, "/work", ["a"]).run(lambda _, grant: fn(grant)),
}
pytestmark = pytest.mark.parametrize("loop", LOOPS)


async def run_twice(zk, loop, first_call):
    """Run the loop until it has a second grant."""
    grants = []

    async def fn(grant):
        grants.append(grant)
        if len(grants) == 1:
            await first_call(grant)
        scope.cancel()
        await trio.sleep_forever()

    with time_limit("the second grant"), trio.CancelScope() as scope:
        await LOOPS[loop](zk, fn)
    return grants


async def lose(hosts, zk, grant):
    with trio.CancelScope(shield=True):
        await end_session(hosts, zk)
        await until(lambda: grant.lost)


@pytest.mark.parametrize("with_expiry", [False, True])
async def test_a_group_of_losses_is_followed_by_a_new_grant(hosts, zk, loop, with_expiry):
    async def fail(grant):
        await lose(hosts, zk, grant)
        errors = [grant.loss(), SessionExpired() if with_expiry else grant.loss()]
        raise ExceptionGroup("outer", [ExceptionGroup("inner", errors)])

    assert len(await run_twice(zk, loop, fail)) == 2


async def test_another_error_in_the_group_is_raised(hosts, zk, loop):
    async def fail(grant):
        await lose(hosts, zk, grant)
        raise ExceptionGroup("tasks", [grant.loss(), KeyError("bug")])

    with pytest.raises(ExceptionGroup) as raised:
        await run_twice(zk, loop, fail)
    assert raised.group_contains(KeyError)


async def test_the_expiry_of_another_session_is_raised(zk, loop):
    async def fail(grant):
        raise ExceptionGroup("tasks", [SessionExpired(), SessionExpired()])

    with pytest.raises(ExceptionGroup) as raised:
        await run_twice(zk, loop, fail)
    assert raised.group_contains(SessionExpired)
