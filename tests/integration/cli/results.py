"""The result of a command, and the types of the fixtures that run commands."""

from __future__ import annotations

from collections.abc import Callable

Coord = Callable[[str], str]
Refused = Callable[[str], tuple[int, str]]


class Ran:
    """The exit code and output of a command."""

    def __init__(self, code: int, out: str, err: str) -> None:
        self.code = code
        self.out = out
        self.err = err
