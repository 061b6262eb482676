"""Every script has the output that it shows (see `script` for the commands and ``--rewrite``)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.zab.script import DIRECTORY, played


@pytest.mark.parametrize("file", sorted(DIRECTORY.glob("*.txt")), ids=lambda file: file.stem)
def test_a_script_replays_exactly_as_recorded(file: Path) -> None:
    text = file.read_text()
    assert played(text) == text
