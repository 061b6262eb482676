"""Checks for all commands: JSON output with one object in each line, and a help text."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import click
import pytest

from coord.__main__ import PROGRAMS, main
from coord.cli import static_help
from coord.cli.command_line import cli
from docs import reference_pages
from tests.integration.cli.results import Coord, Ran
from tests.support.waiting import WAIT_SECONDS, wait_until

LINES = {
    "create": ["create /json/new x", "create -s /json/n-"],
    "get": ["get /json", "get -s /json", "get --raw /json"],
    "set": ["set -s /json x"],
    "ls": ["ls /json", "ls -s /json", "ls -R /json"],
    "stat": ["stat /json"],
    "delete": [],
    "deleteall": [],
    "getAcl": ["getAcl /json", "getAcl -s /json"],
    "setAcl": ["setAcl -s /json world:anyone:cdrwa", "setAcl -s -R /json world:anyone:cdrwa"],
    "sync": ["sync /json"],
    "getEphemerals": ["getEphemerals /"],
    "getAllChildrenNumber": ["getAllChildrenNumber /json"],
    "setquota": [],
    "listquota": [],
    "delquota": [],
    "whoami": ["whoami"],
    "addauth": [],
    "multi": ["multi 'set -s /json y; check /json'"],
    "tree": ["tree /json"],
    "export": ["export /json"],
    "import": ["import -n --on-conflict skip {file}"],
    "queue": ["queue /json --layout curator --limit 1"],
    "members": ["members"],
    "yield": [],
    "config": [],
    "reconfig": [],
    "backup": [],
    "raise-tokens": [],
    "version": ["version"],
}
"""Commands without a line here print nothing, or nothing with a standalone server. (For a backup see
`test_backup`.)"""
COMMANDS = sorted(cli.all_commands().keys() - PROGRAMS)


@pytest.mark.sampled
@pytest.mark.parametrize("command", sorted(LINES))
def test_json_has_one_object_per_line(
    command: str, ok: Coord, tmp_path_factory: pytest.TempPathFactory
) -> None:
    if "json" not in ok("ls /"):
        ok("create /json data")
    file = tmp_path_factory.mktemp("json") / "file"
    ok(f"export -o {file} /json")
    for line in LINES[command]:
        printed = ok(f"--json {line.format(file=file)}").splitlines()
        assert printed
        assert all(isinstance(json.loads(text), dict) for text in printed)
    ok("deleteall /json")


@pytest.mark.sampled
@pytest.mark.parametrize("command", COMMANDS)
def test_help_has_a_first_line_that_is_not_cut_off(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([command, "--help"]) == 0
    assert f"Usage: coord {command}" in capsys.readouterr().out
    assert main(["help"]) == 0
    line = next(line for line in capsys.readouterr().out.splitlines() if line.startswith(f"  {command} "))
    assert not line.endswith("...")


def test_the_static_help_equals_clicks_help() -> None:
    """If this fails, run ``python -m docs.reference_pages``."""
    context = click.Context(cli, info_name="coord", terminal_width=80, **cli.context_settings)
    assert cli.get_help(context).rstrip() == static_help.HELP.rstrip()


def test_an_outdated_static_help_is_generated_again() -> None:
    source = reference_pages.STATIC_HELP.read_text(encoding="utf-8")
    outdated = source.replace("Create a znode", "Make a znode")
    assert outdated != source
    assert reference_pages.with_current_help(outdated) == source


def test_the_help_and_the_version_need_neither_trio_nor_click() -> None:
    code = "import sys, coord.__main__ as c; c.main(['--help']); c.main(['--version'])"
    code += "; sys.exit(bool({'trio', 'click'} & sys.modules.keys()))"
    subprocess.run([sys.executable, "-c", code], check=True, stdout=subprocess.DEVNULL)


def test_the_short_help_names_every_command_on_one_screen(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    text = capsys.readouterr().out
    assert len(text.splitlines()) <= 40
    assert max(map(len, text.splitlines())) <= 80
    assert "Run a command while holding a lock." in text
    assert set(cli.all_commands()) <= set(text.replace(",", " ").split())
    assert main([]) == 2
    assert capsys.readouterr() == (text, "")


def test_sections_of_the_help_are_in_order(capsys: pytest.CaptureFixture[str]) -> None:
    main(["help"])
    text = capsys.readouterr().out
    places = [
        text.index(f"\n{section}:") for section in ("Everyday commands", "Znodes", "Servers", "Options")
    ]
    assert places == sorted(places)
    assert "\nEveryday commands:\n  serve " in text


def test_a_standalone_server_has_no_members(run: Callable[[str], Ran], server: str) -> None:
    ran = run("config")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err == f"coord: {server} has no list of members: a standalone server has none\n"


def test_version_is_printed_without_a_server(closed_address: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--server", closed_address, "--json", "version"]) == 0
    assert list(json.loads(capsys.readouterr().out)) == ["version"]


CLOSED = "the closed address"


@pytest.mark.slow
@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="needs Linux' /proc")
@pytest.mark.parametrize(
    "words", [["--server", CLOSED, "get", "/"], ["set", "-f", "-", "/a"], ["import", "-"]]
)
def test_ctrl_c_while_it_waits(command: list[str], words: list[str], closed_address: str) -> None:
    """It waits for a server, or for its standard input."""
    words = [closed_address if word == CLOSED else word for word in words]
    with subprocess.Popen(
        [*command, *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stderr is not None
        wait_until(lambda: process.poll() is not None or _catches_sigterm(process.pid))
        process.send_signal(signal.SIGINT)
        assert process.wait(WAIT_SECONDS) == 130
        assert process.stderr.read() == b""


def _catches_sigterm(pid: int) -> bool:
    """Whether the process handles SIGTERM. Python does not do this by itself, so the command is running
    then."""
    caught = re.search(r"SigCgt:\s*(\w+)", Path(f"/proc/{pid}/status").read_text())
    return caught is not None and bool(int(caught[1], 16) & 1 << (signal.SIGTERM - 1))
