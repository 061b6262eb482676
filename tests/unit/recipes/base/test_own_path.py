"""The ACL of a recipe's own path, in the recipes that create it apart from the znodes below it."""

from __future__ import annotations

import pytest
import trio

import coord
from coord import ACL, CREATOR_ACL, OPEN_ACL, READ_ACL, Id, InvalidACL, NoAuth, Perms
from coord.wire.digest_ids import digest_id
from coord.wire.records import Op
from recipes import (
    CURATOR,
    KAZOO,
    CyclicBarrier,
    Discovery,
    DoubleBarrier,
    Lock,
    Once,
    Party,
    Semaphore,
    ServiceInstance,
)
from tests.unit.recipes.faults import open_world

PATH = "/apps/team/recipe"
TEAM = Id("digest", digest_id("team", "secret"))
TEAM_ACL = [ACL(Perms.ALL, TEAM)]
DEFAULT_ACL = [*TEAM_ACL, *READ_ACL]
NO_ADMIN = [ACL(Perms.ALL & ~Perms.ADMIN, Id("world", "anyone"))]
NO_WRITE = [ACL(Perms.ALL & ~Perms.WRITE, TEAM)]

BLOCKS = {
    "CyclicBarrier": lambda zk, path, acl: CyclicBarrier(zk, path, 1, acl=acl),
    "Discovery": lambda zk, path, acl: Discovery(zk, path, acl=acl).register(ServiceInstance("web", "a")),
    "DoubleBarrier": lambda zk, path, acl: DoubleBarrier(zk, path, 1, layout=KAZOO, acl=acl),
    "Once": lambda zk, path, acl: Once(zk, path, within=0, acl=acl).turn(),
    "Party": lambda zk, path, acl: Party(zk, path, acl=acl).join(),
    "Semaphore": lambda zk, path, acl: Semaphore(zk, path, 2, layout=CURATOR, acl=acl),
    "two permits": lambda zk, path, acl: Semaphore(zk, path, 2, layout=CURATOR, acl=acl).acquire(2),
}
UNSUITABLE = {
    "auth": CREATOR_ACL,
    "auth and others": [*TEAM_ACL, *CREATOR_ACL],
    "no CREATE": [ACL(Perms.ALL & ~Perms.CREATE, TEAM)],
    "no DELETE": [ACL(Perms.ALL & ~Perms.DELETE, TEAM)],
}

every_recipe = pytest.mark.parametrize("block", BLOCKS.values(), ids=BLOCKS)
every_unsuitable_acl = pytest.mark.parametrize("acl", UNSUITABLE.values(), ids=UNSUITABLE)


def connect(hosts, user="team", **options):
    return coord.connect(hosts, auth=[("digest", f"{user}:secret")], **options)


async def acl_of(zk, path):
    acl, _ = await zk.get_acl(path)
    return list(acl)


@every_recipe
@pytest.mark.parametrize("default_acl", [None, DEFAULT_ACL], ids=["no default", "default"])
async def test_a_new_path_gets_the_acl_and_its_ancestors_do_not(hosts, zk, block, default_acl):
    async with connect(hosts, default_acl=default_acl) as team, block(team, PATH, TEAM_ACL):
        assert await acl_of(team, PATH) == TEAM_ACL
        assert await acl_of(team, "/apps/team") == list(default_acl or OPEN_ACL)
        with pytest.raises(NoAuth):
            await zk.set(PATH, b"")
        for name in await team.children(PATH):
            with pytest.raises(NoAuth):
                await zk.delete(f"{PATH}/{name}")
    async with connect(hosts) as colleague, block(colleague, PATH, TEAM_ACL):
        pass


@every_recipe
@pytest.mark.parametrize("chroot", ["/recipe", PATH])
async def test_a_new_path_that_is_the_chroot_gets_the_acl(hosts, block, chroot):
    async with connect(hosts + chroot) as team, block(team, "/", TEAM_ACL):
        assert await acl_of(team, "/") == TEAM_ACL


@every_recipe
async def test_the_ancestors_of_a_new_chroot_stay_open_for_others(hosts, zk, block):
    async with connect(f"{hosts}/teams/billing") as team, block(team, "/", TEAM_ACL):
        await zk.create("/teams/search")


@every_recipe
@every_unsuitable_acl
async def test_an_acl_that_would_lock_others_out_is_refused(hosts, zk, block, acl):
    async with connect(hosts) as team:
        with pytest.raises(InvalidACL, match="default_acl="):
            async with block(team, PATH, acl):
                pytest.fail("the block ran")
    assert await zk.exists("/apps") is None


@every_recipe
async def test_the_default_acl_replaces_an_acl_with_the_scheme_auth(hosts, block):
    async with connect(hosts, default_acl=DEFAULT_ACL) as team, block(team, PATH, CREATOR_ACL):
        assert await acl_of(team, PATH) == DEFAULT_ACL


@every_unsuitable_acl
async def test_hosts_with_different_identities_share_a_party_with_an_open_default_acl(hosts, zk, acl):
    async with (
        connect(hosts, default_acl=OPEN_ACL) as team,
        connect(hosts, "ann") as ann,
        Party(team, PATH, acl=acl).join(),
        Party(ann, PATH, acl=CREATOR_ACL).join(),
    ):
        assert len(await zk.children(PATH)) == 2


@every_recipe
@pytest.mark.parametrize("acl", [TEAM_ACL, CREATOR_ACL], ids=["digest", "auth"])
async def test_an_existing_path_does_not_change(hosts, zk, block, acl):
    await zk.ensure_path(PATH)
    await zk.set_acl("/apps/team", READ_ACL)
    async with connect(hosts) as team, block(team, PATH, acl):
        assert await acl_of(team, PATH) == list(OPEN_ACL)


async def test_the_permissions_may_be_in_different_entries(hosts):
    acl = [ACL(Perms.ALL & ~Perms.DELETE, TEAM), ACL(Perms.DELETE, TEAM)]
    async with connect(hosts) as team, Party(team, PATH, acl=acl).join():
        assert await acl_of(team, PATH) == acl


async def test_only_a_recipe_that_writes_to_its_path_needs_that_permission(hosts):
    """Otherwise `Once` would run a turn that it cannot record."""
    async with connect(hosts) as team:
        async with Party(team, "/party", acl=NO_WRITE).join():
            assert await acl_of(team, "/party") == NO_WRITE
        with pytest.raises(InvalidACL, match="WRITE"):
            async with Once(team, PATH, acl=NO_WRITE).turn("first"):
                pytest.fail("the turn ran")
    async with connect(hosts, default_acl=DEFAULT_ACL) as team:
        for should_run in (True, False):
            async with Once(team, PATH, acl=NO_WRITE).turn("first") as grant:
                assert bool(grant) == should_run


async def test_a_lock_and_kazoos_semaphore_give_their_paths_any_acl(hosts):
    async with (
        connect(hosts) as team,
        Lock(team, "/lock", acl=CREATOR_ACL),
        Semaphore(team, "/semaphore", 1, layout=KAZOO, acl=CREATOR_ACL),
    ):
        assert await acl_of(team, "/lock") == TEAM_ACL
        assert await acl_of(team, "/semaphore") == TEAM_ACL


@every_recipe
async def test_the_path_gets_the_acl_although_a_reply_is_lost(autojump_clock, block):
    async with open_world(1) as world:
        (member,) = world.members
        member.proxy.swallow_reply(Op.CREATE)
        async with block(member.zk, "/recipe", NO_ADMIN):
            assert member.proxy.lost.is_set()
            assert await acl_of(world.zk, "/recipe") == NO_ADMIN


async def test_kazoos_semaphore_gives_the_acl_to_a_path_that_it_creates_again(autojump_clock):
    async def acquire():
        async with Semaphore(member.zk, "/recipe", 1, acl=NO_ADMIN):
            assert await acl_of(world.zk, "/recipe") == NO_ADMIN

    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        held = member.proxy.hold(Op.MULTI)
        nursery.start_soon(acquire)
        await held.wait()
        await world.zk.delete("/recipe")
        member.proxy.let_pass()
