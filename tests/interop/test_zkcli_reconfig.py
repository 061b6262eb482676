"""ZooKeeper's own command line changes the members of an ensemble, and watches the change.

The ensemble has one member. Only observers are added, which need not exist.
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.servers import HOST, ServerProcess, free_port, java_command
from tests.support.waiting import WAIT_SECONDS

pytestmark = [
    pytest.mark.java,
]

SESSION = """config -w
reconfig -add server.2=127.0.0.1:1:2:observer;3
config -c
reconfig -v 1 -remove 2
reconfig -remove 2
reconfig -add server.2=127.0.0.1:1:2;3
quit
"""


def test_zkcli_changes_the_members(tmp_path: Path) -> None:
    config = {"standaloneEnabled": "false", "reconfigEnabled": "true", "initLimit": "10", "syncLimit": "5"}
    server = ServerProcess(tmp_path, config, properties={"skipACL": "yes"})
    first = f"server.1={HOST}:{free_port()}:{free_port()}:participant;{HOST}:{server.port}"
    server.config |= dict([first.split("=")])
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "myid").write_text("1")
    with server:
        command = [*java_command(tmp_path, "org.apache.zookeeper.ZooKeeperMain"), "-server", server.hosts]
        done = subprocess.run(
            command, input=SESSION, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
        )
    told = [line for line in done.stdout.splitlines() if line.startswith("server.")]
    assert told == [first, first, "server.2=127.0.0.1:1:2:observer;0.0.0.0:3", first], done
    (addresses,) = re.findall(r"^[0-9a-f]+ ([\d.:,]+)$", done.stdout, re.MULTILINE)
    assert set(addresses.split(",")) == {server.hosts, "0.0.0.0:3"}
    assert done.stdout.count("type:NodeDataChanged path:/zookeeper/config") == 1
    assert "version No is not valid" in done.stderr
    assert "No quorum of new config is connected" in done.stderr
