"""On Apache ZooKeeper, too, no attempt on a new path leaves a container behind."""

from __future__ import annotations

from uuid import uuid4

import pytest
import trio

import coord
from coord import NoAuth
from coord.wire.records import Op
from recipes import Lock
from tests.support.proxy import open_proxy
from tests.support.servers import Flavour, ServerProcess
from tests.support.waiting import time_limit
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.test_container_parent import BLOCKS, NO_CHILDREN, use

pytestmark = pytest.mark.java


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory):
    directory, properties = tmp_path_factory.mktemp("zookeeper"), {"znode.container.checkIntervalMs": "200"}
    properties["znode.container.maxPerMinute"] = "1000000"
    with ServerProcess(directory, flavour=Flavour.ZOOKEEPER, properties=properties) as server:
        yield server


@pytest.fixture
def hosts(zookeeper):
    return f"{zookeeper.hosts}/{uuid4().hex}"


CONTAINERS = {
    "semaphore": ("-__lock__",),
    "Curator's semaphore": ("/locks", "/leases"),
    "service": ("/web",),
}
"""What the recipes append to their path to name their containers, if the path is not the container."""


@pytest.mark.parametrize("name", BLOCKS)
async def test_a_cancellation_a_refusal_or_a_lost_reply_leaves_no_container(hosts, name):
    block, paths = BLOCKS[name], []

    def new_path():
        paths.append(f"/{len(paths)}")
        return paths[-1]

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.ensure_chroot()
        assert await cancel_everywhere(lambda: use(block, zk, new_path()), zk.janitor.idle, stride=5) > 10
        with pytest.raises(NoAuth):
            await use(block, zk, new_path(), acl=NO_CHILDREN)
        proxy.swallow_reply(Op.CREATE_CONTAINER)
        await use(block, zk, new_path())
        assert proxy.lost.is_set()
        containers = [path + suffix for path in paths for suffix in CONTAINERS.get(name, [""])]
        with time_limit("the deletion of all containers", 30):
            for container in containers:
                while await zk.exists(container):
                    await trio.sleep(0.1)


async def test_a_lock_on_a_new_path_knows_its_token_without_another_request(hosts):
    """Apache ZooKeeper 3.8 sends no Stat for the contender in the reply to a multi."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.ensure_chroot()
        for path in ("/first", "/second"):  # the client knows the kind of server only for the second
            proxy.requests.clear()
            async with Lock(zk, path) as grant:
                assert Op.GET_CHILDREN not in proxy.requests, "the client has searched for its znode"
                assert grant.token == (await zk.exists(grant.path)).czxid
