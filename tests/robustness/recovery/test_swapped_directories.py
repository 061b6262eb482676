"""Stale copies replace the directories of running members, which are restarted at once. No write is lost."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.robustness.recovery.cluster import Cluster, copy_directory, run_cluster


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 3])
def test_members_do_not_serve_stale_copies(tmp_path: Path, count: int) -> None:
    async def scenario(cluster: Cluster) -> None:
        for machine in cluster.machines:
            machine.configure(cluster.machines)
            machine.start()
        await cluster.write_until(cluster.is_healthy, "the members serve")
        swapped = cluster.machines[:count]
        for machine in swapped:
            copy_directory(machine.data_dir, machine.directory / "copy")
        await cluster.write_for(2)
        written = {write.path for write in cluster.writes}
        for machine in swapped:
            machine.data_dir.rename(machine.directory / "former")
            (machine.directory / "copy").rename(machine.data_dir)
        await cluster.write_until(
            lambda: all("files are missing" in "".join(machine.host.log) for machine in swapped),
            "the members find that their copies are stale",
        )
        if count == len(cluster.machines):
            await cluster.write_for(10)
            assert not cluster.views
            for machine in swapped:
                assert any("put the former directories back" in line for line in machine.host.log)
                await machine.kill()
                shutil.rmtree(machine.data_dir)
                (machine.directory / "former").rename(machine.data_dir)
                machine.start()
        await cluster.write_until(cluster.is_healthy, "the members serve again")
        assert written <= cluster.views[cluster.machines[0]].paths

    run_cluster(scenario, tmp_path, joined=False)
