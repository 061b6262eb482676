"""`coord backup` writes either a complete file or no file."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from coord.storage.backup_file import load
from tests.integration.cli.results import Coord, Ran, Refused


def test_a_file_is_replaced_only_by_force(ok: Coord, refused: Refused, tmp_path: Path) -> None:
    file = tmp_path / "state"
    said = ok(f"backup {file}")
    assert re.fullmatch(
        rf"{file}: \d+ znodes as of [-0-9]+ [:0-9]+\S+, zxid 0x[0-9a-f]+, [0-9.]+ K?i?B\n", said
    )
    zxid, _, *_ = load(file)[0]
    assert refused(f"backup {file}") == (2, f"{file} already exists (use --force to replace it)")
    ok(f"backup --force {file}")
    assert load(file)[0].zxid > zxid
    assert file.stat().st_mode & 0o77 == 0
    assert list(tmp_path.iterdir()) == [file]


def test_its_output_in_json_is_one_object(ok: Coord, tmp_path: Path) -> None:
    assert isinstance(json.loads(ok(f"--json backup {tmp_path}/state")), dict)


@pytest.mark.slow
def test_a_backup_to_standard_output_has_no_status_line(command: list[str]) -> None:
    backup = subprocess.run([*command, "backup", "/dev/stdout"], capture_output=True, check=True)
    assert b"znodes as of" not in backup.stdout
    assert b"znodes as of" in backup.stderr


@pytest.mark.slow
def test_a_discarded_backup_is_silent(command: list[str]) -> None:
    arguments = [*command, "backup", os.devnull]
    backup = subprocess.run(arguments, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=True)
    assert backup.stderr == b""


@pytest.mark.slow
def test_backup_requires_read_permission_on_every_znode(run: Callable[[str], Ran], tmp_path: Path) -> None:
    run("--auth digest:ann:secret create /private x auth::cdrwa")
    try:
        ran = run(f"backup {tmp_path}/state")
        assert (ran.code, ran.out) == (4, "")
        assert "READ permission on every znode" in ran.err
        assert list(tmp_path.iterdir()) == []
        assert run(f"--auth digest:ann:secret backup {tmp_path}/state").code == 0
    finally:
        run("--auth digest:ann:secret delete /private")
