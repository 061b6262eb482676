"""Asks a guard for its state in both ways."""

from __future__ import annotations

from coord import CoordError, Guard


def ask(guard: Guard) -> tuple[bool, type[Exception] | None]:
    """Return whether the guard is lost, and what `ensure` raises."""
    try:
        guard.ensure()
    except CoordError as error:
        return guard.lost, type(error)
    return guard.lost, None
