"""Tests what members tell the operator after a fault, and which of two rolled-back ensembles stops."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
import trio

from coord.client.connection.hosts import Host
from coord.operating.commands import init, restore
from coord.tools.server_queries import query_status
from tests.robustness.recovery.cluster import Cluster, Machine, copy_directory, run_cluster
from tests.robustness.recovery.faults import LATEST, History, grow
from tests.robustness.recovery.test_rollbacks import use_virtual_wall_clock
from tests.support.network import CLIENT_PORT

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def history(tmp_path_factory: pytest.TempPathFactory) -> History:
    return run_cluster(partial(grow, stop_for_copies=True), tmp_path_factory.mktemp("history"), joined=False)


def empty(machine: Machine, _: History) -> None:
    shutil.rmtree(machine.data_dir / "coord")


def damage(machine: Machine, _: History) -> None:
    shutil.rmtree(machine.data_dir / "coord" / "log")


def put_back(machine: Machine, history: History) -> None:
    copy_directory(history.copy_of(machine, LATEST - 1) / "data", machine.data_dir)


async def reason_of(machine: Machine) -> str:
    return (await query_status(Host(machine.host.address, CLIENT_PORT))).reason or ""


def advises_a_check_first(line: str) -> bool:
    return -1 < line.find("coord inspect") < line.find("mv ")


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        (empty, "its disk was empty, so"),
        (damage, "its disk was damaged or had lost files, so it has no vote"),
        (put_back, "its disk was restored from an old copy, so it has no vote"),
    ],
    ids=["empty", "damaged", "restored"],
)
def test_a_member_gives_the_true_reason_for_its_lost_vote(
    history: History, tmp_path: Path, fault: Callable[[Machine, History], None], reason: str
) -> None:
    async def scenario(cluster: Cluster) -> None:
        for machine in cluster.machines:
            history.restore(cluster, machine, LATEST)
        first, second, third = cluster.machines
        for machine in cluster.machines:
            machine.start()
        await cluster.write_until(cluster.is_healthy, "the members have met each other's latest starts")
        for machine in cluster.machines:
            await machine.kill()
        fault(first, history)
        with first.zoo_cfg.open("a") as file:
            file.write("4lw.commands.whitelist=*\n")
        second.start()
        for _ in range(2):  # The reason outlasts a restart.
            await first.kill()
            first.start()
            await trio.sleep(5)
            assert (await reason_of(first)).startswith(reason)
        third.start()
        await cluster.write_until(cluster.is_healthy, "the member has caught up")

    run_cluster(scenario, tmp_path, joined=False)


def test_a_stale_member_says_how_to_check_before_it_says_what_to_discard(history, tmp_path: Path) -> None:
    async def scenario(cluster: Cluster) -> None:
        first, *others = cluster.machines
        history.restore(cluster, first, 1)
        first.start()
        await cluster.write_until(cluster.all_serve, "the stale member serves alone")
        for machine in others:
            history.restore(cluster, machine, LATEST)
            machine.start()
        await cluster.write_until(lambda: set(cluster.views) == set(others), "the stale member has stopped")
        advice = [line for machine in cluster.machines for line in machine.host.log if "has diverged" in line]
        assert advice
        assert all(map(advises_a_check_first, advice))

    run_cluster(scenario, tmp_path, joined=False)


def test_the_latest_restore_of_a_backup_supersedes_a_larger_one(tmp_path: Path, monkeypatch) -> None:
    async def bootstrap(cluster: Cluster, machine: Machine) -> None:
        machine.start()
        await trio.sleep(1)
        status, output = await machine.command(init.main)
        assert status == 0, output
        await cluster.write_until(lambda: machine in cluster.views, "the new ensemble serves")

    async def restore_on(cluster: Cluster, machine: Machine) -> None:
        status, output = await machine.command(lambda argv: restore.main([str(tmp_path / "backup"), *argv]))
        assert status == 0, output
        await bootstrap(cluster, machine)

    async def scenario(cluster: Cluster) -> None:
        use_virtual_wall_clock(monkeypatch)
        first, second, third = cluster.machines
        for machine in cluster.machines:
            machine.configure([])
        await bootstrap(cluster, first)
        await first.kill()
        shutil.move(first.data_dir, tmp_path / "backup")
        first.configure([])
        await restore_on(cluster, first)
        second.start()
        await cluster.write_until(cluster.is_healthy, "the first restore has two voters")
        for machine in (first, second):
            await machine.kill()

        await restore_on(cluster, third)
        for machine in (first, second):
            machine.start()
        fences = [machine.data_dir / "coord" / "stopped" for machine in cluster.machines]
        await cluster.write_until(lambda: any(fence.exists() for fence in fences), "one ensemble stops")
        await cluster.write_for(8)
        assert [fence.exists() for fence in fences] == [True, True, False]
        assert set(cluster.views) == {third}
        assert advises_a_check_first(next(line for line in first.host.log if "has stopped serving" in line))

    run_cluster(scenario, tmp_path, joined=True)
