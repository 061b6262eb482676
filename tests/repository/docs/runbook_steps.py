"""Reads the numbered steps of the runbook, and the machines and the kind of members that each applies to."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from tests.repository.docs.documents import ROOT, Block, blocks

TEXT = (ROOT / "docs" / "howto" / "recovery.md").read_text(encoding="utf-8")
REPEATABLE = re.compile(
    r"(COORD_AUTH=\S+ )?coord --server .* (members$|config$|reconfig |get |set )|journalctl "
)
"""Commands that an operator repeats until they show the expected result."""


@dataclass(frozen=True)
class Step:
    number: int
    text: str
    block: Block

    def applies_to(self, kind: str) -> bool:
        marker = re.match(r"\*\*(Static|Joined)\.\*\*", self.text)
        return marker is None or marker[1].lower() == kind

    @property
    def machines(self) -> list[str]:
        """A step that names no machine can run anywhere."""
        named = re.search(r"\b[Oo]n ((?:`zk\d`(?:, | and )?)+)", self.text)
        return re.findall(r"zk\d", named[1]) if named else ["zk1"]


def steps_of(section: str) -> Iterator[Step]:
    for block in blocks(TEXT):
        if block.title == section:
            before = "\n".join(TEXT.splitlines()[: block.line - 1])
            *_, start = re.finditer(r"^(\d+)\. ", before, re.MULTILINE)
            yield Step(int(start[1]), " ".join(before[start.end() :].split()), block)
