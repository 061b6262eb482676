"""A lock creates its path, its znode and its watch in one round trip, without losing any guarantee.

The tests follow the tables in requests.md, "Lock".
"""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

import coord
from coord import ACL, Id, Loss, NoAuth, Perms
from coord.client.contender_creation import RECENT_SECONDS, REPEATED_DATA_BYTES_MAX
from coord.state import reads
from coord.state.feature_levels import IMPLICIT_PARENTS
from coord.state.tree import CONTAINER
from coord.testing import embedded_ensemble
from coord.wire.records import ACK_PROBE_PATH, Op
from recipes import Lock, LockLost
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy
from tests.support.recording import Recorder
from tests.support.waiting import until
from tests.unit.recipes.faults import TIMEOUT, cancel_everywhere, open_world

pytestmark = pytest.mark.usefixtures("autojump_clock")

PATH = "/locks/key"
ONE_TRIP = [Op.CREATE2, Op.CREATE_CONTAINER, Op.GET_CHILDREN2]
IF_IT_EXISTS = [Op.CREATE2, Op.GET_CHILDREN2]
IF_IT_IS_MISSING = [Op.CREATE_CONTAINER, Op.GET_CHILDREN2]
WITH_CONTAINERS = IMPLICIT_PARENTS - 1


def anyone(perms):
    return [ACL(perms, Id("world", "anyone"))]


async def requests_of(member, path=PATH, **options):
    """Acquire and release a lock, and return the requests of the acquisition."""
    member.proxy.requests.clear()
    async with Lock(member.zk, path, **options):
        await wait_all_tasks_blocked()
        return [op for op in member.proxy.requests if op != Op.PING]


async def assert_deletion_ends_the_grant(zk, delete):
    async def hold():
        async with Lock(zk, PATH) as grant:
            await delete(grant.path)
            await trio.sleep_forever()

    with trio.fail_after(30), pytest.raises(LockLost, match="its znode is gone"):
        await hold()


async def test_without_implicit_parents_only_the_locks_own_path_is_a_container_with_the_locks_acl():
    acl = anyone(Perms.ALL & ~Perms.ADMIN)
    async with (
        open_world(0, max_feature_level=WITH_CONTAINERS) as world,
        coord.connect(f"{world.server.connect_string}/chroot") as zk,
    ):
        for path in ("/", "/a/b/first", "/a/b/second"):
            async with Lock(zk, path, acl=acl):
                pass
        lifetimes = world.server.server.replica.machine.tree.lifetimes
        assert lifetimes == {"/chroot/a/b/first": CONTAINER, "/chroot/a/b/second": CONTAINER}
        assert (await zk.get_acl("/a/b/second"))[0] == acl
        assert (await zk.get_acl("/a/b"))[0] == list(coord.OPEN_ACL)


@pytest.mark.parametrize(
    ("level", "to_create_path"), [(WITH_CONTAINERS, IF_IT_IS_MISSING), (IMPLICIT_PARENTS, [])]
)
async def test_a_path_that_was_just_used_is_created_only_if_it_is_missing(level, to_create_path):
    async with open_world(1, max_feature_level=level) as world:
        (member,) = world.members
        await world.zk.create("/locks")
        assert await requests_of(member) == ONE_TRIP
        assert await requests_of(member) == IF_IT_EXISTS
        await world.zk.delete(PATH)
        assert await requests_of(member) == IF_IT_EXISTS + to_create_path
        await world.zk.delete(PATH)
        await trio.sleep(2 * RECENT_SECONDS)
        assert await requests_of(member) == ONE_TRIP


@pytest.mark.parametrize(
    ("change", "level"),
    [("created", WITH_CONTAINERS), ("deleted", WITH_CONTAINERS), ("deleted", IMPLICIT_PARENTS)],
)
async def test_a_path_that_changes_between_the_two_writes_gets_one_contender(change, level):
    """If the path is created, both writes fail. If it is deleted with the contender, both succeed."""

    async def hold():
        async with Lock(member.zk, PATH) as grant:
            assert await world.zk.children(PATH) == [grant.path.rpartition("/")[2]]
            assert (await world.zk.exists(grant.path)).czxid == grant.token

    async with open_world(1, max_feature_level=level) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        await world.zk.ensure_path(PATH if change == "deleted" else "/locks")
        held = member.proxy.hold(Op.CREATE_CONTAINER)
        nursery.start_soon(hold)
        await held.wait()
        await wait_all_tasks_blocked()
        await (world.zk.delete_recursive(PATH) if change == "deleted" else world.zk.create(PATH))
        member.proxy.let_pass()
    assert member.proxy.requests == [*ONE_TRIP, *(IF_IT_EXISTS if change == "created" else []), Op.DELETE]


async def test_much_data_is_not_sent_twice():
    async with open_world(1) as world:
        (member,) = world.members
        await world.zk.create("/locks")
        assert await requests_of(member, "/locks/a", data=bytes(REPEATED_DATA_BYTES_MAX)) == ONE_TRIP
        requests = await requests_of(member, "/locks/b", data=bytes(REPEATED_DATA_BYTES_MAX + 1))
        assert requests == IF_IT_EXISTS + IF_IT_IS_MISSING


async def test_a_client_that_may_not_create_the_path_is_denied_only_once():
    async with open_world(1) as world:
        (member,) = world.members
        await world.zk.ensure_path(PATH)
        await world.zk.set_acl("/locks", anyone(Perms.READ))
        assert await requests_of(member) == ONE_TRIP
        await trio.sleep(2 * RECENT_SECONDS)
        assert await requests_of(member) == IF_IT_EXISTS
        with pytest.raises(NoAuth, match="/locks/missing"):
            await requests_of(member, "/locks/missing")


@pytest.mark.parametrize("fault", ["swallow_reply", "lose_request"])
@pytest.mark.parametrize("op", ONE_TRIP, ids=lambda op: op.name)
@pytest.mark.parametrize("level", [WITH_CONTAINERS, IMPLICIT_PARENTS])
async def test_after_a_lost_message_the_holder_has_one_znode_and_watches_it(op, fault, level):
    async def delete(path):
        assert member.proxy.lost.is_set()
        await member.zk.janitor.idle()
        assert await world.zk.children(PATH) == [path.rpartition("/")[2]]
        await wait_all_tasks_blocked()
        await world.zk.delete(path)

    async with open_world(1, max_feature_level=level) as world:
        (member,) = world.members
        await world.zk.create("/locks")
        getattr(member.proxy, fault)(op)
        await assert_deletion_ends_the_grant(member.zk, delete)
        is_multi_lost = fault == "lose_request" and op != Op.GET_CHILDREN2
        is_repeated = level == WITH_CONTAINERS  # otherwise the plain create creates the path
        assert member.proxy.requests.count(Op.CREATE_CONTAINER) == int(is_repeated or not is_multi_lost)


@pytest.mark.slow
async def test_a_cancellation_at_any_step_leaves_no_contender_and_no_watch():
    paths = []

    async def attempt():
        paths.append(f"/{len(paths)}")
        async with Lock(zk, paths[-1]):
            pass

    async def nothing_stays():
        await zk.janitor.idle()
        stat = await zk.exists(paths[-1])
        assert stat is None or stat.num_children == 0
        assert zk._connector.watches.is_empty
        assert not zk._connector.watches._reads_in_flight
        assert not any(world.server.server.replica.watches.watchers.values())

    async with open_world(1) as world:
        zk = world.members[0].zk
        assert await cancel_everywhere(attempt, nothing_stays, stride=1) > 10


@pytest.mark.sampled
@pytest.mark.parametrize("before", ["nothing", "a reconnect", "a change of the data"])
@pytest.mark.parametrize("sets_watch", [True, False], ids=["this server", "an older server"])
async def test_the_holder_notices_the_deletion_of_its_znode(before, sets_watch, monkeypatch):
    async def delete(path):
        await wait_all_tasks_blocked()
        assert member.proxy.requests.count(Op.EXISTS) == (0 if sets_watch else 1)
        if before == "a reconnect":
            member.proxy.cut()
        elif before == "a change of the data":
            await world.zk.set(path, b"changed")
        await trio.sleep(1)
        await world.zk.delete(path)

    if not sets_watch:
        monkeypatch.setattr(reads, "_NEWEST", 0)
    async with open_world(1) as world:
        (member,) = world.members
        await assert_deletion_ends_the_grant(member.zk, delete)


@pytest.mark.parametrize("policy", [Loss.DEADLINE, Loss.EXPIRED])
async def test_on_another_server_the_liveness_check_overlaps_the_list(policy, monkeypatch):
    # Apache ZooKeeper answers the probe with its path, and its events list no children.
    monkeypatch.setattr("coord.replica.clients.connection.ACK_PROBE_REPLY", ACK_PROBE_PATH)
    monkeypatch.setattr("coord.replica.clients.watch_events.ends_of_siblings", lambda tree, path: b"")

    async def contend():
        async with Lock(member.zk, PATH, policy=policy):
            assert member.zk.session.is_confirmed() == (policy is Loss.DEADLINE)

    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        async with Lock(world.zk, PATH):
            nursery.start_soon(contend)
            await trio.sleep(TIMEOUT)
            held = member.proxy.hold(Op.GET_CHILDREN2)
        await held.wait()
        await wait_all_tasks_blocked()
        assert member.zk._core.liveness.in_flight == (policy is Loss.DEADLINE)
        member.proxy.let_pass()


@pytest.mark.parametrize("existing", [PATH, "/locks"], ids=["an existing path", "a new path"])
async def test_an_observer_sees_no_error_for_the_write_that_must_fail(existing):
    seen = Recorder()
    async with open_world(0) as world, coord.connect(world.server.connect_string, observer=seen) as zk:
        await world.zk.ensure_path(existing)
        async with Lock(zk, PATH):
            pass
        assert not zk._connector._started
    requests = [(operation, error) for _, operation, _, _, error in seen.of("request_ended")]
    assert requests[:3] == [("create", ""), ("children", ""), ("delete", "")]


@pytest.mark.slow
@pytest.mark.parametrize("change", ["delete", "set"])
async def test_an_event_that_arrives_with_the_reply_is_not_missed(change):
    """A lagging member applies the create and the next change together, so the client reads both at once."""
    grants = []

    async def hold():
        async with Lock(zk, PATH) as grant:
            grants.append(grant)
            await trio.sleep_forever()

    async with embedded_ensemble(tick_time=2) as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as other,
            coord.connect(follower.connect_string) as zk,
        ):
            await other.create("/locks")
            with trio.fail_after(30), pytest.RaisesGroup(LockLost):
                async with trio.open_nursery() as nursery:
                    async with lagging(follower):
                        nursery.start_soon(hold)
                        await trio.sleep(0.5)
                        (name,) = await other.children(PATH)
                        first = f"{PATH}/{name}"
                        await (other.delete(first) if change == "delete" else other.set(first, b"changed"))
                        await trio.sleep(0.1)
                        assert not grants
                    await until(lambda: grants)
                    assert (grants[0].path == first) == (change == "set")
                    await other.delete(grants[0].path)


@pytest.mark.parametrize("has_parent", [False, True])
async def test_a_lost_create_whose_multi_was_not_sent_leaves_one_contender(hosts, monkeypatch, has_parent):
    """The create is the last request that may be in flight, so the multi waits for the next connection."""
    monkeypatch.setattr("coord.client.protocol.session.PENDING_REQUESTS_MAX", 1)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        if has_parent:
            await zk.create("/lock")
        proxy.swallow_reply(Op.CREATE2)
        async with Lock(zk, "/lock").acquire(timeout=20) as grant:
            assert proxy.lost.is_set()
            assert [f"/lock/{name}" for name in await zk.children("/lock")] == [grant.path]
