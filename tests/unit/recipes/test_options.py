"""Each option of a lock, an election, a barrier and the broker registry reaches the code that applies it."""

from contextlib import suppress
from functools import partial

import pytest
import trio

import coord
from coord import ACL, Id, Loss, Perms, blocking
from coord.recipes.double_barrier import SAMPLE_SIZE
from coord.testing import server_in_thread
from recipes import (
    KAZOO,
    Barrier,
    BrokerIdTaken,
    BrokerRegistry,
    CyclicBarrier,
    DoubleBarrier,
    Election,
    GrantLost,
    Lock,
    MemberNameTaken,
    ReadWriteLock,
    Semaphore,
    Topics,
)
from tests.unit.recipes.barriers.cyclic_workers import ROOT, Worker, group_of
from tests.unit.recipes.contenders import until_children
from tests.unit.recipes.kafka.kafka_cluster import broker, info, until_there
from tests.unit.recipes.kafka.partition_leader import behind_proxy

PATH = "/job"
OWN_ACL = (ACL(Perms.ALL & ~Perms.ADMIN, Id("world", "anyone")),)

GRANTS = {
    "Lock": lambda zk, **options: Lock(zk, PATH, **options),
    "ReadWriteLock": lambda zk, **options: ReadWriteLock(zk, PATH, **options).write,
    "Semaphore": lambda zk, **options: Semaphore(zk, PATH, 1, **options),
    "Election": lambda zk, **options: Election(zk, PATH, **options).lead(),
    "DoubleBarrier": lambda zk, **options: DoubleBarrier(zk, PATH, 1, layout=KAZOO, **options),
    "CyclicBarrier": lambda zk, **options: CyclicBarrier(zk, PATH, 1, **options),
}


async def paths_below(zk, path):
    paths = []
    for name in await zk.children(path):
        paths += [f"{path}/{name}", *await paths_below(zk, f"{path}/{name}")]
    return paths


async def assert_own_acl(zk, paths):
    assert paths
    assert [path for path in paths if tuple((await zk.get_acl(path))[0]) != OWN_ACL] == []


# -- policy ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("hold", GRANTS.values(), ids=GRANTS)
async def test_the_policy_decides_whether_a_lost_connection_ends_the_grant(autojump_clock, hosts, hold):
    async def disconnect_briefly(**options):
        async with hold(own, **options):
            proxy.cut()
            await trio.sleep(1)

    async with behind_proxy(hosts) as (proxy, own):
        await disconnect_briefly()
        with pytest.raises(GrantLost):
            await disconnect_briefly(policy=Loss.IMMEDIATE)


@pytest.mark.parametrize(("policy", "count"), [(Loss.DEADLINE, 1), (Loss.IMMEDIATE, 2)])
async def test_the_policy_decides_whether_a_lost_connection_ends_a_controllers_term(
    autojump_clock, hosts, policy, count
):
    async def control(term):
        terms.append(term)
        if len(terms) == 1:
            proxy.cut()
            await trio.sleep(1)

    terms = []
    async with behind_proxy(hosts) as (proxy, own):
        await BrokerRegistry(own).run_controller(1, control, policy=policy)
    assert len(terms) == count


# -- acl, data and reentrant -----------------------------------------------------------------------------


@pytest.mark.parametrize("hold", GRANTS.values(), ids=GRANTS)
async def test_the_acl_covers_all_znodes_below_the_path(zk, hold):
    async with hold(zk, acl=OWN_ACL):
        await assert_own_acl(zk, await paths_below(zk, PATH))


@pytest.mark.parametrize("parent", ["", "/missing"])
async def test_the_acl_covers_a_new_path(zk, parent):
    lock = Lock(zk, f"{parent}/lock", acl=OWN_ACL)
    election = Election(zk, f"{parent}/election", acl=OWN_ACL)
    barrier = Barrier(zk, f"{parent}/barrier", acl=OWN_ACL)
    async with lock, election.lead():
        await barrier.close()
        await assert_own_acl(zk, [lock.path, election.path, barrier.path])


async def test_the_acl_covers_a_cyclic_barrier_after_a_change_of_its_count(zk):
    async with trio.open_nursery() as nursery:
        for worker in await group_of(nursery, zk, zk, acl=OWN_ACL):
            worker.tell("end")
    async with trio.open_nursery() as nursery:
        await group_of(nursery, zk, acl=OWN_ACL)
        Worker(zk, nursery, 1, acl=OWN_ACL)
        await until_there(zk, f"{ROOT}/organizer")
        await assert_own_acl(zk, await paths_below(zk, ROOT))
        nursery.cancel_scope.cancel()


async def test_a_member_that_inherits_its_place_has_its_own_acl_and_data(zk):
    async def be_replaced(task_status):
        with suppress(GrantLost):
            async with DoubleBarrier(zk, PATH, 1, b"earlier", layout=KAZOO, name="a"):
                task_status.started()
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        await nursery.start(be_replaced)
        async with DoubleBarrier(zk, PATH, 1, b"later", layout=KAZOO, name="a", acl=OWN_ACL) as place:
            await assert_own_acl(zk, [place.path])
            assert (await zk.get(place.path))[0] == b"later"


async def test_a_member_that_replaces_a_waiting_one_has_its_own_data(zk):
    async def enter(data, name):
        with suppress(MemberNameTaken):
            async with DoubleBarrier(zk, PATH, 2, data, layout=KAZOO, name=name) as place:
                assert (await zk.get(place.path))[0] == data

    async with trio.open_nursery() as nursery:
        nursery.start_soon(enter, b"earlier", "a")
        await until_children(zk, PATH, bool)
        (earlier,) = await zk.children(PATH)
        nursery.start_soon(enter, b"later", "a")
        await until_children(zk, PATH, lambda names: earlier not in names)
        await enter(b"other", "b")


@pytest.mark.parametrize(
    ("recipe", "parent"),
    [(partial(DoubleBarrier, layout=KAZOO), PATH), (CyclicBarrier, f"{PATH}/cyclic-barrier/members")],
)
async def test_a_waiting_member_that_returns_keeps_its_data(zk, recipe, parent):
    async def enter():
        async with recipe(zk, PATH, 2, b"host7"):
            pass

    async with trio.open_nursery() as nursery:
        nursery.start_soon(enter)
        await until_children(zk, parent, bool)
        (first,) = await zk.children(parent)
        await zk.delete(f"{parent}/{first}")
        await until_children(zk, parent, lambda names: names and first not in names)
        (second,) = await zk.children(parent)
        assert (await zk.get(f"{parent}/{second}"))[0].endswith(b"host7")
        await enter()


@pytest.mark.parametrize("count", [1, 2 * SAMPLE_SIZE + 2])
async def test_a_round_keeps_the_data_of_the_barriers_path(zk, count):
    async def enter():
        async with DoubleBarrier(zk, PATH, count, layout=KAZOO):
            entered.append(True)
        assert len(entered) == count

    entered = []
    await zk.create(PATH, b"settings")
    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(enter)
    assert await zk.children(PATH) == []
    assert (await zk.get(PATH))[0] == b"settings"


async def test_a_nested_read_lock_has_its_data(zk):
    lock = ReadWriteLock(zk, PATH).read
    async with lock, lock.acquire(data=b"inner") as inner:
        assert (await zk.get(inner.path))[0] == b"inner"


async def test_a_request_for_a_locks_release_replaces_its_data(zk):
    """Curator's holder notices the request only if its znode has no other data."""
    async with Lock(zk, PATH, b"host7") as grant:
        await Lock(zk, PATH).request_release()
        assert (await zk.get(grant.path))[0] == b"__REVOKE__"


async def test_a_reentrant_lock_does_not_take_an_enclosing_read_lock_for_its_own(zk):
    async with ReadWriteLock(zk, PATH).read:
        with pytest.raises(trio.WouldBlock):
            async with Lock(zk, PATH, reentrant=True).acquire(wait=False):
                pass


# -- durations ------------------------------------------------------------------------------------------


async def test_without_a_pause_a_candidate_campaigns_again_at_once(autojump_clock, zk):
    async def lead(term):
        starts.append(trio.current_time())
        if len(starts) == 1:
            await zk.delete(term.path)
            await trio.sleep_forever()

    starts = []
    await Election(zk, PATH).run(lead, pause=0)
    assert starts[1] == starts[0]


def test_a_thread_can_make_a_single_attempt_to_lead():
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk:
        election = blocking.Election(zk, PATH)
        with (
            blocking.connect(server.connect_string) as other,
            blocking.Election(other, PATH).lead(),
            pytest.raises(TimeoutError),
        ):
            election.run(lambda term: "led", timeout=0)
        assert election.run(lambda term: "led", timeout=0) == "led"


async def test_takeover_seconds_limits_the_wait_for_a_broker_id(autojump_clock, hosts, zk):
    async with coord.connect(hosts) as other, broker(other, 1):
        start = trio.current_time()
        with pytest.raises(BrokerIdTaken):
            async with broker(zk, 1, takeover_seconds=2):
                pass
        assert trio.current_time() - start == pytest.approx(2)


# -- chroot ---------------------------------------------------------------------------------------------


async def test_a_registry_stays_within_its_chroot(autojump_clock, zk):
    async def discard(removal):
        pytest.fail("no replica has been removed")

    async def list_stored():
        return []

    outside = set(await zk.children("/"))
    registry = BrokerRegistry(zk, "/kafka")
    await registry.set_cluster_id("one")
    assert await registry.cluster_id() == "one"
    async with registry.register(info(1), cluster_id="one", disk_id="first") as me:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(registry.run_cleanup, me, discard, list_stored)
            await until_there(zk, "/kafka/admin/replica_removals/1")
            nursery.cancel_scope.cancel()
        await Topics(zk, "/kafka").create("orders", {0: [1, 2]})
        await registry.run_controller(1, lambda term: Topics(zk, "/kafka").settle(term, [1], caught_up=()))
        with pytest.raises(trio.TooSlowError, match="no other replica is in sync for orders-0"):
            await registry.leave(me, timeout=1)
    await registry.retire(1)
    assert await zk.children("/kafka/admin/replica_removals") == []
    assert set(await zk.children("/")) - outside == {"kafka"}
