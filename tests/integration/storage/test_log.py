"""The log of a process that reaches its limit on file sizes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from coord.storage.log import Log

_FILL_UNTIL_REFUSED = """
import resource, sys
from pathlib import Path
from coord.storage.files import StorageFailed
from coord.storage.log import Log

resource.setrlimit(resource.RLIMIT_FSIZE, (700_000, 700_000))
log = Log.open(Path(sys.argv[1]))
zxid = 0
try:
    while True:
        log.append(zxid + 1, zxid + 1, bytes(10_000))
        log.sync()
        zxid += 1
except StorageFailed as error:
    print(zxid, error.file, error.reason, sep="\\n")
try:
    log.append(zxid + 2, zxid + 2, b"x")
except StorageFailed:
    print("poisoned")
"""


@pytest.mark.slow
def test_every_synced_record_is_there_after_a_file_could_not_grow(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", _FILL_UNTIL_REFUSED, str(tmp_path)], capture_output=True, text=True, check=True
    )
    synced, file, reason, poisoned = done.stdout.splitlines()
    assert Path(file) == tmp_path / "log.0000000000000001"
    assert reason.startswith("the file has reached the maximum size")
    assert poisoned == "poisoned"
    assert int(synced) > 10
    log = Log.open(tmp_path)
    held = [first for first, _, _ in log.records(0)]
    assert len(held) >= int(synced)
    assert held == list(range(1, len(held) + 1))
    log.close()
