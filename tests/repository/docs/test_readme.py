"""The README is short and true: its programs run, its figures were measured, it links to the manual."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from coord.cli.static_help import HELP
from coord.internal.local_directory import AUTOSTART_MARKER
from tests.repository.docs.documents import blocks, run_python

ROOT = Path(__file__).parents[3]
TEXT = (ROOT / "README.md").read_text(encoding="utf-8")


@pytest.mark.smoke
def test_its_programs_run_more_than_once(tmp_path: Path) -> None:
    programs = [block.text for block in blocks(TEXT) if block.language == "python"]
    assert programs
    for code in 2 * programs:
        assert run_python(code.replace("local:", f"local:{tmp_path}"), "README.md")
    (tmp_path / "coord" / AUTOSTART_MARKER).unlink()  # which ends the server


def test_its_commands_are_found() -> None:
    """`coord` comes from the quick start's installation, so a reader needs neither `make` nor its .venv."""
    before, _, rest = TEXT.partition("## Run a server")
    section = rest.partition("\n## ")[0]
    assert "pip install '.[cli,admin]'" in before
    assert "\ncoord serve" in section
    assert re.findall(r"\bmake \w+|\.venv", section) == []


def test_its_figures_are_the_measured_ones() -> None:
    section = TEXT.partition("## Performance")[2].partition("\n| [Locks per second]")[0]
    figures = re.findall(r"(?<=\| )\d[^|]*(?= \|)", section)  # every cell that starts with a digit
    measured = (ROOT / "docs/explanation/performance.md").read_text(encoding="utf-8")
    assert figures
    for figure in figures:
        whole_number = rf"(?<![\d,.]){re.escape(figure)}(?![,.]?\d)"
        assert re.search(whole_number, measured), f"{figure} is not on the performance page"


def test_its_lock_figures_are_the_measured_ones() -> None:
    measured = (ROOT / "docs/explanation/performance.md").read_text(encoding="utf-8")
    rows = re.findall(
        r"^\| (?:one path|new paths|8 contenders) \| (\S+) \| (\S+) \|$", measured, re.MULTILINE
    )
    assert len(rows) == 3
    assert re.findall(r"(\S+) \| (\S+) \|\n", TEXT.partition("| [Locks per second]")[2]) == rows


def test_the_help_opens_with_its_description() -> None:
    description = re.findall(r"^\*\*(.+)\*\*$", TEXT, re.MULTILINE)[0]
    assert " ".join(HELP.split("\n\n")[1].split()) == description


def test_it_links_to_the_manual() -> None:
    """The site's build fails for a page that no table of contents lists."""
    assert "](docs/index.md)" in TEXT
