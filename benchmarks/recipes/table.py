"""Prints the results of the recipes benchmark as a table, with the machine and the versions above it.

It uses rich if that is installed, and plain columns otherwise.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Final, Literal

from benchmarks.harness.output import format_number
from benchmarks.harness.sample import median_or_none


@dataclass(frozen=True)
class Measured:
    """One library's part of a row, with a value for each round (none if it failed or was not run)."""

    values: tuple[float, ...]
    cpu_each: float | None
    requests_each: float | None
    events_each: float | None
    failed: bool = False

    @property
    def median(self) -> float | None:
        return median_or_none(self.values)

    def as_json(self) -> dict[str, object]:
        return {
            "median": self.median,
            "rounds": list(self.values),
            "cpu_seconds_each": self.cpu_each,
            "requests_each": self.requests_each,
            "events_each": self.events_each,
            "failed": self.failed,
        }


@dataclass(frozen=True)
class Row:
    """One figure of a scenario. The counts are only in the first row of each scenario."""

    scenario: str
    figure: str
    unit: str
    sessions: int
    coord: Measured
    peer: Measured
    peer_name: str = "kazoo"

    def as_json(self) -> dict[str, object]:
        return {
            "scenario": self.scenario,
            "figure": self.figure,
            "unit": self.unit,
            "sessions": self.sessions,
            "coord": self.coord.as_json(),
            self.peer_name: self.peer.as_json(),
        }


COLUMNS: Final = (
    *(("", "scenario"), ("", "sessions"), ("", ""), ("", "coord"), ("", "peer"), ("", "")),
    *(("CPU ms", "coord"), ("each", "peer")),
    *(("requests", "coord"), ("each", "peer"), ("events", "coord"), ("each", "peer")),
)
"""The two heading lines of each column."""
WIDTH_MAX: Final = 200
LEFT: Final = {0, 2, 5}
"""The indexes of the left-aligned columns."""

EXPLANATION: Final = """\
CPU each: the client's CPU time per operation, which other processes hardly affect.
requests each: requests per operation; events each: watch events per operation.
no check: with Loss.EXPIRED, so that a grant on Apache ZooKeeper does not wait for a liveness check.
holder killed: from kill -9, with a session timeout of 10 s; coord's holder uses end_with_process="always".
sessions: connections of each library, shared evenly by the contenders (tasks in coord, threads in kazoo).
first N of M queued: N waiters are timed; the rest of the queue consists of znodes without a task or thread.
not run: kazoo would need minutes for this queue, or filelock is not installed.
"""


def show(rows: Sequence[Row], facts: dict[str, str]) -> None:
    """Print the facts and the table."""
    for name, fact in facts.items():
        print(f"{name + ':':10}{fact}")
    print()
    (_show_rich if find_spec("rich") else _show_plain)([_cells(row) for row in rows])
    print(EXPLANATION, end="")


def _cells(row: Row) -> list[str]:
    return [
        f"{row.scenario} {row.figure}".strip(),
        str(row.sessions),
        row.unit,
        _result(row.coord),
        _result(row.peer),
        row.peer_name,
        _number(_milli(row.coord.cpu_each)),
        _number(_milli(row.peer.cpu_each)),
        _number(row.coord.requests_each),
        _number(row.peer.requests_each),
        _number(row.coord.events_each),
        _number(row.peer.events_each),
    ]


def _result(measured: Measured) -> str:
    return _number(measured.median, otherwise="failed" if measured.failed else "not run")


def _milli(seconds: float | None) -> float | None:
    return None if seconds is None else seconds * 1000


def _number(value: float | None, otherwise: str = "") -> str:
    return otherwise if value is None else format_number(value)


def _show_rich(lines: Sequence[Sequence[str]]) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table

    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for number, headings in enumerate(COLUMNS):
        justify: Literal["left", "right"] = "left" if number in LEFT else "right"
        table.add_column("\n".join(headings), justify=justify, no_wrap=True)
    for line in lines:
        table.add_row(*line)
    # rich does not know the width of a file or a pipe, so use one that fits everything.
    Console(width=None if sys.stdout.isatty() else WIDTH_MAX).print(table)


def _show_plain(lines: Sequence[Sequence[str]]) -> None:
    every = [*([heading[line] for heading in COLUMNS] for line in (0, 1)), *lines]
    widths = [max(len(line[number]) for line in every) for number in range(len(COLUMNS))]
    for line in every:
        cells = [
            cell.ljust(width) if number in LEFT else cell.rjust(width)
            for number, (cell, width) in enumerate(zip(line, widths, strict=True))
        ]
        print("  ".join(cells).rstrip())
    print()
