"""What the console's search matches, and which part of a result it reports as the match."""

from __future__ import annotations

from typing import Any

import pytest

import coord
from coord.console.search import search

COMBINING = "cafe\N{COMBINING ACUTE ACCENT}"


async def results(zk: coord.Client, text: str, key: str) -> dict[str, str]:
    merged: dict[str, str] = {}

    async def emit(line: Any) -> None:
        merged.update(line.get(key, {}))

    await search(zk, {"text": text, "data": "1"}, emit)
    return merged


@pytest.mark.parametrize(
    ("text", "stored"),
    [
        ("cafe", "café"),
        ("café", "CAFE"),
        ("café", COMBINING),
        (COMBINING, "café"),
        ("strasse", "Straße"),
        ("viet", "Việt"),
        ("istanbul", "İstanbul"),
        ("한글", "한글"),
    ],
)
async def test_case_and_accents_are_ignored(zk: coord.Client, text: str, stored: str) -> None:
    await zk.create(f"/ß-{stored}-1")
    await zk.create("/data", f"ß {stored}".encode())
    assert await results(zk, text, "matched") == {f"/ß-{stored}-1": stored, "/data": stored}


@pytest.mark.parametrize(("text", "stored"), [("か", "が"), ("하", "한"), ("cafe", "cafa")])
async def test_other_letters_do_not_match(zk: coord.Client, text: str, stored: str) -> None:
    await zk.create(f"/{stored}", stored.encode())
    assert await results(zk, text, "matched") == {}


@pytest.mark.parametrize("before", ["ß", COMBINING])
async def test_an_excerpt_has_the_match_although_folding_changes_the_length(
    zk: coord.Client, before: str
) -> None:
    await zk.create("/data", f"{before * 200} needle {'x' * 200}".encode())
    assert " needle " in (await results(zk, "needle", "texts"))["/data"]
