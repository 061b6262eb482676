"""Formats stored benchmark results as Markdown tables, and inserts them between two comments in a page.

The text also names the machine, and every row in which coord is not ahead. Comparisons use the rounded
figures that are displayed, so a ratio of 1.00 does not count as ahead. This module does no file I/O.

Synopsis::

    text = with_figures(text, {"Three members": data, "One server": data})
    tls_text = with_figures(tls_text, by_encryption(data), footprint=False)
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, Final

from benchmarks.harness.servers import Implementation
from benchmarks.harness.warm_up import COMPILER_SHARE_MAX
from benchmarks.server.measure import FAILOVER, TLS
from coord.server.startup.recovery import PEER_WAIT_MS

Data = Mapping[str, Any]
"""The JSON output of one run of `benchmarks.server`."""

BEGIN: Final = "<!-- figures: begin; python -m benchmarks.report writes what follows -->"
END: Final = "<!-- figures: end -->"
_FOOTPRINT: Final = {
    "start_seconds": "startup time",
    "memory_bytes": "memory",
    "failover_seconds": "failover time",
}
_WITHOUT_TLS: Final = "Without TLS"
_WITH_TLS: Final = "With TLS"
_BOOTSTRAP_WAIT: Final = (
    f" (a new coord ensemble waits for {PEER_WAIT_MS / 1000:g} s on purpose, but a restarted one does not)"
)


def cold_rows(data: Data) -> list[str]:
    """Return the titles of ZooKeeper's rows that lack a low compiler share for one of their measurements."""
    side = data["sides"].get(Implementation.ZOOKEEPER)
    if side is None:
        return []
    shares = side.get("compiler_shares", {})
    measurements = side["rates"] | {FAILOVER: side["failover_seconds"]}
    return [
        title
        for title, values in measurements.items()
        if sum(share <= COMPILER_SHARE_MAX for share in shares.get(title, ())) < len(values)
    ]


def by_encryption(data: Data) -> dict[str, Data]:
    """Divide a run with `--tls` into two, by heading: its plain rows, and those with TLS."""
    return {_WITHOUT_TLS: _rows(data, encrypted=False), _WITH_TLS: _rows(data, encrypted=True)}


def _rows(data: Data, *, encrypted: bool) -> Data:
    sides = {}
    for kind, side in data["sides"].items():
        sides[kind] = dict(side)
        for figure in ("rates", "p99_us"):
            sides[kind][figure] = {
                title.removesuffix(TLS): values
                for title, values in side[figure].items()
                if title.endswith(TLS) == encrypted
            }
    return {**data, "sides": sides}


def with_figures(text: str, runs: Mapping[str, Data], *, footprint: bool = True) -> str:
    """Replace the figures in a document with the tables that `figures` returns.

    Raises `ValueError` unless each of the two comments is there exactly once, in order.
    """
    before, begin, rest = text.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not (begin and end) or BEGIN in rest or END in after:
        raise ValueError(f"no place for figures: {BEGIN} … {END}")
    new = figures(runs, footprint=footprint)
    return f"{before}{begin}\n\n{new}\n{end}{after}"


def figures(runs: Mapping[str, Data], *, footprint: bool = True) -> str:
    """Return the tables of `runs`. With `footprint`, include startup time, memory and failover."""
    parts = [_table(heading, data) for heading, data in runs.items()]
    if footprint:
        parts.append(_footprint_table(runs))

    return "\n".join([*parts, f"{source(runs)}.{_background_load(runs)}{_compilation(runs)}\n"])


def source(runs: Mapping[str, Data]) -> str:
    """The machine, the versions, the number of rounds and the date."""
    data = next(iter(runs.values()))
    rounds = len(data["sides"]["coord"]["start_seconds"])
    method = "from one round" if rounds == 1 else f"the medians of {rounds} rounds"
    versions = re.sub(r" (?=\w+ \d+\.\d)", ", ", data["versions"])  # a comma before each name
    return (
        f"The figures are {method}, measured on {data['date']} on one machine ({data['machine']}). "
        f"The versions were {versions}"
    )


def _background_load(runs: Mapping[str, Data]) -> str:
    """Describe how much CPU other programs used. Return "" if that was not measured."""
    shares = _cpu_shares(runs, "others")
    if not shares:
        return ""
    typical = round(100 * median(shares))
    highest = round(100 * max(shares))
    return f" The CPU share of other programs had a median of {typical} % and a maximum of {highest} %."


def _compilation(runs: Mapping[str, Data]) -> str:
    """State the highest compiler share. Return "" if no JVM was measured."""
    shares = _cpu_shares(runs, "compiler_shares")
    if not shares:
        return ""
    return f" The compiler threads used at most {100 * max(shares):.1f} % of a JVM's CPU time."


def _cpu_shares(runs: Mapping[str, Data], key: str) -> list[float]:
    """Return the CPU shares that are stored under `key`, for all runs, servers, rows and rounds."""
    sides = [side for data in runs.values() for side in data["sides"].values()]
    return [share for side in sides for row in side.get(key, {}).values() for share in row]


def _table(heading: str, data: Data) -> str:
    sides = list(data["sides"].values())
    # Rates vary between runs, so those of the run with TLS would contradict the main tables.
    has_rates = heading not in (_WITHOUT_TLS, _WITH_TLS) or len(sides) == 1
    names = [Implementation(kind).full_name for kind in data["sides"]]
    columns = [f"{heading}, operations per second", *names] if has_rates else [heading]
    if len(sides) > 1:
        columns += ["Throughput ratio", "p99 latency ratio"]
    lines = [columns, ["---", *["---:"] * (len(columns) - 1)]]
    for title in sides[0]["rates"]:
        cells = [f"{median(side['rates'][title]):,.0f}" for side in sides] if has_rates else []
        if len(sides) > 1:
            cells += [f"{_ratio(sides, figure, title):.2f}" for figure in ("rates", "p99_us")]
        lines.append([title, *cells])
    return _markdown_table(lines)


def _ratio(sides: Sequence[Data], figure: str, title: str) -> float:
    ours, theirs = (median(side[figure][title]) for side in sides)
    ratio: float = ours / theirs
    return round(ratio, 2)


def not_ahead(runs: Mapping[str, Data], *, footprint: bool = True) -> str:
    """List the rows in which coord is no better. `footprint`: include start time, memory and failover."""
    if any(len(data["sides"]) == 1 for data in runs.values()):
        return ""
    behind = []
    for heading, data in runs.items():
        sides = list(data["sides"].values())
        setup = heading[0].lower() + heading[1:]
        for title in sides[0]["rates"]:
            rate, p99 = (_ratio(sides, figure, title) for figure in ("rates", "p99_us"))
            deficits = [f"{rate:.2f} times the throughput"] * (rate <= 1)
            deficits += [f"{p99:.2f} times the p99 latency"] * (p99 >= 1)
            if deficits:
                behind.append(f"*{title}* ({setup}: {' and '.join(deficits)})")
        for figure, title in _FOOTPRINT.items() if footprint else ():
            if all(side[figure] for side in sides):
                ours, theirs = (median(side[figure]) for side in sides)
                if (ratio := round(ours / theirs, 2)) >= 1:
                    behind.append(f"*{title}* ({setup}: {ratio:.2f} times ZooKeeper's)")
    if not behind:
        headings = " and ".join(f"*{heading}*" for heading in runs)
        return f"coord is ahead in every row for {headings}.\n"
    return f"**coord is behind or level in:** {', '.join(behind)}.\n"


def _footprint_table(runs: Mapping[str, Data]) -> str:
    """The table of start time, memory and failover."""
    kinds = list(next(iter(runs.values()))["sides"])
    lines = [
        ["Measurement", *(Implementation(kind).full_name for kind in kinds)],
        ["---", *["---:"] * len(kinds)],
    ]
    for heading, data in runs.items():
        sides = [data["sides"][kind] for kind in kinds]
        remark = _BOOTSTRAP_WAIT if int(data["members"]) > 1 else ""
        lines += [
            [
                f"{heading}: startup time{remark}",
                *(f"{median(side['start_seconds']):.2f} s" for side in sides),
            ],
            [
                f"{heading}: memory",
                *(f"{median(side['memory_bytes']) / 1e6:,.0f} MB" for side in sides),
            ],
        ]
        waits = [side["failover_seconds"] for side in sides]
        if all(waits):
            cells = [f"{median(seconds):.2f} s ({max(seconds):.2f} s)" for seconds in waits]
            lines.append([f"{heading}: failover time, median (worst)", *cells])
    return _markdown_table(lines)


def _markdown_table(lines: Sequence[Sequence[str]]) -> str:
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)
