"""A healthy member keeps its vote when a replaced machine boots, or when its log volume is missing."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import trio

from coord.operating.commands import init
from coord.storage import metadata_files
from tests.robustness.recovery.cluster import Cluster, Machine, copy_directory, run_cluster
from tests.robustness.recovery.test_outsiders import LOST_VOTE

CONTACT_SECONDS = 5.0


def has_vote(machine: Machine) -> bool:
    return not metadata_files.load_epochs(machine.data_dir / "coord").recovering


def has_lost_its_vote(machine: Machine) -> bool:
    return any(map(LOST_VOTE.search, machine.host.log))


async def replace_second_machine(cluster: Cluster, *, keeps_disk: bool = False) -> tuple[Machine, Machine]:
    """Give member 2 a new machine, and return the old and the new one. The log keeps the old address."""
    first, old, third = cluster.machines
    for machine in cluster.machines:
        machine.configure(cluster.machines)
        machine.start()
    await cluster.write_until(cluster.is_healthy, "the members serve")
    await old.kill()
    new = Machine(cluster, 4)
    new.member_id = old.member_id
    if keeps_disk:
        copy_directory(old.data_dir, new.data_dir)
    cluster.machines = [first, new, third]
    for machine in cluster.machines:
        machine.configure(cluster.machines)
    new.start()
    await cluster.write_until(lambda: cluster.all_serve() and has_vote(new), "the replacement votes")
    await cluster.write_for(2)
    return old, new


@pytest.mark.slow
@pytest.mark.parametrize("keeps_disk", [False, True], ids=["new_disk", "copied_disk"])
def test_a_replaced_machine_does_not_disturb_a_bare_majority(tmp_path: Path, keeps_disk: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        old, new = await replace_second_machine(cluster, keeps_disk=keeps_disk)
        await cluster.machines[2].kill()
        old.start()
        await cluster.write_for(CONTACT_SECONDS)
        await cluster.write_until(cluster.all_serve, "two members serve while the old machine runs")
        assert not has_lost_its_vote(new)
        assert not has_vote(old)

    run_cluster(scenario, tmp_path, joined=False)


@pytest.mark.slow
def test_a_member_that_meets_the_replaced_machine_first_does_not_record_it(tmp_path: Path) -> None:
    async def scenario(cluster: Cluster) -> None:
        old, new = await replace_second_machine(cluster)
        first = cluster.machines[0]
        for machine in cluster.machines:
            await machine.kill()
        first.start()
        old.start()
        await trio.sleep(CONTACT_SECONDS)
        assert not has_vote(old)
        await old.kill()
        new.start()
        await cluster.write_until(cluster.all_serve, "the replacement and one other member serve")
        assert not has_lost_its_vote(new)

    run_cluster(scenario, tmp_path, joined=False)


@pytest.mark.slow
def test_a_machine_that_is_admitted_again_makes_its_replacement_stale(tmp_path: Path) -> None:
    """It may have acknowledged writes by then. Each member must know that, not only the leader."""

    async def scenario(cluster: Cluster) -> None:
        old, new = await replace_second_machine(cluster)
        first, _, third = cluster.machines
        await new.kill()
        old.start()
        await cluster.write_until(lambda: has_lost_its_vote(old), "the old machine gives up its vote")
        await cluster.write_until(lambda: has_vote(old), "the old machine is admitted")
        await cluster.write_for(2)
        start = metadata_files.load_starts(old.data_dir / "coord").numbers[-1]
        for witness in (first, third):
            assert start in metadata_files.load_peer_starts(witness.data_dir / "coord")[2]
        await old.kill()
        new.start()
        await cluster.write_until(lambda: has_lost_its_vote(new), "the replacement gives up its vote")

    run_cluster(scenario, tmp_path, joined=False)


async def write_to_log_volumes(cluster: Cluster) -> set[str]:
    """Run the members with a dataLogDir, kill them, and return the paths that were written."""
    for machine in cluster.machines:
        machine.configure(cluster.machines)
        machine.zoo_cfg.write_text(f"{machine.zoo_cfg.read_text()}dataLogDir={machine.directory / 'log'}\n")
        machine.start()
    if cluster.joined:
        await trio.sleep(1)
        status, output = await cluster.machines[0].command(init.main, "--expect", "3")
        assert status == 0, output
    await cluster.write_until(cluster.is_healthy, "the members serve")
    written = {write.path for write in cluster.writes}
    for machine in cluster.machines:
        await machine.kill()
    return written


async def mount_late(cluster: Cluster) -> None:
    written = await write_to_log_volumes(cluster)
    for machine in cluster.machines:
        shutil.move(machine.directory / "log", machine.directory / "volume")
        (machine.directory / "log").mkdir()
        machine.start()
    await trio.sleep(CONTACT_SECONDS)
    for machine in cluster.machines:
        assert any("waiting for the log volume" in line for line in machine.host.log)
        (machine.directory / "volume").rename(machine.directory / "log")  # fails unless that is still empty
    await cluster.write_until(cluster.is_healthy, "the members serve without a restart")
    assert written <= cluster.views[cluster.machines[0]].paths
    assert not [line for machine in cluster.machines for line in machine.host.log if "server failed" in line]


@pytest.mark.slow
@pytest.mark.parametrize("joined", [False, True], ids=["static", "joined"])
def test_the_members_wait_for_their_log_volumes(tmp_path: Path, joined: bool) -> None:
    run_cluster(mount_late, tmp_path, joined=joined)


@pytest.mark.slow
@pytest.mark.parametrize("joined", [False, True], ids=["static", "joined"])
def test_the_members_keep_their_votes_without_data_log_dir(tmp_path: Path, joined: bool) -> None:
    def is_waiting(machine: Machine) -> bool:
        return any("set dataLogDir again" in line for line in machine.host.log)

    async def scenario(cluster: Cluster) -> None:
        written = await write_to_log_volumes(cluster)
        for machine in cluster.machines:
            machine.zoo_cfg.write_text(machine.zoo_cfg.read_text().replace("dataLogDir", "#dataLogDir"))
            machine.start()
        await cluster.write_until(lambda: all(map(is_waiting, cluster.machines)), "the members wait")
        assert all(map(has_vote, cluster.machines))
        first, *others = cluster.machines
        for machine in others:
            await machine.kill()
            machine.zoo_cfg.write_text(machine.zoo_cfg.read_text().replace("#dataLogDir", "dataLogDir"))
            machine.start()
        (first.data_dir / "coord/separate-log").unlink()
        await cluster.write_until(cluster.is_healthy, "the member that has given up its log catches up")
        assert written <= cluster.views[first].paths

    run_cluster(scenario, tmp_path, joined=joined)
