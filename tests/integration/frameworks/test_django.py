"""`migrate_once`: one process migrates while concurrent processes wait for it."""

from __future__ import annotations

import os
import re
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from coord import blocking
from coord.testing import ServerHandle
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

Command = Callable[..., subprocess.Popen[str]]
LOCK = "/django/migrate/shop.sqlite"


@pytest.fixture
def command(tmp_path: Path) -> Iterator[Command]:
    """Starts a command of the project in `shop_site`."""
    with ExitStack() as stack:

        def start(*words: str, server: str = "") -> subprocess.Popen[str]:
            process = subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "django",
                    *words,
                    "--settings",
                    "tests.integration.frameworks.shop_site.settings",
                ],
                cwd=tmp_path,
                env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3]), "COORD_SERVER": server},
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def price(directory: Path) -> int:
    with closing(sqlite3.connect(directory / "shop.sqlite")) as database:
        return database.execute("select price from shop_site_article").fetchone()[0]


@pytest.mark.smoke
def test_the_next_process_continues_after_a_kill(
    command: Command, coord_server: ServerHandle, tmp_path: Path
) -> None:
    (tmp_path / "wait").touch()
    first = command("migrate_once", server=coord_server.connect_string)
    wait_until((tmp_path / "multiplied").exists)
    second = command("migrate_once", server=coord_server.connect_string)
    with blocking.connect(coord_server.connect_string) as zk:
        wait_until(lambda: len(zk.children(LOCK)) == 2)
    first.kill()
    (tmp_path / "wait").unlink()
    printed = second.communicate(timeout=WAIT_SECONDS)[0]
    assert second.returncode == 0, printed
    assert re.match(r"Waiting while process \d+ of .* migrates\.\n", printed)
    assert "Applying shop_site.0002_prices_in_cents... OK" in printed
    assert price(tmp_path) == 100
    third = command("migrate_once", server=coord_server.connect_string)
    assert "No migrations to apply" in third.communicate(timeout=WAIT_SECONDS)[0]


def test_a_migration_without_the_lock_is_undone(
    command: Command, coord_server: ServerHandle, tmp_path: Path
) -> None:
    (tmp_path / "wait").touch()
    process = command("migrate_once", server=coord_server.connect_string)
    wait_until((tmp_path / "multiplied").exists)
    with blocking.connect(coord_server.connect_string) as zk:
        [holder] = zk.children(LOCK)
        zk.delete(f"{LOCK}/{holder}")
    printed = process.communicate(timeout=WAIT_SECONDS)[0]
    assert process.returncode == 1
    assert "lock /django/migrate/shop.sqlite lost" in printed
    assert price(tmp_path) == 1


def test_only_this_command_needs_a_server(command: Command) -> None:
    tests, migrate_once = (
        command("test", "tests.integration.frameworks.shop_site.tests"),
        command("migrate_once"),
    )
    assert "OK" in tests.communicate(timeout=WAIT_SECONDS)[0]
    assert tests.returncode == 0
    assert (
        "CommandError: no coord server is configured: set COORD_SERVER in the settings"
        in migrate_once.communicate(timeout=WAIT_SECONDS)[0]
    )
