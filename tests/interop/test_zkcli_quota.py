"""zkCli's setquota, listquota and delquota, with the output that they have at Apache ZooKeeper 3.8
(``COORD_TEST_ZOOKEEPER=1`` runs the same commands there)."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.servers import ServerProcess, java_command
from tests.support.waiting import WAIT_SECONDS

pytestmark = [
    pytest.mark.java,
]
WHERE = "absolute path is /zookeeper/quota/a/zookeeper_limits\n"
WARNING = "[Warning]: the count quota you create is less than the existing count:2\n"
QUOTA = "Output quota for /a"
STAT = "Output stat for /a"
SESSION: list[tuple[str, str]] = [
    ("create /a 12", "Created /a\n"),
    ("create /a/b 345", "Created /a/b\n"),
    ("listquota /a", f"{WHERE}quota for /a does not exist.\n"),
    ("setquota -n 1 /a", WARNING),
    (
        "listquota /a",
        f"{WHERE}{QUOTA} count=1,bytes=-1=;byteHardLimit=-1;countHardLimit=-1\n{STAT} count=2,bytes=5\n",
    ),
    ("setquota -B 100 /a", WARNING),
    ("setquota -n 1 /a/b", "/a/b has a parent /a which has a quota\n"),
    ("create /a/c 6", "Created /a/c\n"),
    ("get /zookeeper/quota/a/zookeeper_stats", "count=3,bytes=6\n"),
    ("delquota -n /a", ""),
    (
        "listquota /a",
        f"{WHERE}{QUOTA} count=-1,bytes=-1=;byteHardLimit=100;countHardLimit=-1\n{STAT} count=3,bytes=6\n",
    ),
    ("getAllChildrenNumber /", "9\n"),
    ("delquota /a", ""),
    ("listquota /a", f"{WHERE}quota for /a does not exist.\n"),
    ("setquota -n 1 /none", "/none does not exist.\n"),
]
_NOISE = re.compile(r"(?m)^(WATCHER::|WatchedEvent .*|\d{4}-\d\d-.*|\tat .*|EndOfStreamException.*|)\n")
"""Events, empty lines, and what the client logs when the server closes the connection first."""


def test_zkclis_quota_commands_give_the_expected_output(tmp_path: Path) -> None:
    with ServerProcess(tmp_path / "server") as server:
        command = java_command(server.directory, "org.apache.zookeeper.ZooKeeperMain")
        printed = subprocess.run(
            [*command, "-server", server.hosts, "-timeout", "20000"],
            input="\n".join([*(command for command, _ in SESSION), "quit", ""]),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_SECONDS,
            check=False,
        ).stdout
    answers = _NOISE.sub("", printed.partition("JLine support is disabled\n")[2])
    assert answers.splitlines() == "".join(answer for _, answer in SESSION).splitlines()
