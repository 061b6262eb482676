"""On Apache ZooKeeper, too, no attempt on a new path leaves a container behind."""

from __future__ import annotations

from functools import partial
from uuid import uuid4

import pytest

import coord
from coord import NoAuth
from coord.wire.records import Op
from recipes import Lock
from tests.support.proxy import open_proxy
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import until
from tests.unit.recipes.base.container_blocks import BLOCKS, NO_CHILDREN, use
from tests.unit.recipes.faults import cancel_everywhere

pytestmark = pytest.mark.java


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory):
    directory, properties = tmp_path_factory.mktemp("zookeeper"), {"znode.container.checkIntervalMs": "200"}
    properties["znode.container.maxPerMinute"] = "1000000"
    with ServerProcess(directory, implementation=Implementation.ZOOKEEPER, properties=properties) as server:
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


async def is_gone(zk, path):
    return await zk.exists(path) is None


@pytest.mark.parametrize("name", BLOCKS)
async def test_a_cancellation_a_refusal_or_a_lost_reply_leaves_no_container(hosts, name):
    block, paths = BLOCKS[name], []

    def new_path():
        paths.append(f"/{len(paths)}")
        return paths[-1]

    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30, default_acl=coord.OPEN_ACL) as zk,
    ):
        await zk.ensure_chroot()
        assert await cancel_everywhere(lambda: use(block, zk, new_path()), zk.janitor.idle, stride=5) > 10
        with pytest.raises(NoAuth):
            await use(block, zk, new_path(), acl=NO_CHILDREN)
        proxy.swallow_reply(Op.CREATE_CONTAINER)
        await use(block, zk, new_path())
        assert proxy.lost.is_set()
        containers = [path + suffix for path in paths for suffix in CONTAINERS.get(name, [""])]
        for container in containers:
            await until(partial(is_gone, zk, container), f"the deletion of {container}")


async def test_a_lock_on_a_new_path_knows_its_token_without_another_request(hosts):
    """Apache ZooKeeper 3.8 sends no Stat for the contender in the reply to a multi."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.ensure_chroot()
        for path in ("/first", "/second"):  # the client knows the kind of server only for the second
            proxy.requests.clear()
            async with Lock(zk, path) as grant:
                assert Op.GET_CHILDREN not in proxy.requests, "the client has searched for its znode"
                assert grant.token == (await zk.exists(grant.path)).czxid
