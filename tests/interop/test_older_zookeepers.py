"""The client on Apache ZooKeeper 3.6, the oldest supported version, and on 3.5. Maven downloads both."""

from __future__ import annotations

from contextlib import contextmanager, suppress

import pytest
import trio

import coord
import recipes
from coord import ConnectionLost, GetData, Unimplemented
from demos._support.maven import JarsMissing, fetch_jars, pom_of
from recipes import Cache, Lock, Topics
from tests.conformance.adapters import ADAPTERS
from tests.interop.takeover.zookeeper_process import ZooKeeperProcess
from tests.support.brief_actor import BriefActor
from tests.support.recording import Recorder
from tests.support.servers import Implementation
from tests.support.tools import missing_program, require
from tests.support.waiting import time_limit, until

pytestmark = pytest.mark.nightly

SESSION_SECONDS = 40
SERVER_LIBRARIES = {
    "io.dropwizard.metrics:metrics-core": "3.2.5",
    "org.xerial.snappy:snappy-java": "1.1.10.5",
}
"""ZooKeeper's server needs these, although its pom.xml does not make Maven download them."""


@contextmanager
def running_zookeeper(version, directory):
    require(missing_program("java"))
    pom = pom_of({"org.apache.zookeeper:zookeeper": version, **SERVER_LIBRARIES})
    try:
        jars = trio.run(fetch_jars, f"zookeeper-{version}", pom)
    except JarsMissing as error:
        require(str(error))
    process = ZooKeeperProcess(directory, implementation=Implementation.ZOOKEEPER)
    process.classpath = f"{jars}/*"
    with process:
        yield process


@pytest.fixture(scope="module")
def zookeeper_3_6(tmp_path_factory):
    with running_zookeeper("3.6.4", tmp_path_factory.mktemp("zookeeper")) as process:
        yield process


@pytest.fixture(scope="module")
def zookeeper_3_5(tmp_path_factory):
    with running_zookeeper("3.5.10", tmp_path_factory.mktemp("zookeeper")) as process:
        yield process


async def use_recipe(adapter, hosts):
    """Run the recipe until its body is entered, with a peer if it needs one. Count the connections."""
    path = f"/{adapter.__name__}"
    actor = BriefActor()
    seen = Recorder()
    async with (
        coord.connect(hosts, timeout=SESSION_SECONDS, observer=seen) as zk,
        coord.connect(hosts, timeout=SESSION_SECONDS) as peer,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(adapter(recipes, zk, path, actor, {}).use)
        if adapter.needs_partner:
            await trio.sleep(0.2)  # either order works, but this one lets the recipe wait
            nursery.start_soon(adapter(recipes, peer, path, BriefActor(), {}).allow)
        with time_limit("the recipe's body"):
            await actor.has_entered.wait()
        nursery.cancel_scope.cancel()
    return len(seen.of("connected"))


@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: adapter.__name__)
async def test_every_recipe_works_on_3_6(adapter, zookeeper_3_6):
    assert await use_recipe(adapter, zookeeper_3_6.hosts) == 1


@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: adapter.__name__)
async def test_every_recipe_works_or_names_the_supported_servers_on_3_5(adapter, zookeeper_3_5):
    try:
        assert await use_recipe(adapter, zookeeper_3_5.hosts) <= 2
    except* Unimplemented as errors:
        if "ZooKeeper 3.6 or later" not in repr(errors):
            raise


async def test_a_lock_is_handed_over_and_a_cache_survives_a_missing_operation_on_3_6(zookeeper_3_6):
    async def contend():
        async with Lock(other, "/handover"):
            await other.create("/cached/granted")

    async with (
        coord.connect(zookeeper_3_6.hosts, timeout=SESSION_SECONDS) as zk,
        coord.connect(zookeeper_3_6.hosts, timeout=SESSION_SECONDS) as other,
    ):
        await zk.create("/cached")
        async with Cache(zk, "/cached") as tree, trio.open_nursery() as nursery:
            async with Lock(zk, "/handover"):
                nursery.start_soon(contend)
                with pytest.raises(Unimplemented, match=r"ZooKeeper 3\.7"):
                    await zk.who_am_i()
                assert await zk.exists("/cached/granted") is None
            await until(lambda: tree.get("/cached/granted") is not None)
        assert [name async for page in zk.children_pages("/cached") for name in page] == ["granted"]


async def test_missing_operations_cost_no_lock_on_3_5(zookeeper_3_5):
    async def keep_writing():
        while True:
            with suppress(ConnectionLost):
                await zk.set("/busy", b"")

    async def enter(manager):
        async with manager as entered:
            await anext(entered)

    seen = Recorder()
    async with coord.connect(zookeeper_3_5.hosts, timeout=SESSION_SECONDS, observer=seen) as zk:
        await zk.create("/busy")
        async with Lock(zk, "/held") as grant, trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(keep_writing)
            for call in 3 * [
                lambda: enter(Cache(zk, "/settings")),
                lambda: enter(Topics(zk).watch()),
                lambda: zk.multi_read([GetData("/busy")]),
            ]:
                with time_limit("the error"), pytest.raises(Unimplemented, match=r"ZooKeeper 3\.6 or later"):
                    await call()
                await grant.verify()
            nursery.cancel_scope.cancel()
    assert len(seen.of("connected")) <= 5
