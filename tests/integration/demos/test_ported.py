"""The command line of the kazoo demos: both versions, one version, and the error if kazoo is missing."""

from __future__ import annotations

import subprocess
import sys

import pytest

from demos.__main__ import main

SHOWN = {
    "kazoo_job": ["anna is charged", "bert is charged", "carl is charged"],
    "kazoo_service": ["round 1", "round 2", "round 3"],
    "kazoo_config": ["{'batch': 50}, workers: host1"],
}


@pytest.mark.parametrize("name", SHOWN)
def test_both_versions_print_the_same(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([name]) == 0
    lines = [line.strip().partition(" of term")[0] for line in capsys.readouterr().out.splitlines()]
    assert lines == ["with kazoo:", *SHOWN[name], "with coord:", *SHOWN[name]]


def test_one_version_can_be_chosen(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["kazoo_job", "--with", "coord"]) == 0
    assert capsys.readouterr().out.startswith("with coord:\n  anna is charged\n")


@pytest.mark.slow
def test_without_kazoo_there_is_one_line_of_error() -> None:
    code = (
        "import sys; sys.modules['kazoo'] = None\nfrom demos.__main__ import main\n"
        f"for name in {list(SHOWN)}: print(main([name]), main([name, '--with', 'coord']))"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert result.stderr == "".join(
        f"coord demo {name}: kazoo is not installed: pip install kazoo, or choose --with coord\n"
        for name in SHOWN
    )
    lines = result.stdout.splitlines()
    assert lines.count("1 0") == len(SHOWN)  # the exit statuses of each pair
    assert all(f"  {shown[0]}" in result.stdout for shown in SHOWN.values())
