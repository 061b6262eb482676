"""An operator who copies the manual's examples or the files in contrib/ exposes no password and no data."""

from __future__ import annotations

import re

import pytest

from tests.repository.docs.documents import ROOT, blocks

PAGES = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
SHIPPED_FILES = [file for file in (ROOT / "contrib").rglob("*") if file.is_file()]

UNSAFE_LINES = {
    "a password in the process list": r"--auth[ =](digest|sasl):|--from-literal|curl .*Authorization",
    "a download that replaces a backup with an error": r"curl .*commands/snap",
    "a word that lets every client force an election": r"(?i)whitelist(=|: )\S*ydld",
}


@pytest.mark.parametrize("danger", UNSAFE_LINES)
def test_no_example_is_unsafe(danger: str) -> None:
    found = [
        f"{file.relative_to(ROOT)}: {line}"
        for file in PAGES + SHIPPED_FILES
        for line in file.read_text(encoding="utf-8").splitlines()
        if re.search(UNSAFE_LINES[danger], line)
    ]
    assert found == []


@pytest.mark.parametrize(("page", "name"), [("backup.md", "before.cfg"), ("recovery.md", "rescue.cfg")])
def test_a_temporary_server_with_restored_data_listens_on_loopback(page: str, name: str) -> None:
    text = (ROOT / "docs" / "howto" / page).read_text(encoding="utf-8")
    [settings] = [block.text for block in blocks(text) if block.caption == name or f"> {name}" in block.text]
    assert "clientPortAddress=127.0.0.1" in settings
