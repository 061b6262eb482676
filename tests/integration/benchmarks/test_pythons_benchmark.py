"""The comparison of Pythons runs, or says why it cannot. Speed is not tested."""

from __future__ import annotations

import sys

import pytest

from benchmarks.server.measure import ROWS
from benchmarks.server.pythons import main


@pytest.mark.nightly
def test_every_row_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([sys.executable, "--rounds", "1"]) == 0
    shown = capsys.readouterr().out
    assert [row.title for row in ROWS if row.title not in shown] == []


@pytest.mark.slow
def test_a_python_that_does_not_exist(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["/nowhere/python"]) == 1
    assert "/nowhere/python" in capsys.readouterr().err
