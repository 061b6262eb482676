"""A salvage continues above the highest epoch that any file of the disk records."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.__main__ import main
from coord.server import log_ages
from coord.state.machine import Machine
from coord.storage import metadata_files, snapshots
from coord.storage.log import Log
from coord.wire.records import Op
from tests.unit.operating.backups import zoo_cfg

RAISED_EPOCH = 1 << 30
"""The clock reaches this epoch in 2043."""
RAISED_ZXID = (RAISED_EPOCH << 32) + 1


def write_log(directory: Path, *zxids: int) -> None:
    """Write one segment, which a gap separates from the snapshot."""
    log = Log.open(directory, after_zxid=(2 << 32) + 1)
    for zxid in zxids:
        log.append(zxid, zxid, b"entry")
    log.close()


EVIDENCE = {
    "extent": lambda disk: metadata_files.save_extent(disk, RAISED_ZXID, 1),
    "epoch of the extent": lambda disk: metadata_files.save_extent(disk, 1, RAISED_EPOCH),
    "lineage": lambda disk: metadata_files.save_lineage(disk, [RAISED_ZXID], [1]),
    "watermark": lambda disk: metadata_files.save_watermark(disk, RAISED_ZXID, sync=True),
    "ages": lambda disk: log_ages.save(disk, f"wall=1 now=1 marks={RAISED_ZXID}:1"),
    "takeover": lambda disk: metadata_files.save_takeover(
        disk, metadata_files.TakeoverPoint(1, RAISED_EPOCH)
    ),
    "damaged snapshot": lambda disk: (disk / f"snapshots/snapshot.{RAISED_ZXID:016x}").touch(),
    "log after a gap": lambda disk: write_log(disk / "log", (3 << 32) + 1, RAISED_ZXID),
    "repaired log": lambda disk: write_log(disk / "log.damaged", RAISED_ZXID),
    "replaced log": lambda disk: write_log(disk / "log/replaced-1", RAISED_ZXID),
}


@pytest.mark.parametrize("has_old_epochs", [False, True])
@pytest.mark.parametrize("evidence", EVIDENCE)
def test_one_file_keeps_the_tokens_raised(tmp_path, evidence, has_old_epochs):
    disk = tmp_path / "0/coord"
    machine = Machine()
    machine.apply((1 << 32) + 1, 0, 0, Op.NOOP, (), b"")
    snapshots.save(disk / "snapshots", machine.zxid, machine.digest, machine.snapshot())
    if has_old_epochs:
        metadata_files.save_epochs(disk, metadata_files.SavedEpochs(1, 1))
    EVIDENCE[evidence](disk)
    assert main(["salvage", zoo_cfg(tmp_path), "--write"]) == 0
    assert metadata_files.load_epochs(disk).accepted >= RAISED_EPOCH
