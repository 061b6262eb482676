"""A second server on one directory says what it is waiting for."""

from __future__ import annotations

import fcntl
import select
import subprocess
import sys

import pytest

from coord.internal.local_directory import STARTING

REPLACE_SERVER = """
import pathlib, sys
from coord.operating.local_directory_control import replace_local_server
replace_local_server(pathlib.Path(sys.argv[1]))
"""


@pytest.mark.slow
def test_a_server_warns_only_if_it_has_to_wait(tmp_path):
    command = [sys.executable, "-c", REPLACE_SERVER, str(tmp_path)]
    assert subprocess.run(command, capture_output=True, check=True, timeout=20).stderr == b""
    with (tmp_path / STARTING).open("w") as starting:
        fcntl.lockf(starting, fcntl.LOCK_EX)
        with subprocess.Popen(command, stderr=subprocess.PIPE) as second:
            has_output = bool(select.select([second.stderr], [], [], 20)[0])
            is_waiting = second.poll() is None
            starting.close()
            _, output = second.communicate(timeout=20)
    assert (has_output, is_waiting, second.returncode) == (True, True, 0)
    assert b"waiting for another server" in output
