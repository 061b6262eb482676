"""ZooKeeper's C client: the little shell `cli_mt` of Debian's zookeeper-bin, in one session on a real server.

``COORD_TEST_ZOOKEEPER=1`` runs the same session against Apache ZooKeeper.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.servers import ServerProcess, skip_without_its_server

_DEBIAN = "/usr/lib/zookeeper/bin/cli_mt"
CLI = shutil.which("cli_mt") or (_DEBIAN if Path(_DEBIAN).exists() else "")

pytestmark = pytest.mark.needs("" if CLI else "cli_mt is not installed (apt-get install zookeeper-bin)")

COMMANDS = """create /c
create +e /c/eph
create +s /c/seq
set /c hello
get /c
ls /c
exists /c/missing
set /c again
delete /c/missing
sync /c
delete /c/eph
exists /the/end
"""
PRINTED = """[/c]: rc = 0
name = /c
[/c/eph]: rc = 0
name = /c/eph
[/c/seq]: rc = 0
name = /c/seq0000000001
/c: rc = 0 Stat:
czxid=#
mzxid=#
version=1 aversion=0
ephemeralOwner = 0
/c: rc = 0
value_len = 5
hello
Stat:
czxid=#
mzxid=#
version=1 aversion=0
ephemeralOwner = 0
/c: rc = 0
eph
seq0000000001
Error -101 for /c/missing
/c: rc = 0 Stat:
czxid=#
mzxid=#
version=2 aversion=0
ephemeralOwner = 0
/c/missing: rc = -101
[/c]: rc = 0
name = /c
/c/eph: rc = 0
Error -101 for /the/end
Watcher CHANGED_EVENT state = CONNECTED_STATE for path /c
Watcher CHILD_EVENT state = CONNECTED_STATE for path /c"""


SECONDS = 20.0
ATTEMPTS = 4
"""Its threads print a line in several pieces, and rarely into each other's."""


def printed(server: ServerProcess) -> list[str]:
    """What cli_mt prints: as many lines as are expected, or all it prints in `SECONDS`."""
    with subprocess.Popen(
        [CLI, server.hosts],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        bufsize=1,
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        impatience = threading.Timer(SECONDS, process.kill)
        impatience.start()
        process.stdin.write(COMMANDS)
        process.stdin.flush()
        lines: list[str] = []
        for line in process.stdout:
            lines += normalised(line)
            if len(lines) == PRINTED.count("\n") + 1:
                break
        with suppress(BrokenPipeError):
            process.stdin.write("quit\n")
            process.stdin.close()
        process.stdout.read()
        impatience.cancel()
    return lines


def normalised(line: str) -> list[str]:
    """Return the line without the parts that differ between runs; "" for the client's own log lines."""
    line = " ".join(line.split())
    noise = r"$|Creating |Watcher SESSION_EVENT|Got a new session|[cm]time ?=|time = |\d{4}-"
    return [] if re.match(noise, line) else [re.sub(r"([cm]zxid=)[0-9a-f]+", r"\1#", line)]


def test_a_session_of_the_c_client(tmp_path: Path) -> None:
    # Synchronous calls, completions and watches print from three threads: what is printed counts, not when.
    skip_without_its_server()
    expected, lines = sorted(PRINTED.split("\n")), list[str]()
    for attempt in range(ATTEMPTS):
        with ServerProcess(tmp_path / str(attempt)) as server:
            lines = sorted(printed(server))
        if lines == expected:
            return
    assert lines == expected
