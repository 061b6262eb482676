"""The lock on a data directory excludes other processes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from coord.storage.files import (
    DirectoryInUse,
    lock_directory,
)

_HOLD = """
import sys
from pathlib import Path
from coord.storage.files import lock_directory

with lock_directory(Path(sys.argv[1])):
    print("held", flush=True)
    sys.stdin.read()
"""


def test_two_processes_cannot_share_a_directory(tmp_path: Path) -> None:
    root = tmp_path / "data" / "coord"
    with subprocess.Popen(
        [sys.executable, "-c", _HOLD, str(root)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"held\n"
        message = f"in use by process {holder.pid}; each server needs its own data directory"
        with pytest.raises(DirectoryInUse, match=message), lock_directory(root):
            pass
        holder.kill()
        holder.wait()
        with lock_directory(root):  # the kernel has released it
            pass
