"""On a terminal, `coord locks` and `coord leader` say that their times are those of the requests."""

from __future__ import annotations

import re
import sys

import pytest

from coord import Stat
from coord.cli.output import Printer
from coord.tools.locks.contenders import ContenderStatus, LockStatus
from coord.tools.results import encode_result

HOLDER = ContenderStatus(True, "exclusive", "/a/lock-1", b"ann", Stat(1, 1, 0, 0, 0, 0, 0, 31, 3, 0, 1))
STATUS = LockStatus("/a", (HOLDER,), 244_000, below=(LockStatus("/a/b", (HOLDER,), 244_000),))


def print_status(monkeypatch: pytest.MonkeyPatch, *, is_terminal: bool, as_json: bool) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    printer = Printer(as_json=as_json)
    printer(STATUS)
    printer.flush()


def test_a_terminal_shows_the_label(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    print_status(monkeypatch, is_terminal=True, as_json=False)
    line = r"holds   exclusive  requested [-\d]+ [:\d]+[-+]\d\d:\d\d +4m04s ago  session 0x1f  ann"
    assert len(re.findall(line, capfd.readouterr().out)) == 2


@pytest.mark.parametrize(("is_terminal", "as_json"), [(False, False), (False, True), (True, True)])
def test_pipes_and_json_have_no_label(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], is_terminal: bool, as_json: bool
) -> None:
    print_status(monkeypatch, is_terminal=is_terminal, as_json=as_json)
    output = capfd.readouterr().out
    assert output == encode_result(STATUS, as_json=as_json).decode()
    assert "requested" not in output
