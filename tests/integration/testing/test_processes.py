"""`coord.testing.local_ensemble`: its processes can be killed and started again, and all end with the
block."""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from coord.operating.commands.ensemble import prepare, start_process, status_of
from coord.testing import local_ensemble
from tests.support.waiting import time_limit, until

pytestmark = pytest.mark.slow


async def until_mode(port: int, mode: str) -> None:
    async def has_mode() -> bool:
        return (await status_of(port)).mode == mode

    await until(has_mode, f"the server reports the mode {mode}")


async def test_a_killed_leader_comes_back_as_a_follower() -> None:
    with time_limit("the ensemble recovers from the kill"):
        async with local_ensemble() as ensemble, coord.connect(ensemble.connect_string) as zk:
            modes = {server.id: (await server.status()).mode for server in ensemble.servers}
            assert sorted(modes.values()) == ["follower", "follower", "leader"]
            leader = next(server for server in ensemble.servers if modes[server.id] == "leader")
            await zk.create("/before")
            await leader.kill()
            assert not leader.alive
            assert await leader.status() == ("silent", 0)
            while not await zk.exists("/after"):
                try:
                    await zk.create("/after")
                except (coord.ConnectionLost, coord.NodeExists):
                    continue  # applied or not: the next read shows it
            await leader.start()
            await until_mode(leader.port, "follower")
            async with coord.connect(f"127.0.0.1:{leader.port}") as other:
                assert sorted(await other.children("/"))[:2] == ["after", "before"]
    assert not any(server.alive for server in ensemble.servers)


async def test_a_member_ends_when_its_standard_input_does(tmp_path: Path) -> None:
    (member,) = prepare(tmp_path, 1)
    process = await start_process(member)
    assert process.stdin is not None
    try:
        with time_limit("the member starts and ends"):
            await until_mode(member.client_port, "standalone")
            await process.stdin.aclose()
            assert await process.wait() == 0
    finally:
        process.kill()
    assert "standard input was closed" in member.log_file.read_text()


async def test_a_server_that_does_not_start_causes_an_error_with_its_reason() -> None:
    async with local_ensemble(1) as ensemble:
        with pytest.raises(OSError, match="in use"):
            async with local_ensemble(port=ensemble.servers[0].port):
                pass
