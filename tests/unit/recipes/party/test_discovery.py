"""Service discovery: clients see the registered instances and their state, also after faults."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import BadArguments, Client
from recipes import Discovery, MemberNameTaken, ServiceChanges, ServiceInstance
from tests.support.waiting import time_limit
from tests.unit.recipes.faults import TIMEOUT, open_world

WEB = ServiceInstance("web", "10.0.0.7", 8080, payload={"load": 0.1}, id="seven")
Instances = tuple[ServiceInstance, ...]


async def until_instances(changes: ServiceChanges, holds: Callable[[Instances], bool]) -> Instances:
    with time_limit("the instances satisfy the condition", 100):
        async for instances in changes:
            if holds(instances):
                return instances
    raise AssertionError("no such state")


async def test_an_instance_is_registered_during_its_block(zk: Client) -> None:
    services = Discovery(zk, "/services")
    assert (await services.names(), await services.instances("web")) == ([], ())
    async with services.register(WEB) as me, services.register(ServiceInstance("mail")):
        assert await services.names() == ["mail", "web"]
        assert await services.instances("web") == (WEB,) == (me.instance,)
        assert me.present.value
        assert (await zk.exists("/services/web/seven")) is not None
    assert await services.instances("web") == ()


async def test_changes_of_its_state_are_seen(zk: Client) -> None:
    services = Discovery(zk, "/services")
    async with services.watch("web") as changes:
        assert await changes.receive() == ()
        async with services.register(WEB) as me:
            assert await changes.receive() == (WEB,)
            await me.update(payload={"load": 0.9}, enabled=False)
            (seen,) = await changes.receive()
            assert (seen.payload, seen.enabled, seen.address) == ({"load": 0.9}, False, "10.0.0.7")
            assert seen == me.instance
        assert await changes.receive() == ()


async def test_name_and_id_cannot_be_changed(zk: Client) -> None:
    async with Discovery(zk, "/services").register(WEB) as me:
        with pytest.raises(BadArguments, match="id and name cannot be changed"):
            await me.update(name="mail", id="8")
        with pytest.raises(TypeError):
            await me.update(adress="10.0.0.8")
        assert me.instance == WEB


@pytest.mark.parametrize("name", ["", "a/b"])
async def test_a_name_with_a_slash_is_refused(zk: Client, name: str) -> None:
    with pytest.raises(BadArguments, match="without a slash"):
        await Discovery(zk, "/services").instances(name)


@pytest.mark.slow
async def test_it_is_registered_again_with_its_latest_state(autojump_clock: MockClock) -> None:
    """After its znode was deleted, and in a new session."""
    async with open_world(1) as world:
        (member,) = world.members
        async with (
            Discovery(member.zk, "/services").register(WEB) as me,
            Discovery(world.zk, "/services").watch("web") as changes,
        ):
            await me.update(enabled=False)
            await world.zk.delete("/services/web/seven")
            await until_instances(changes, lambda seen: seen == (me.instance,))
            member.proxy.close()
            await until_instances(changes, lambda seen: not seen)
            member.proxy.reopen()
            (seen,) = await until_instances(changes, bool)
            assert not seen.enabled


async def test_invalid_instances_are_left_out(zk: Client, caplog: pytest.LogCaptureFixture) -> None:
    services = Discovery(zk, "/services")
    await zk.create("/services/web/scratch", b"10.0.0.9:80", make_parents=True)
    async with services.watch("web") as changes, services.register(WEB) as me:
        await until_instances(changes, lambda seen: seen == (WEB,))
        assert len(caplog.records) == 1
        assert "/services/web: scratch: not JSON" in caplog.text
        await me.update(port=8081)
        await until_instances(changes, lambda seen: seen == (me.instance,))
        assert len(caplog.records) == 1  # one warning, because it has not changed
        permanent = b'{"name":"web","id":"scratch","serviceType":"PERMANENT"}'
        await zk.set("/services/web/scratch", permanent)  # no session owns it, but it counts as an instance
        assert [instance.id for instance in await changes.receive()] == ["scratch", "seven"]
        assert [instance.id for instance in await services.instances("web")] == ["scratch", "seven"]


@pytest.mark.slow
async def test_an_id_belongs_to_one_live_instance(autojump_clock: MockClock) -> None:
    async with open_world(2) as world:
        one, two = (Discovery(member.zk, "/services") for member in world.members)
        async with one.register(WEB):
            with time_limit("the registration is refused", 3 * TIMEOUT), pytest.raises(MemberNameTaken):
                async with two.register(WEB):
                    pytest.fail("registered")
            assert await two.instances("web") == (WEB,)


async def test_with_an_acl_others_cannot_change_the_service(hosts: str) -> None:
    async with coord.connect(hosts, auth=[("digest", "me:secret")]) as zk, coord.connect(hosts) as other:
        await other.create("/services")
        acl = [coord.ACL(coord.Perms.ALL, coord.Id("auth", ""))]
        async with Discovery(zk, "/services", acl=acl).register(WEB):
            with pytest.raises(coord.NoAuth):
                await other.delete("/services/web/seven")
            with pytest.raises(coord.NoAuth):
                await other.create("/services/web/eight")


async def test_updates_of_different_fields_add_up(zk: Client) -> None:
    services = Discovery(zk, "/services")
    async with services.register(WEB) as me:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: me.update(enabled=False))
            nursery.start_soon(lambda: me.update(payload={"load": 0.9}))
        (seen,) = await services.instances("web")
    assert (seen.enabled, seen.payload) == (False, {"load": 0.9})
    assert len({seen, WEB}) == 2
