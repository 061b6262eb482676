"""The manual's two ways from ``local:`` to an ensemble keep the data, and keep the fencing tokens rising."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest
import trio

import coord
from coord.recipes import Lock, Once
from coord.testing import embedded_ensemble
from tests.unit.operating.backups import zoo_cfg

pytestmark = pytest.mark.slow


async def run_program(servers: str) -> tuple[bool, int]:
    """Return whether the program has run today's job, and the token of its lock."""
    async with coord.connect(servers) as zk:
        async with Once(zk, "/app/report").turn("today") as turn:
            has_run = bool(turn)
        async with Lock(zk, "/app/lock") as grant:
            return has_run, grant.token


async def command(*arguments: object) -> str:
    done = await trio.run_process([sys.executable, "-m", "coord", *map(str, arguments)], capture_stdout=True)
    return done.stdout.decode()


async def use_local_server(directory: Path) -> tuple[int, str]:
    """Return the last token that the local server has granted, and the one that `coord inspect` prints."""
    for _ in range(10):
        _, token = await run_program(f"local:{directory}")
    return token, re.search(r"highest possible fencing token: (\d+)", await command("inspect", directory))[1]


async def test_a_new_ensemble_continues_from_a_backup(directory: Path, tmp_path: Path) -> None:
    last_token, highest = await use_local_server(directory)
    await command("--server", f"local:{directory}", "backup", tmp_path / "app.backup")
    options = ["--raise-tokens-above", highest, "--token", "chosen by the operator"]
    for member in (1, 2, 3):
        await command("restore", tmp_path / "app.backup", zoo_cfg(tmp_path, member), *options)
    async with embedded_ensemble(data_dir=tmp_path) as ensemble:
        has_run, token = await run_program(ensemble.connect_string)
        await ensemble.kill_leader()
        _, next_token = await run_program(ensemble.connect_string)
    assert not has_run
    assert next_token > token > last_token


async def test_a_serving_ensemble_imports_the_data(directory: Path, tmp_path: Path) -> None:
    last_token, highest = await use_local_server(directory)
    await command("--server", f"local:{directory}", "export", "-o", tmp_path / "app.json", "/app")
    async with embedded_ensemble(skip_acl=True) as ensemble:
        await command("--server", ensemble.connect_string, "import", tmp_path / "app.json")
        await command("--server", ensemble.connect_string, "raise-tokens", "--above", highest)
        has_run, token = await run_program(ensemble.connect_string)
        await ensemble.kill_leader()
        _, next_token = await run_program(ensemble.connect_string)
    assert not has_run
    assert next_token > token > last_token


async def test_a_refused_raise_says_how_to_give_a_local_server_a_superuser(directory: Path) -> None:
    line = [sys.executable, "-m", "coord", "--server", f"local:{directory}", "raise-tokens", "--above", "5"]
    done = await trio.run_process(line, capture_stderr=True, check=False)
    assert done.returncode == 4
    assert f"create a zoo.cfg with dataDir={directory}" in done.stderr.decode()
