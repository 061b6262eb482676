"""Copies an ensemble's tree to new servers with the real commands, and compares each copy with the tree."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import trio

import coord
from tests.robustness.shipped_constants.load import AUTH, SESSION_SECONDS
from tests.robustness.shipped_constants.servers import check_server, default_server
from tests.robustness.shipped_constants.trees import Tree, differences, read_tree
from tests.support.servers import ServerProcess
from tests.support.waiting import WAIT_SECONDS


async def check_backup(hosts: str, tree: Tree, directory: Path) -> None:
    server = default_server(directory)
    backup = directory / "state.backup"
    await _run_coord(*_client_options(hosts), "backup", backup)
    await _run_coord("restore", backup, directory / "zoo.cfg")
    with server:
        await _compare(server, tree, "the restored backup")


async def check_export(hosts: str, tree: Tree, directory: Path) -> None:
    server = default_server(directory)
    export = directory / "export.json"
    await _run_coord(*_client_options(hosts), "export", "/", "--output", export)
    with server:
        await _run_coord(*_client_options(server.hosts), "import", export)
        await _compare(server, tree, "the imported export")


async def _compare(server: ServerProcess, tree: Tree, name: str) -> None:
    async with coord.connect(server.hosts, auth=[AUTH], timeout=SESSION_SECONDS) as zk:
        found = differences(tree, await read_tree(zk))
    assert not found, f"{name} has {len(found)} differences from the ensemble's tree, such as {found[:5]}"
    check_server(server)


def _client_options(hosts: str) -> list[str]:
    return ["--server", hosts, "--auth", ":".join(AUTH), "--timeout", str(WAIT_SECONDS)]


async def _run_coord(*arguments: str | Path) -> None:
    command = [sys.executable, "-m", "coord", *map(str, arguments)]
    result = await trio.run_process(command, capture_stdout=True, stderr=subprocess.STDOUT, check=False)
    output = result.stdout.decode()
    assert result.returncode == 0, f"`{' '.join(command[2:])}` has exited with {result.returncode}:\n{output}"
