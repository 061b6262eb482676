"""In asyncio, a provider and a configuration catch up after a real server has withheld their events."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from coord import ACL, OPEN_ACL, Id, NoAuth, Perms, aio
from coord.recipes.party.discovery import encode_instance
from recipes import ServiceInstance
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import until

UNREADABLE = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]
PATHS = ("/config", "/services/web", "/services/web/a")


def instance(key: str, port: int) -> bytes:
    return encode_instance(ServiceInstance("web", id=key, port=port))


async def deny_and_repair(hosts: str, caplog: pytest.LogCaptureFixture) -> None:
    def ports() -> set[int | None]:
        return {picked.port for _ in range(2) if (picked := provider.pick())}

    async with aio.connect(hosts) as zk:
        await zk.create("/config", b"1")
        await zk.create("/services/web/a", instance("a", 1), make_parents=True)
        async with (
            aio.ServiceProvider(zk, "/services", "web") as provider,
            aio.watch_config(zk, "/config") as config,
        ):
            for path in PATHS:
                await zk.set_acl(path, UNREADABLE)
            await zk.set("/config", b"2")
            await zk.set("/services/web/a", instance("a", 2))
            await zk.create("/services/web/b", instance("b", 3))
            await until(lambda: all(f"{path} cannot be read" in caplog.text for path in PATHS))
            assert ports() == {1}
            assert isinstance(config.error, NoAuth)
            for path in PATHS:
                await zk.set_acl(path, OPEN_ACL)
            await until(lambda: ports() == {2, 3} and config.value == 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "implementation", [Implementation.COORD, pytest.param(Implementation.ZOOKEEPER, marks=pytest.mark.java)]
)
def test_they_keep_their_data_and_catch_up(
    tmp_path: Path, implementation: Implementation, caplog: pytest.LogCaptureFixture
) -> None:
    with ServerProcess(tmp_path / "server", implementation=implementation) as server:
        asyncio.run(deny_and_repair(server.hosts, caplog))
