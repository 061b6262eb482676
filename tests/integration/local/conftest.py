"""Fixtures for tests of ``local:`` servers. A test's servers are killed when it ends."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.local.local_servers import kill_servers


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    directory = tmp_path / "app"
    yield directory
    kill_servers(directory)
    shutil.rmtree(directory, ignore_errors=True)
