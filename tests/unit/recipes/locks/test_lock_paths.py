"""A lock's path never takes a program's data with it, and an idle key leaves nothing behind."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord import ACL, CREATOR_ACL, Id, InvalidACL, NoAuth, Perms
from coord.limits import ACL_ENTRIES_MAX
from coord.state.feature_levels import IMPLICIT_PARENTS
from coord.state.writes import MISSING_PARENTS_MAX
from coord.testing import embedded_ensemble, embedded_server
from recipes import Barrier, Counter, Election, Lock, Once, ReadWriteLock, Semaphore
from tests.support.ensemble.lag import lagging_for
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("autojump_clock")

SCAN_MS = 1000
PATH = "/orders/7/lock"
BLOCKS = {
    "lock": Lock,
    "read lock": lambda zk, path: ReadWriteLock(zk, path).read,
    "election": lambda zk, path: Election(zk, path).lead(),
}


@asynccontextmanager
async def client(chroot="", settings=None, **options):
    async with (
        embedded_server(container_check_interval_ms=SCAN_MS, tick_time=2, **settings or {}) as server,
        coord.connect(server.connect_string + chroot, **options) as zk,
    ):
        yield zk


async def use(block):
    async with block:
        pass


async def after_scans():
    await trio.sleep(2 * SCAN_MS / 1000)


@pytest.mark.parametrize("chroot", ["", "/app/prod"])
@pytest.mark.parametrize("block", BLOCKS.values(), ids=BLOCKS)
async def test_only_the_chroot_and_an_ancestor_directly_below_it_stay(block, chroot):
    async with client(chroot) as zk:
        for path in ("/flat", "/orders/7/a/b/c/lock"):
            await use(block(zk, path))
        await after_scans()
        assert set(await zk.children("/")) - {"zookeeper"} == {"orders"}
        assert await zk.children("/orders") == []


async def test_a_chroot_stays_even_if_it_is_the_locks_path():
    async with client("/app") as zk:
        await use(Lock(zk, "/"))
        await after_scans()
        assert await zk.exists("/")


@pytest.mark.parametrize("path", [PATH, "/orders/7"])
async def test_data_stays(path):
    async with client() as zk:
        async with Lock(zk, PATH):
            await zk.set(path, b"balance")
        await after_scans()
        assert (await zk.get(path))[0] == b"balance"


async def test_a_counter_gives_no_number_twice():
    async with client() as zk:
        numbers = []
        for _ in range(2):
            async with Lock(zk, PATH):
                numbers.append(await Counter(zk, PATH).add(1))
            await after_scans()
        assert numbers == [1, 2]


@pytest.mark.parametrize("claim", [lambda zk: Barrier(zk, PATH).close(), lambda zk: zk.ensure_path(PATH)])
@pytest.mark.parametrize("parents_acl", [coord.OPEN_ACL, coord.READ_ACL], ids=["open", "without CREATE"])
async def test_a_closed_barrier_and_an_ensured_path_stay(claim, parents_acl):
    async with client() as zk:
        await use(Lock(zk, PATH))
        await zk.set_acl("/orders/7", parents_acl)
        await claim(zk)
        await after_scans()
        assert await zk.exists(PATH)


@pytest.mark.parametrize(
    "block", [lambda zk, path: Semaphore(zk, path, 2), lambda zk, path: Once(zk, path).turn("first")]
)
async def test_other_recipes_keep_their_paths(block):
    async with client() as zk:
        with pytest.raises(ZeroDivisionError):
            async with block(zk, PATH):
                raise ZeroDivisionError
        await after_scans()
        assert await zk.exists(PATH)


async def test_the_path_gets_the_locks_acl_and_its_ancestors_get_the_default():
    own = [ACL(Perms.ALL & ~Perms.ADMIN, Id("world", "anyone"))]
    async with (
        client(auth=[("digest", "ann:secret")], default_acl=CREATOR_ACL) as zk,
        Lock(zk, PATH, acl=own),
    ):
        assert (await zk.get_acl(PATH))[0] == own
        for ancestor in ("/orders", "/orders/7"):
            ((_, identity),), _ = await zk.get_acl(ancestor)
            assert identity.id.startswith("ann:")


async def test_a_refusal_names_the_ancestor():
    async with client() as zk:
        await zk.create("/orders", acl=coord.READ_ACL)
        with pytest.raises(NoAuth) as refusal:
            await use(Lock(zk, PATH))
        assert refusal.value.path == "/orders/7"


async def test_an_ancestor_gets_no_digest_acl_that_would_lock_everyone_out():
    acl = [*coord.OPEN_ACL, ACL(Perms.ALL, Id("digest", "ann:hash"))]
    async with client(settings={"digest_enabled": False}, default_acl=acl) as zk:
        with pytest.raises(InvalidACL):
            await use(Lock(zk, PATH, acl=coord.OPEN_ACL))
        assert await zk.children("/") == ["zookeeper"]


async def test_the_default_acl_does_not_count_toward_the_limit_of_the_locks_acl():
    def users(name):
        others = (ACL(Perms.ALL, Id("digest", f"{name}{number}:x")) for number in range(ACL_ENTRIES_MAX - 1))
        return [*coord.OPEN_ACL, *others]

    async with client(default_acl=users("a")) as zk:
        await zk.ensure_path(PATH)
        async with Lock(zk, PATH, acl=users("b")) as grant:
            assert (await zk.get_acl(grant.path))[0] == users("b")


async def test_a_path_with_too_many_missing_ancestors_works_and_keeps_its_data():
    path = "/a" * (MISSING_PARENTS_MAX + 1)
    async with client() as zk:
        async with Lock(zk, path):
            await zk.set(path, b"balance")
        await after_scans()
        assert (await zk.get(path))[0] == b"balance"


@pytest.mark.slow
async def test_a_client_of_a_lagging_member_creates_and_claims_the_path():
    async with embedded_ensemble(container_check_interval_ms=SCAN_MS, tick_time=2) as ensemble:
        leader = await ensemble.wait_leader()
        await until(lambda: leader.server.replica.machine.feature_level == IMPLICIT_PARENTS, interval=0.1)
        follower = next(member for member in ensemble.members if member is not leader)
        async with coord.connect(follower.connect_string) as zk:
            await use(Lock(zk, PATH))
            async with lagging_for(follower, 3):
                await until(lambda: PATH not in leader.server.replica.machine.tree.nodes, interval=0.1)
                assert await zk.exists(PATH), "the member has not applied the deletion"
                async with Lock(zk, PATH):
                    await zk.set(PATH, b"balance")
            await after_scans()
            assert (await zk.get(PATH, linearizable=True))[0] == b"balance"
