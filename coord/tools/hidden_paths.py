"""Names the znodes that ACLs have kept a search from reading, so that its result does not look complete."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from coord.tools.formats import printable
from coord.wire.paths import ancestors_of

HIDDEN_PATHS_SHOWN: Final = 3
JSON_PATHS_MAX: Final = 20


def topmost(paths: Iterable[str]) -> list[str]:
    """Return the sorted `paths` without those that are below another one."""
    unique = set(paths)
    return sorted(path for path in unique if unique.isdisjoint(ancestors_of(path)))


def hidden_warning(subject: str, hidden: Sequence[str]) -> str:
    """Return a command's warning. `subject` is what it has searched for, such as "locks"."""
    shown = ", ".join(map(printable, hidden[:HIDDEN_PATHS_SHOWN]))
    more = f" and {len(hidden) - HIDDEN_PATHS_SHOWN} more" if len(hidden) > HIDDEN_PATHS_SHOWN else ""
    return f"warning: ACLs hide any {subject} at or below {shown}{more}; use credentials that may read them"


def paths_json(field: str, paths: Iterable[str]) -> dict[str, Any]:
    """Return ``{field: {"paths": the first paths, "total": count}}``, or {} if there are no paths."""
    roots = topmost(paths)
    if not roots:
        return {}
    return {field: {"paths": roots[:JSON_PATHS_MAX], "total": len(roots)}}
