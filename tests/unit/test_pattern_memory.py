"""Regular expressions that read users' text keep no backtracking state for each character."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable
from functools import partial

import pytest

from coord.cli.quoting import split
from coord.config import java_options, properties
from coord.security import jaas
from coord.state.acl import is_distinguished_name
from coord.wire.paths import is_valid

WORD = "a" * 20_000
CASES = {
    "plain word": (partial(split, semicolons=True), WORD),
    "blanks": (split, " " * len(WORD) + "a"),
    "escaped quote": (split, f'"\\"{WORD}"'),
    "text after a quote": (split, f"'a'{WORD}"),
    "property": (lambda text: list(properties.parse(text)), WORD),
    "rules": (java_options._RULES.match, f"({WORD})s/{WORD}//{WORD}"),
    "jaas": (jaas._TOKEN.match, f'"{WORD}"'),
    "x509": (is_distinguished_name, f'CN={WORD},O="{WORD}"'),
    "path": (is_valid, "/a" * len(WORD)),
}


@pytest.mark.parametrize(("parse", "text"), CASES.values(), ids=list(CASES))
def test_parsing_needs_only_a_few_copies_of_the_text(parse: Callable[[str], object], text: str) -> None:
    assert parse(text)  # also compiles the pattern
    tracemalloc.start()
    try:
        parse(text)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 10 * len(text)


@pytest.mark.parametrize("word", ['a"b', "a'b", "\\b", "a\\"])
def test_a_partly_matched_repetition_loses_no_text(word: str) -> None:
    assert split(f"set {word} c", semicolons=True)[0].words == ["set", word, "c"]
