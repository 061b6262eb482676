"""Runs every procedure of the runbook as written, each on a new static and a new joined ensemble.

The caption of a console block names the kinds of ensemble that it applies to.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.repository.docs.documents import ROOT, Block, Page, blocks, commands

RUNBOOK = ROOT / "docs" / "howto" / "recovery.md"
TEXT = RUNBOOK.read_text(encoding="utf-8")
SETUP, *PROCEDURES = dict.fromkeys(block.title for block in blocks(TEXT))
KINDS = ("static", "joined")


def steps(section: str, kind: str) -> list[Block]:
    """Return the blocks of a section that apply to this kind of ensemble, all for one terminal."""
    return [
        replace(block, options={"caption": kind}) if block.language == "console" else block
        for block in blocks(TEXT)
        if block.title == section and (block.language != "console" or kind in block.caption.split())
    ]


def test_no_block_is_left_out() -> None:
    captions = {(block.language, block.caption) for block in blocks(TEXT)}
    consoles = {("console", caption) for caption in (*KINDS, "static or joined")}
    assert captions == {*consoles, ("properties", "zoo.cfg")}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("procedure", PROCEDURES)
def test_a_procedure_ends_by_reading_the_data(procedure: str, kind: str) -> None:
    *_, last = commands(steps(procedure, kind)[-1].text)
    assert " get /" in last.text
    assert last.expected.strip().isdecimal()


@pytest.mark.nightly
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("procedure", PROCEDURES)
def test_a_procedure_works_as_written(procedure: str, kind: str, tmp_path: Path) -> None:
    with Page(TEXT, "recovery", tmp_path, hosts="") as page:
        for block in (*steps(SETUP, kind), *steps(procedure, kind)):
            try:
                page.run(block)
            except Exception as error:
                error.add_note(f"{RUNBOOK.name}:{block.line}; the servers' logs are in {tmp_path}")
                raise
