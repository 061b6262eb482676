"""ZooKeeper's C client: the little shell `cli_mt` of Debian's zookeeper-bin, in one session on a real server.

``COORD_TEST_ZOOKEEPER=1`` runs the same session against Apache ZooKeeper.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.servers import ServerProcess
from tests.support.waiting import WAIT_SECONDS, wait_until

_DEBIAN = "/usr/lib/zookeeper/bin/cli_mt"
CLI = shutil.which("cli_mt") or (_DEBIAN if Path(_DEBIAN).exists() else "")
MISSING_CLI = "" if CLI else "cli_mt is not installed (apt-get install zookeeper-bin)"

pytestmark = pytest.mark.needs(MISSING_CLI)

STAT = "czxid=#; mzxid=#; version={} aversion=0; ephemeralOwner = 0"
WATCHER = "Watcher {}_EVENT state = CONNECTED_STATE for path /c"

SESSION = [
    ("create /c", "[/c]: rc = 0; name = /c"),
    ("create +e /c/eph", "[/c/eph]: rc = 0; name = /c/eph"),
    ("create +s /c/seq", "[/c/seq]: rc = 0; name = /c/seq0000000001"),
    ("set /c hello", f"/c: rc = 0 Stat:; {STAT.format(1)}"),
    ("get /c", f"time; /c: rc = 0; value_len = 5; hello; Stat:; {STAT.format(1)}"),
    ("ls /c", "time; /c: rc = 0; eph; seq0000000001; time"),
    ("exists /c/missing", "Error -101 for /c/missing"),
    ("set /c again", f"{WATCHER.format('CHANGED')}; /c: rc = 0 Stat:; {STAT.format(2)}"),
    ("delete /c/missing", "/c/missing: rc = -101"),
    ("sync /c", "[/c]: rc = 0; name = /c"),
    ("delete /c/eph", f"{WATCHER.format('CHILD')}; /c/eph: rc = 0"),
    ("exists /the/end", "Error -101 for /the/end"),
]
"""Each command, and the lines that it prints."""


def printed(output: Path) -> list[str]:
    """Return the complete lines since the session began, without the parts that differ between runs."""
    text = output.read_text().partition("Got a new session id")[2]
    lines = [" ".join(line.split()) for line in text.split("\n")[1:-1]]
    lines = [line for line in lines if not re.match(r"$|Creating |[cm]time ?=|\d{4}-", line)]
    return [re.sub(r"(?<=zxid=)[0-9a-f]+", "#", re.sub("^time = .*", "time", line)) for line in lines]


def test_a_session_of_the_c_client(server: ServerProcess, tmp_path: Path) -> None:
    """Its threads print a line in several pieces. So each command waits for the previous output."""
    output = tmp_path / "output"
    with (
        output.open("wb") as file,
        subprocess.Popen(
            [CLI, server.hosts], stdin=subprocess.PIPE, stdout=file, stderr=file, bufsize=0
        ) as cli,
    ):
        try:
            wait_until(lambda: "Got a new session id" in output.read_text(), output.read_text)
            done = 0
            for command, reply in SESSION:
                expected = reply.split("; ")
                end = done + len(expected)
                cli.stdin.write(f"{command}\n".encode())
                wait_until(lambda end=end: len(printed(output)) >= end, output.read_text)
                assert sorted(printed(output)[done:]) == sorted(expected), command  # children have no order
                done = end
            cli.stdin.write(b"quit\n")
            assert cli.wait(WAIT_SECONDS) == 0
        finally:
            cli.kill()
