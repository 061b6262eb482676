"""Builds regular expressions that need little memory for a long text. Sans-I/O."""

from __future__ import annotations


def repeated(pattern: str, quantifier: str = "*") -> str:
    """Return an expression that repeats `pattern` with ``*`` or ``+``, and never backtracks.

    An ordinary repeat of a group keeps up to 300 bytes for each repetition, and a possessive one matches
    wrongly before Python 3.11.5 (CPython issue 106052). The inner atomic group frees that memory regularly.
    """
    return f"(?>(?>(?:{pattern}){{1,256}}){quantifier})"
