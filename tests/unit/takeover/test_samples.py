"""What Apache ZooKeeper has written is read as its own clients saw it. `make_sample` has made the files."""

from __future__ import annotations

import base64
from pathlib import Path

import pytest

from coord.operating.takeover.replay import ZooKeeperState
from coord.operating.takeover.zookeeper_files import read_state
from coord.state.tree import CONTAINER
from tests.unit.takeover.sample_archives import SAMPLES, unpacked


def image(found: ZooKeeperState) -> bytes:
    return b"".join(found.machine.snapshot())


@pytest.mark.sampled
@pytest.mark.parametrize("sample", SAMPLES, ids=[path.name.removesuffix(".tar.xz") for path in SAMPLES])
def test_samples_are_read_completely(sample: Path, tmp_path: Path) -> None:
    contents = unpacked(sample, tmp_path)
    found = read_state(tmp_path)
    nodes = found.machine.tree.nodes
    seen = {
        path: {"data": base64.b64encode(node.data or b"").decode(), "stat": list(node.stat())}
        for path, node in nodes.items()
    }
    if "/zookeeper/config" not in contents["znodes"]:  # 3.4 had no such znode
        del seen["/zookeeper/config"]
        contents["znodes"]["/zookeeper"] = seen["/zookeeper"]
    assert seen == contents["znodes"]
    assert contents["session"] in found.machine.sessions
    assert found.machine.tree.ephemerals == {contents["session"]: {"/kinds/mine": None}}
    if "/kinds/ttl" in nodes:
        assert found.machine.tree.lifetimes == {"/kinds/container": CONTAINER, "/kinds/ttl": 10**9}
    # Each snapshot was written while znodes changed. With the log behind it, each gives the same state.
    snapshots = sorted(
        (tmp_path / "version-2").glob("snapshot.*"), key=lambda path: int(path.name.split(".")[1], 16)
    )
    while len(snapshots) > 1:
        snapshots.pop().unlink()
        assert image(read_state(tmp_path)) == image(found)
