"""The rules that the server and the offline commands must follow, whatever the operator does."""

from __future__ import annotations

from enum import StrEnum


class Rule(StrEnum):
    """Each rule has the name of its violation."""

    SILENT = "SILENT"
    """A server serves every acknowledged write, unless a command has reported a loss."""
    ERASED = "ERASED"
    """No start and no command erases the last copy of a write."""
    NO_ADVICE = "NO-ADVICE"
    """A refusal says what to do, and has no traceback."""
    BAD_ADVICE = "BAD-ADVICE"
    """The advice leads to a server that has every write that still exists on some volume."""
    REFUSED = "REFUSED"
    """No start and no command fails if every volume is mounted and every file is in its place."""


class Violation(Exception):
    def __init__(self, rule: Rule, situation: str, details: str) -> None:
        super().__init__(f"{rule} in {situation}: {details}")
        self.rule = rule
        self.kind = f"{rule} in {situation}"
        """The part of the message that stays the same while a sequence is shrunk."""
