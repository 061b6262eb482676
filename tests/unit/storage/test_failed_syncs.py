"""fdatasync fails, and the server restarts: Linux returns what was written, but may never write it."""

from __future__ import annotations

import errno
import os
import sys
from pathlib import Path

import pytest

from coord.storage.files import StorageFailed
from coord.storage.log import Log
from tests.support.syncs import DATA_SYNC, observe_writes
from tests.unit.storage.test_log import fill


def fail(_: int) -> None:
    raise OSError(errno.EIO, os.strerror(errno.EIO))


@pytest.mark.parametrize("synced_before", [0, 1])
@pytest.mark.skipif(sys.platform == "darwin", reason="replaces fdatasync, which macOS lacks")
def test_nothing_relies_on_the_data_of_a_failed_sync(
    synced_before: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log.open(tmp_path)
    fill(log, 1, synced_before)
    (path,) = tmp_path.iterdir() if synced_before else (tmp_path / f"log.{1:016x}",)
    on_disk = bytearray(path.read_bytes() if synced_before else b"")
    with monkeypatch.context() as patch:
        patch.setattr(os, DATA_SYNC, fail)
        with pytest.raises(StorageFailed):
            fill(log, synced_before + 1, 3)
    log.close()

    def also_on_disk(fd: int, data: bytes, offset: int) -> None:
        if os.fstat(fd).st_ino == path.stat().st_ino:
            on_disk.extend(bytes(max(0, offset + len(data) - len(on_disk))))
            on_disk[offset : offset + len(data)] = data

    observe_writes(monkeypatch, also_on_disk)
    log = Log.open(tmp_path)
    shown = list(log.records(0))
    assert len(shown) == 3
    fill(log, 4, 4)
    path.write_bytes(on_disk[: path.stat().st_size])  # a power failure
    log = Log.open(tmp_path)
    assert list(log.records(0)) == [*shown, (4, 4, b"4")]
    log.close()
