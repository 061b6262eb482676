"""`coord bench` against Apache ZooKeeper: every operation, its errors, and nothing left behind."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient

from coord.cli.bench.workload import OPERATIONS
from tests.support.kazoo_client import kazoo_client
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = [
    pytest.mark.java,
]


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess(
        tmp_path_factory.mktemp("zookeeper"), implementation=Implementation.ZOOKEEPER
    ) as process:
        yield process


def begun(server: ServerProcess, line: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "coord", "--server", server.hosts, *line.split()]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def done(server: ServerProcess, line: str) -> str:
    with begun(server, line) as process:
        out, err = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, err
    return out


@pytest.mark.nightly
def test_every_operation_runs_against_zookeeper(zookeeper: ServerProcess) -> None:
    operations = " ".join(f"--op {operation}" for operation in OPERATIONS)
    out = done(zookeeper, f"--json bench -c 10 -p 4 -n 100 --warm-up 0.05 {operations}")
    *found, _summary = map(json.loads, out.splitlines())
    assert [result["operation"] for result in found] == list(OPERATIONS)
    assert all(
        (result["replies"], result["errors"], result["ended_early"]) == (100, {}, False) for result in found
    )
    assert done(zookeeper, "ls /") == "[zookeeper]\n"


@pytest.mark.nightly
def test_ctrl_c_prints_the_results_and_cleans_up(zookeeper: ServerProcess) -> None:
    with begun(zookeeper, "bench -c 5 -t 60 --op create --op set -n 3000") as refused:
        assert refused.wait(WAIT_SECONDS) == 2
    with (
        kazoo_client(zookeeper.hosts) as client,
        begun(zookeeper, "bench -c 5 --op create -t 600 --rate 100 --warm-up 0") as process,
    ):
        try:
            wait_until(lambda: znodes_below(client, "/") > 50, "the benchmark creates znodes")
        finally:
            process.send_signal(signal.SIGINT)
        out, _ = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 130
    assert "(ended early)" in out
    assert done(zookeeper, "ls /") == "[zookeeper]\n"


def znodes_below(client: KazooClient, path: str) -> int:
    return sum(1 + znodes_below(client, f"{path.rstrip('/')}/{name}") for name in client.get_children(path))
