"""A program written for a released version goes on working."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.repository.released.public_api import broken, described

RELEASED = sorted((Path(__file__).parent / "released").glob("*.json"))

NOT_FOR_PROGRAMS = {
    **dict.fromkeys(["Guard.__init__", "LiveSession.__init__", "Item.__init__"], "coord makes them"),
    **dict.fromkeys(["Watch.fired", "Watch.resynced", "Watch.session_ended"], "coord calls them"),
}
"""What has a public name without being of use to anybody but coord, and why."""


@pytest.mark.parametrize("released", RELEASED, ids=lambda path: path.stem)
def test_nothing_is_gone_that_programs_use(released: Path) -> None:
    before = json.loads(released.read_text())
    assert len(before) > 3000
    used = {name: entry for name, entry in before.items() if not name.endswith(tuple(NOT_FOR_PROGRAMS))}
    assert broken(used, described()) == []


@pytest.mark.parametrize(
    ("after", "fault"),
    [
        ([["path", "POSITIONAL_OR_KEYWORD", False], ["acl", "KEYWORD_ONLY", True]], ""),
        ([["path", "POSITIONAL_OR_KEYWORD", False], ["acl", "POSITIONAL_OR_KEYWORD", True]], ""),
        ([["path", "POSITIONAL_OR_KEYWORD", False]], "f: it takes no acl"),
        ([["path", "POSITIONAL_OR_KEYWORD", False], ["options", "VAR_KEYWORD", True]], ""),
        ([["path", "POSITIONAL_OR_KEYWORD", False], ["acl", "KEYWORD_ONLY", False]], "f: acl must be given"),
        (
            [
                ["path", "POSITIONAL_OR_KEYWORD", False],
                ["acl", "KEYWORD_ONLY", True],
                ["x", "KEYWORD_ONLY", False],
            ],
            "f: x must be given, too",
        ),
        (
            [["path", "KEYWORD_ONLY", False], ["acl", "KEYWORD_ONLY", True]],
            "f: path was POSITIONAL_OR_KEYWORD, and is KEYWORD_ONLY",
        ),
        (None, "f: it cannot be called any more"),
    ],
)
def test_what_breaks_a_program_is_seen(after: object, fault: str) -> None:
    before = {"f": [["path", "POSITIONAL_OR_KEYWORD", False], ["acl", "KEYWORD_ONLY", True]]}
    found = broken(before, {"f": after})
    assert found[:1] == ([fault] if fault else [])
    assert broken(before, {}) == ["f is gone"]


def test_a_module_of_the_client_can_be_imported_first() -> None:
    """Its own imports must not ask `coord` for a name, which imports all public ones."""
    code = "import sys, coord.client.client; assert 'coord.public_names' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)
