"""The lines of `coord status`, as text and as JSON. Sans-I/O."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from coord.tools.formats import counted, first_of, printable
from coord.tools.locks.contenders import ContenderStatus

FAULT_STATES: Final = ("failed", "abandoned", "not served")
"""A healthy system has no line with one of these states."""
RANKED_STATES: Final = (*FAULT_STATES, "paused", "waiting")
"""These come first, in this order. The other states are "held", "running", "in use" and "idle"."""

DESCRIPTION_CHARACTERS: Final = 120
"""A client's data can be long, so a summary shows only this much of its description."""
PATH_COLUMN_MAX: Final = 40
"""A longer path does not widen the column of the other lines."""


@dataclass(frozen=True)
class StatusLine:
    state: str
    kind: str
    path: str
    summary: str
    details: Mapping[str, Any] = field(default_factory=dict)
    """The figures and clients of the summary, for JSON."""
    command: str = ""
    """The command that shows more, if there is one."""
    uses_parent: bool = False
    """Whether the parent of `path` belongs to the recipe, too, as that of a timetable's job does."""

    @property
    def is_fault(self) -> bool:
        return self.state in FAULT_STATES

    @property
    def order(self) -> tuple[int, str]:
        rank = RANKED_STATES.index(self.state) if self.state in RANKED_STATES else len(RANKED_STATES)
        return rank, self.path

    def json(self) -> dict[str, Any]:
        return {
            "state": self.state.replace(" ", "_"),
            "kind": self.kind.replace(" ", "_"),
            "path": self.path,
            "summary": self.summary,
            "command": self.command or None,
            "details": dict(self.details),
        }


@dataclass(frozen=True)
class StatusReport:
    """The recipes below `path` at the Unix time `now_ms`, and the subtrees that could not be read."""

    path: str
    now_ms: int
    lines: Sequence[StatusLine]
    hidden: Sequence[str]

    def text(self) -> str:
        advice = "ACLs hide any recipes here; use credentials that may read them"
        lines = [*self.lines, *(StatusLine("hidden", "unknown", path, advice) for path in self.hidden)]
        if not lines:
            return printable(f"no recipe is in use at or below {self.path}")
        state_width = max(len(line.state) for line in lines)
        kind_width = max(len(line.kind) for line in lines)
        path_width = min(max(len(line.path) for line in lines), PATH_COLUMN_MAX)
        rows = []
        for line in lines:
            head = f"{line.state:{state_width}}  {line.kind:{kind_width}}  {line.path:{path_width}}"
            more = f"; see `{line.command}`" if line.command else ""
            rows.append(printable(f"{head}  {line.summary}{more}"))
        return "\n".join(rows)

    def json(self) -> dict[str, Any]:
        return {
            "path": self.path,
            "time_ms": self.now_ms,
            "recipes": [line.json() for line in self.lines],
            "hidden": list(self.hidden),
        }


def command_line(*words: str) -> str:
    return shlex.join(["coord", *words])


def describe_clients(clients: Sequence[ContenderStatus], shown: int) -> str:
    """Describe the first `shown` different clients, and count the rest."""
    return first_of((shortened(client.description) for client in clients), shown)


def permits(count: int, limit: int | None) -> str:
    return counted(count, "permit") if limit is None else f"{count} of {counted(limit, 'permit')}"


def shortened(text: str) -> str:
    """Omit the middle of a long text. The end of a client's description has its process and its session."""
    half = DESCRIPTION_CHARACTERS // 2
    return text if len(text) <= DESCRIPTION_CHARACTERS else f"{text[:half]}…{text[-half:]}"
