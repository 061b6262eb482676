"""A recipe does not decide by the state of a member that has not yet applied another client's write."""

import pytest
import trio

from recipes import Barrier, BrokerRegistry, CyclicBarrier, LayoutConflict, Lock, LockLost, MemberNameTaken
from tests.support.ensemble.lag import lagging_for
from tests.support.waiting import time_limit
from tests.unit.recipes.barriers.double_members import Member, until_members
from tests.unit.recipes.contenders import delete_unnoticed
from tests.unit.recipes.kafka.kafka_cluster import broker
from tests.unit.recipes.kafka.partition_leader import on_a_follower

pytestmark = pytest.mark.usefixtures("autojump_clock")

LAG_SECONDS = 1


async def test_a_barrier_that_was_just_closed_is_not_passed():
    async with on_a_follower() as (zk, follower, own), lagging_for(follower, LAG_SECONDS):
        await Barrier(zk, "/gate").close()
        with pytest.raises(trio.TooSlowError), trio.fail_after(2 * LAG_SECONDS):
            await Barrier(own, "/gate").wait()


async def test_a_barrier_that_was_just_closed_is_reported_and_opened():
    async with on_a_follower() as (zk, follower, own):
        async with lagging_for(follower, LAG_SECONDS):
            await Barrier(zk, "/a").close()
            assert await Barrier(own, "/a").closed()
        async with lagging_for(follower, LAG_SECONDS):
            await Barrier(zk, "/b").close()
            await Barrier(own, "/b").open()
        assert not await Barrier(zk, "/b").closed()


async def test_a_lock_that_was_just_deleted_is_not_verified():
    async with on_a_follower() as (zk, follower, own), Lock(own, "/job").acquire(on_loss="move_on") as grant:
        await own.sync()  # No request of the acquisition may still be pending.
        async with lagging_for(follower, LAG_SECONDS):
            await delete_unnoticed(zk, grant)
            with pytest.raises(LockLost):
                await grant.verify()
    assert grant.lost


async def test_a_named_member_replaces_one_that_has_just_arrived():
    async with on_a_follower() as (zk, follower, own), trio.open_nursery() as nursery:
        Member(zk, nursery, 3)
        await until_members(own, 1)
        async with lagging_for(follower, LAG_SECONDS):
            earlier = Member(zk, nursery, 3, name="a")
            await until_members(zk, 2)
            Member(own, nursery, 3, name="a")
        with time_limit("the earlier member has been replaced", 5):
            await earlier.through.wait()
        assert isinstance(earlier.error, MemberNameTaken)
        nursery.cancel_scope.cancel()


async def test_a_cyclic_barrier_notices_a_foreign_member_that_has_just_arrived():
    async with on_a_follower() as (zk, follower, own), lagging_for(follower, LAG_SECONDS):
        await zk.create("/round/member-0", ephemeral=True, make_parents=True)
        with pytest.raises(LayoutConflict):
            async with CyclicBarrier(own, "/round", 1):
                pass


async def test_a_broker_id_that_was_just_given_up_is_not_refused():
    async def run_earlier_broker(task_status):
        async with broker(zk, 1) as earlier:
            task_status.started(earlier)
            await trio.sleep(LAG_SECONDS / 2)

    async def lag_later():
        await trio.sleep(LAG_SECONDS / 4)  # The successor now waits for the broker id.
        async with lagging_for(follower, LAG_SECONDS):
            pass

    async with on_a_follower() as (zk, follower, own), trio.open_nursery() as nursery:
        earlier = await nursery.start(run_earlier_broker)
        nursery.start_soon(lag_later)
        async with broker(own, 1, takeover_seconds=LAG_SECONDS) as successor:
            assert successor.epoch > earlier.epoch


async def test_a_cluster_id_that_was_just_set_is_read():
    async with on_a_follower() as (zk, follower, own), lagging_for(follower, LAG_SECONDS):
        await BrokerRegistry(zk).set_cluster_id("one")
        assert await BrokerRegistry(own).cluster_id() == "one"
