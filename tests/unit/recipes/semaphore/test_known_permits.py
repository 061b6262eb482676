"""A client checks each permit once, and still does not count a stray child."""

import pytest
import trio

import coord
from coord.recipes.semaphore import known_permits
from coord.wire.records import Op
from recipes import Semaphore
from tests.support.proxy import open_proxy


async def attempt(zk, path, limit=1):
    try:
        async with Semaphore(zk, path, limit).acquire(wait=False):
            return True
    except trio.WouldBlock:
        return False


async def test_a_client_remembers_the_permits_of_its_latest_semaphores(hosts, zk, monkeypatch):
    monkeypatch.setattr(known_permits, "PATHS_MAX", 2)
    async with (
        Semaphore(zk, "/a", 1),
        Semaphore(zk, "/b", 1),
        Semaphore(zk, "/c", 1),
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts) as own,
    ):
        checks = []
        for path in "/a", "/a", "/b", "/a", "/c", "/a", "/b":
            proxy.requests.clear()
            assert not await attempt(own, path)
            checks.append(proxy.requests.count(Op.EXISTS))
    assert checks == [1, 0, 1, 0, 1, 0, 1]


@pytest.mark.parametrize("name", ["note", "0123456789abcdef" * 2])
async def test_a_persistent_child_is_never_a_permit(zk, name):
    assert await attempt(zk, "/a")
    await zk.create(f"/a/{name}")
    assert await attempt(zk, "/a")
    assert await attempt(zk, "/a")


async def test_a_name_that_returns_as_a_persistent_child_is_no_permit(zk):
    assert await attempt(zk, "/a")
    await zk.create("/a/note", ephemeral=True)
    assert not await attempt(zk, "/a")
    await zk.delete("/a/note")
    await zk.create("/a/note")
    assert await attempt(zk, "/a")


async def test_an_object_remembers_what_its_client_has_forgotten(hosts, zk, monkeypatch):
    monkeypatch.setattr(known_permits, "PATHS_MAX", 0)
    async with Semaphore(zk, "/a", 1), open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as own:
        semaphore = Semaphore(own, "/a", 1)
        for _ in range(3):
            with pytest.raises(trio.WouldBlock):
                async with semaphore.acquire(wait=False):
                    pass
        assert proxy.requests.count(Op.EXISTS) == 1
