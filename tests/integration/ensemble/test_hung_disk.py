"""Real servers report a disk that hangs, and are healthy again once it responds."""

from __future__ import annotations

from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
import trio

import coord
from coord.client.connection.hosts import Host
from coord.tools.server_queries import query_status, query_text
from coord.wire.server_status import ServerStatus, parse_mntr
from tests.support.ensemble import faulty_disk
from tests.support.ensemble.processes import EnsembleProcesses, Member
from tests.support.servers import HOST, Implementation
from tests.support.waiting import until

pytestmark = pytest.mark.slow

HANGS, RESPONDS = "the disk is not responding", "the disk responds again"
CONFIG = {"admin.enableServer": "true", "admin.serverPort": "0", "reconfigEnabled": "true", "skipACL": "yes"}


async def status(ensemble: EnsembleProcesses, member: int) -> ServerStatus:
    return await query_status(Host(HOST, ensemble.port(member)))


async def metric(ensemble: EnsembleProcesses, member: int, name: str) -> int:
    return int(parse_mntr(await query_text(Host(HOST, ensemble.port(member)), "mntr"))[f"zk_{name}"])


async def readiness(ensemble: EnsembleProcesses, member: int) -> tuple[int, str]:
    address = ensemble.log(member, 1000).partition("listening for HTTP address=")[2].split()[0]

    def get() -> tuple[int, str]:
        try:
            response = urlopen(f"http://{address}/ready")
        except HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode().strip()

    return await trio.to_thread.run_sync(get)


async def until_spare_voters(ensemble: EnsembleProcesses, count: int) -> None:
    async def is_reported() -> bool:
        return (await status(ensemble, await ensemble.leader())).spare_voters == count

    await until(is_reported, f"the leader reports {count} spare voters")


async def until_reported(ensemble: EnsembleProcesses, member: int) -> None:
    await ensemble.until(lambda: HANGS in ensemble.log(member, 1000), "the hung disk is logged")
    assert await readiness(ensemble, member) == (503, HANGS)
    assert (await status(ensemble, member)).reason.startswith("its disk has not responded for ")
    assert await metric(ensemble, member, "disk_unresponsive_time") >= 10_000


async def until_healthy(ensemble: EnsembleProcesses, member: int) -> None:
    await ensemble.until(lambda: RESPONDS in ensemble.log(member, 1000), "the recovery is logged")
    await ensemble.until_all_serve()
    assert await readiness(ensemble, member) == (200, "ok")
    assert (await status(ensemble, member)).reason is None
    assert await metric(ensemble, member, "disk_unresponsive_time") == 0


async def test_a_hung_follower_and_a_hung_observer(tmp_path: Path) -> None:
    async with EnsembleProcesses(tmp_path, 3, CONFIG, spares=1) as ensemble:
        leader, observer = await ensemble.leader(), 4
        hung, healthy = (member for member in (1, 2, 3) if member != leader)
        async with ensemble.connect(leader) as zk:
            await until_spare_voters(ensemble, 1)
            ensemble.hang_disk(hung)
            ensemble.hang_disk(observer)
            await zk.create("/a")
            await until_reported(ensemble, hung)
            await until_reported(ensemble, observer)
            await until_spare_voters(ensemble, 0)
            assert await metric(ensemble, leader, "synced_observers") == 0
            with pytest.raises(coord.NewConfigNoQuorum):
                await zk.reconfig("", str(healthy))
            ensemble.revive()
            await until_healthy(ensemble, hung)
            await until_healthy(ensemble, observer)
            await until_spare_voters(ensemble, 1)
        assert HANGS not in ensemble.log(leader, 1000) + ensemble.log(healthy, 1000)


async def test_a_leader_with_a_hung_disk_is_replaced(tmp_path: Path) -> None:
    async with EnsembleProcesses(tmp_path, 3, CONFIG) as ensemble:
        hung = await ensemble.leader()
        async with ensemble.connect(*ensemble.followers(hung)) as zk:
            ensemble.hang_disk(hung)
            await zk.create("/a")
            await until_reported(ensemble, hung)
            assert await ensemble.leader() != hung
            await until_spare_voters(ensemble, 0)
            ensemble.revive()
            await until_healthy(ensemble, hung)
            await until_spare_voters(ensemble, 1)


async def test_a_standalone_server_logs_a_disk_that_blocks_its_event_loop(tmp_path: Path) -> None:
    with Member(tmp_path, {"minSessionTimeout": "40000"}, implementation=Implementation.COORD) as server:
        fault = tmp_path / faulty_disk.DISK
        async with coord.connect(server.hosts) as zk, trio.open_nursery() as nursery:
            fault.write_text("hang")
            nursery.start_soon(zk.create, "/a")
            try:
                await until(lambda: HANGS in server.tail(), "the hung disk is logged")
            finally:
                fault.unlink()
            await until(lambda: RESPONDS in server.tail(), "the recovery is logged")
