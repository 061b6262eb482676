"""Finds a search term in a text, regardless of case and accents."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

_ACCENTS: Final = dict.fromkeys(range(0x300, 0x370))
"""The combining marks of Latin, Greek and Cyrillic letters. The marks of other scripts are significant."""
_LETTERS: Final = (*range(0xC0, 0x500), *range(0x1E00, 0x2000))
"""The blocks that have the accented letters of those scripts."""
_PLAIN: Final = {char: unicodedata.normalize("NFD", char).translate(_ACCENTS) for char in map(chr, _LETTERS)}
_ACCENTED: Final = re.compile(f"[{''.join(char for char, plain in _PLAIN.items() if char != plain)}]")


def fold(text: str) -> str:
    """Remove case and accents. Each character is folded independently of its neighbors."""
    folded = text.casefold()
    return folded if folded.isascii() else _ACCENTED.sub(lambda match: _PLAIN[match[0]], folded)


def find(text: str, folded_term: str) -> slice | None:
    """Return the position of the first match in `text`, or None."""
    start = fold(text).find(folded_term)
    if start < 0:
        return None
    last = _original_offset(text, start + len(folded_term) - 1)
    end = last + 1
    while end < len(text) and ord(text[end]) in _ACCENTS:
        end += 1
    return slice(_original_offset(text, start), end)


def _original_offset(text: str, folded_offset: int) -> int:
    """Find the character from which this offset of the folded text stems, with a binary search."""
    start, end = 0, len(text)
    while end - start > 1:
        middle = (start + end) // 2
        length = len(fold(text[start:middle]))
        if length <= folded_offset:
            folded_offset -= length
            start = middle
        else:
            end = middle
    return start
