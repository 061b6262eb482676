"""Apache ZooKeeper starts from the data that `coord migrate --to-zookeeper` has written."""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from coord.__main__ import main
from coord.operating.takeover.zookeeper_files import export_state
from coord.replica.clients.passwords import zookeeper_password
from tests.interop.takeover.zookeeper_process import ZooKeeperProcess
from tests.support.servers import Implementation
from tests.unit.operating.backups import zoo_cfg
from tests.unit.takeover.sample_archives import SAMPLE, unpacked
from tests.unit.takeover.small_snapshots import STATS, member


@pytest.mark.java
@pytest.mark.parametrize("types", [{}, {"extendedTypesEnabled": "true"}], ids=["default", "TTLs"])
async def test_zookeeper_starts_from_what_coord_has_written(tmp_path: Path, types: dict[str, str]) -> None:
    """The sample's TTL znode survives, whether or not TTLs are enabled."""
    contents = unpacked(SAMPLE, tmp_path)
    cfg = zoo_cfg(tmp_path, extra="\n".join(f"{key}={value}" for key, value in types.items()))
    server = ZooKeeperProcess(tmp_path / "back", implementation=Implementation.ZOOKEEPER, properties=types)
    assert main(["migrate", str(tmp_path), cfg]) == 0
    assert main(["migrate", cfg, "--to-zookeeper", str(tmp_path / "back" / "data")]) == 0
    handle = coord.SessionHandle(contents["session"], zookeeper_password(contents["session"]))
    with server:
        async with coord.connect(server.hosts, session=handle) as zk:
            assert zk.session.id == contents["session"]
            for path, znode in contents["znodes"].items():
                if path != "/zookeeper/config":
                    stat = await zk.exists(path)
                    assert stat is not None
                    assert list(stat) == znode["stat"], path


@pytest.mark.java
async def test_zookeeper_enforces_a_quota_with_the_real_usage_after_a_rollback(tmp_path: Path) -> None:
    """coord exports the data that it has stored for `zookeeper_stats`, and ZooKeeper measures the subtree."""
    export_state(member(tmp_path), tmp_path / "back" / "data")
    enforced = {"enforceQuota": "true"}
    with ZooKeeperProcess(
        tmp_path / "back", implementation=Implementation.ZOOKEEPER, properties=enforced
    ) as server:
        async with coord.connect(server.hosts) as zk:
            assert (await zk.get(STATS))[0].startswith(b"count=2,bytes=4")
            await zk.create("/jobs/third")
            with pytest.raises(coord.QuotaExceeded):
                await zk.create("/jobs/fourth")
