"""A server that has lost its data issues the same session ids again. Recipes must notice the new session."""

from __future__ import annotations

import pytest
import trio

from coord import Loss
from recipes import Election, GrantLost, Lock, Party, ReadWriteLock, Semaphore
from tests.support.waiting import time_limit, until
from tests.unit.recipes.test_cluster_id import client_of_server_that_loses_its_data

pytestmark = pytest.mark.usefixtures("autojump_clock")

EXCLUSIVE = {
    "Lock": lambda zk, policy: Lock(zk, "/job", policy=policy),
    "ReadWriteLock": lambda zk, policy: ReadWriteLock(zk, "/job", policy=policy).write,
    "Semaphore": lambda zk, policy: Semaphore(zk, "/job", 1, policy=policy),
    "Election": lambda zk, policy: Election(zk, "/job", policy=policy).lead(),
}


@pytest.mark.parametrize("policy", Loss)
@pytest.mark.parametrize("recipe", EXCLUSIVE)
async def test_the_holder_loses_its_grant_and_the_waiters_take_turns(recipe, policy):
    grants = []

    async def hold(task_status):
        async with EXCLUSIVE[recipe](zk, policy) as grant:
            task_status.started(grant)
            await trio.sleep_forever()

    async def hold_until_lost(task_status):
        with pytest.raises(GrantLost):
            await hold(task_status)

    async def take_turn():
        async with EXCLUSIVE[recipe](zk, policy) as grant:
            assert first.lost
            grants.append(grant)
            await trio.sleep(1)
            await grant.verify()
            assert grants[-1] is grant

    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        with time_limit("each waiter has had its turn"):
            async with trio.open_nursery() as nursery:
                first = await nursery.start(hold_until_lost)
                for _ in range(3):
                    nursery.start_soon(take_turn)
                await trio.sleep(1)
                await lose_data()
    assert [grant.session_id for grant in grants] == [first.session_id] * 3


async def test_a_member_rejoins_its_party():
    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        party = Party(zk, "/party")
        async with party.join():
            session_id, generation = zk.session.id, zk.session.generation
            await lose_data()
            await until(lambda: zk.session.generation != generation)
            await until(party.members)
            assert zk.session.id == session_id
