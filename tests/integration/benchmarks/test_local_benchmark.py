"""Smoke tests of the benchmark that compares a ``local:`` lock with other products. Speed is not tested."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.local import __main__ as local
from benchmarks.local.locks import KINDS, Holder
from tests.support.tools import require

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize("name", KINDS)
def test_every_lock_is_measured(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    product = KINDS[name].product
    if reason := local.missing().get(product):
        require(f"{product}: {reason}")
    sizes = replace(local.TINY, kills=1)
    table = local.measure([name], sizes, rounds=1)
    assert all(figure.value > 0 for figure in table[name])
    local.show(table)
    shown = capsys.readouterr().out
    assert "handover, median" in shown
    assert ("program, without a server" in shown) is (product == "coord")
    assert "free after kill -9  " in shown


def test_products_that_are_not_installed_are_listed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for package in ("filelock", "psycopg"):
        monkeypatch.setitem(sys.modules, package, None)  # as if it were not there
    assert local.installed() == ["coord.blocking", "coord"]
    local.show({})
    shown = capsys.readouterr().out
    assert "filelock is missing: the package is not installed (pip install filelock)" in shown
    assert "Postgres is missing: its client is not installed (pip install 'psycopg[binary]')" in shown


def test_a_process_that_fails_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with Holder("filelock", str(tmp_path / "file/lock")) as holder:
        holder.request_lock()
        with pytest.raises(OSError, match="a lock of filelock has failed"):
            holder.wait_until_held()
