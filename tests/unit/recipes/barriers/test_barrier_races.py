"""Barriers whose members come and go between a read and the write that depends on it."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord.wire.records import Op
from recipes import BarrierLost, LayoutConflict
from tests.support.waiting import until
from tests.unit.recipes.barriers.cyclic_workers import Worker, group_of
from tests.unit.recipes.barriers.double_members import PATH, Member, until_members
from tests.unit.recipes.barriers.test_cyclic_barrier import until_present
from tests.unit.recipes.barriers.test_double_barrier import quiet
from tests.unit.recipes.contenders import end_session
from tests.unit.recipes.kafka.partition_leader import behind_proxy

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def test_a_round_does_not_start_with_a_member_that_has_just_left(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        leaving = Member(zk, nursery)
        await until_members(zk, 1)
        await quiet(zk)
        start = proxy.hold(Op.MULTI)
        staying = Member(own, nursery, finish=True)
        await until(start.is_set)
        leaving.scope.cancel()
        await until_members(zk, 1)
        proxy.let_pass()
        await quiet(own)
        assert str(staying) == "waiting"
        Member(zk, nursery, finish=True)
        await until(staying.inside.is_set)


async def test_a_round_does_not_start_without_the_member_that_starts_it(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        staying = Member(zk, nursery)
        await until_members(zk, 1)
        await quiet(zk)
        earlier = set(await zk.children(PATH))
        start = proxy.hold(Op.MULTI)
        leaving = Member(own, nursery)
        await until(start.is_set)
        (name,) = set(await zk.children(PATH)) - earlier
        leaving.scope.cancel()
        await zk.delete(f"{PATH}/{name}")
        proxy.let_pass()
        await quiet(own)
        await quiet(zk)
        assert str(staying) == "waiting"
        nursery.cancel_scope.cancel()


async def test_the_last_member_waits_for_one_that_has_just_joined(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        first = Member(own, nursery, 1)
        await until(first.inside.is_set)
        end = proxy.hold(Op.MULTI)
        first.finish.set()
        await until(end.is_set)
        late = Member(zk, nursery, 1)
        await until(late.inside.is_set)
        proxy.let_pass()
        await wait_all_tasks_blocked()
        assert str(first) == "inside"
        late.finish.set()


async def test_a_member_that_has_missed_its_round_after_a_lost_reply_raises(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        await zk.ensure_path(PATH)
        proxy.swallow_reply(Op.CREATE2, then_closed=True)
        absent = Member(own, nursery)
        await until(proxy.lost.is_set)
        other = Member(zk, nursery, finish=True)
        await until(other.inside.is_set)
        await end_session(hosts, own)
        await until(other.through.is_set)
        proxy.reopen()
        await until(absent.through.is_set)
        assert isinstance(absent.error, BarrierLost)


async def test_a_returning_member_does_not_take_its_own_znode_for_a_newer_member(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        returning = Member(own, nursery, finish=True, name="a")
        await until_members(zk, 1)
        await quiet(own)
        proxy.swallow_reply(Op.CREATE2)
        (name,) = await zk.children(PATH)
        await zk.delete(f"{PATH}/{name}")
        await until(proxy.lost.is_set)
        await quiet(own)
        Member(zk, nursery, finish=True)
        await until(returning.through.is_set)
        assert returning.error is None


async def test_a_candidate_does_not_join_after_the_count_has_changed(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        (earlier,) = await group_of(nursery, zk)
        earlier.tell("end")
        await earlier.result()
        arrival = proxy.hold(Op.MULTI)
        single = Worker(own, nursery, 1)
        await until(arrival.is_set)
        Worker(zk, nursery, 2)
        await until_present(zk, 1)
        proxy.let_pass()
        assert isinstance(await single.result(), LayoutConflict)
        nursery.cancel_scope.cancel()


async def test_the_failure_of_a_former_member_does_not_break_the_next_group(hosts, zk):
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        (former,) = await group_of(nursery, own)
        report = proxy.hold(Op.MULTI)
        former.tell(KeyError("a bug"))
        await until(report.is_set)
        await zk.delete(former.member.path)
        (successor,) = await group_of(nursery, zk)
        proxy.let_pass()
        await own.sync()
        successor.tell("wait", "end")
        assert await successor.result() == "finished"
