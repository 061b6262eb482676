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


def figures_of(row: str) -> list[float]:
    """Return the number with which each of a table row's first two values begins."""
    numbers = re.findall(r"(?<= \| )[\d,.]+", row)
    return [float(number.replace(",", "")) for number in numbers[:2]]


def test_its_figures_are_the_measured_ones_with_two_digits() -> None:
    titles = ["reads 50x1", "writes 50x1", "writes 1x1", "one path"]
    titles += ["Three members: failover time, median (worst)"]
    page = (ROOT / "docs/explanation/performance.md").read_text(encoding="utf-8").splitlines()
    measured = [figures_of(next(row for row in page if row.startswith(f"| {title} |"))) for title in titles]
    rounded = [[float(f"{figure:.2g}") for figure in row] for row in measured]
    rows = re.findall(r"^\| .* \| \d.*$", TEXT.partition("## Performance")[2], re.MULTILINE)
    assert [figures_of(row) for row in rows] == rounded


def test_the_help_opens_with_its_description() -> None:
    description = re.findall(r"^\*\*(.+)\*\*$", TEXT, re.MULTILINE)[0]
    assert " ".join(HELP.split("\n\n")[1].split()) == description


def test_it_links_to_the_manual() -> None:
    """The site's build fails for a page that no table of contents lists."""
    assert "](docs/index.md)" in TEXT
