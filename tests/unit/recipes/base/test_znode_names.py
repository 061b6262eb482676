"""Equal keys name the same znode, even if one of them is an enum member, whose text is not its value."""

from enum import Enum

import pytest
import trio

import recipes
from coord.recipes.partitioner import sticky_share_of
from tests.support.waiting import until

Name = Enum("Name", {"EU": "eu", "PATH": "/x"}, type=str)
Number = Enum("Number", {"ONE": 1}, type=int)


async def idle(*_):
    await trio.sleep_forever()


def test_znode_name():
    assert f"{recipes.znode_name(Name.EU)}" == "eu"


@pytest.mark.parametrize(("item", "name"), [(Name.EU, "eu"), (Number.ONE, "1"), (True, "1")])
async def test_the_lock_of_a_partitioners_item(zk, item, name):
    received = []

    async def work(item, grant):
        received.append((item, grant.path.rpartition("/")[0]))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(recipes.Partitioner(zk, "/x", [item], settle=0).run, work)
        await until(lambda: received)
        nursery.cancel_scope.cancel()
    assert received == [(item, f"/x/locks/{name}")]
    assert received[0][0] is item


def test_the_sticky_owner_of_an_item():
    members = [f"sticky-{number}" for number in range(20)]
    for member in members:
        assert sticky_share_of(member, members, [Name.EU]) == sticky_share_of(member, members, ["eu"])


async def test_a_job_of_a_timetable(zk):
    paths = []

    async def work(run):
        paths.extend(await zk.children("/x"))
        timetable.stop()

    timetable = recipes.Timetable(zk, "/x")
    timetable.add(Name.EU, work, every=1)
    await timetable.run()
    assert "eu" in paths


async def test_a_service(zk):
    services = recipes.Discovery(zk, "/x")
    async with services.register(recipes.ServiceInstance("eu", "host", 80)):
        assert len(await services.instances(Name.EU)) == 1


async def test_a_member_of_a_double_barrier(zk):
    async with recipes.DoubleBarrier(zk, "/x", 1, layout=recipes.KAZOO, name=Name.EU):
        assert any(name.endswith("-eu") for name in await zk.children("/x"))


async def test_a_broker_and_a_topic(zk):
    info = recipes.BrokerInfo(Number.ONE, [recipes.Listener("PLAINTEXT", "host", 9092, "PLAINTEXT")])
    async with recipes.BrokerRegistry(zk).register(info):
        assert await zk.children("/brokers/ids") == ["1"]
        topics = recipes.Topics(zk)
        await topics.create(Name.EU, {0: [Number.ONE]})
        assert await zk.children("/brokers/topics") == ["eu"]
        await topics.delete(Name.EU)
        assert await zk.children("/admin/delete_topics") == ["eu"]


@pytest.mark.parametrize("recipe", [recipes.Barrier, recipes.Counter, recipes.Party])
async def test_a_path(zk, recipe):
    assert f"{recipe(zk, Name.PATH).path}/child" == "/x/child"
