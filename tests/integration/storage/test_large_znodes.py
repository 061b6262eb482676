"""An ensemble replicates and stores the largest values. `make test-oldest` runs this with the oldest cbor2.

cbor2 5.6.0 cannot decode a byte string above 64 KiB. Versions up to 5.7.0 cannot decode some text strings
above 128 KiB that are not ASCII.
"""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from coord.limits import FRAME_BYTES_MAX
from coord.storage import snapshots
from coord.storage.files import SNAPSHOT_DIR
from coord.testing import EmbeddedEnsemble, embedded_ensemble
from coord.wire.records import ACL, ANYONE, Id, Op, Perms, RequestHeader, SetDataRequest
from tests.support.waiting import time_limit

EMPTY_REQUEST = RequestHeader(1, Op.SET_DATA).encode() + SetDataRequest("/large", b"", -1).encode()
LARGEST_DATA = b"x" * (FRAME_BYTES_MAX - len(EMPTY_REQUEST))
LONG_ACL = [ACL(Perms.ALL, ANYONE), ACL(Perms.READ, Id("digest", "\u20ac" * 100_000 + ":x"))]
SNAP_COUNT = 10


async def assert_every_member_has_the_znode(ensemble: EmbeddedEnsemble) -> None:
    for member in ensemble.members:
        async with coord.connect(member.connect_string) as zk:
            data, _ = await zk.get("/large", linearizable=True)
            acl, _ = await zk.get_acl("/large")
        assert data == LARGEST_DATA
        assert list(acl) == LONG_ACL


@pytest.mark.slow
async def test_the_largest_znode_with_a_long_acl_is_replicated_and_survives_a_restart(tmp_path: Path) -> None:
    async with embedded_ensemble(data_dir=tmp_path, snap_count=SNAP_COUNT) as ensemble:
        async with coord.connect(ensemble.connect_string) as zk:
            await zk.create("/large", acl=LONG_ACL)
            stat = await zk.set("/large", LARGEST_DATA)
            await assert_every_member_has_the_znode(ensemble)

            def have_snapshots() -> bool:
                directories = [
                    tmp_path / str(member.id) / "coord" / SNAPSHOT_DIR for member in ensemble.members
                ]
                return all(snapshots.paths_after(directory, stat.mzxid) for directory in directories)

            with time_limit("every member has a snapshot with the znode"):
                while not have_snapshots():
                    await zk.set("/", b"")

        for member in ensemble.members:
            await member.stop()
        for member in ensemble.members:
            await member.start()
        await ensemble.wait_leader()
        await assert_every_member_has_the_znode(ensemble)
