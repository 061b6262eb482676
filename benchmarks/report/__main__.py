"""``python -m benchmarks.report``: generates the charts and tables of the manual from stored results.

The results in ``benchmarks/data`` come from ``python -m benchmarks.server --json``. This module chooses and
formats the figures of each chart, `svg` draws the charts, and `tables` writes the tables. The output depends
only on the data, which includes the machine, the versions and the date. Figures are rounded only for display.

Synopsis::

    python -m benchmarks.report  # writes docs/images/bench-*.svg, and the tables of `DOCUMENTS`
    python -m benchmarks.report --data DIR --into DIR --documents FILE
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness.servers import Flavour
from benchmarks.report.svg import Chart, Group, Panel, draw
from benchmarks.report.tables import Data, by_encryption, not_ahead, source, with_figures

BENCHMARKS: Final = Path(__file__).parents[1]
DATA: Final = BENCHMARKS / "data"
IMAGES: Final = BENCHMARKS.parent / "docs" / "images"
FILES: Final = {"Three members": "server-3.json", "One server": "server-1.json"}
TLS_FILE: Final = "server-tls.json"
DOCUMENTS: Final = (BENCHMARKS.parent / "docs" / "explanation" / "performance.md",)
"""The pages that contain generated tables."""


def read(directory: Path) -> tuple[dict[str, Data], dict[str, Data]]:
    """The stored data by the headings of their panels, and those of clients with TLS. Raises `OSError`."""
    runs = {heading: json.loads((directory / name).read_text("utf-8")) for heading, name in FILES.items()}
    return runs, by_encryption(json.loads((directory / TLS_FILE).read_text("utf-8")))


def charts(runs: Mapping[str, Data], tls: Mapping[str, Data]) -> dict[str, str]:
    """The charts by their file names, from what `read` returns."""
    return {
        "bench-throughput.svg": draw(
            _by_row(runs, "rates", "Operations per second", "Longer bars are better", _rate)
        ),
        "bench-latency.svg": draw(
            _by_row(runs, "p99_us", "Latency, 99th percentile", "Shorter bars are better", _time)
        ),
        "bench-footprint.svg": draw(_footprint(runs)),
        "bench-tls.svg": draw(
            _by_row(tls, "rates", "Operations per second, clients with TLS", "Longer bars are better", _rate)
        ),
    }


def _by_row(
    runs: Mapping[str, Data], figure: str, title: str, hint: str, format_value: Callable[[float], str]
) -> Chart:
    panels = []
    for heading, data in runs.items():
        sides = list(data["sides"].values())
        groups = [
            _group(title_of_row, [median(side[figure][title_of_row]) for side in sides], format_value)
            for title_of_row in sides[0][figure]
        ]
        panels.append(Panel(heading, groups, _ratio(data)))
    legend = "50x20: 50 connections with 20 requests in flight on each"
    return Chart(
        title, f"{hint}; each pair has its own scale. {legend}.", _series(runs), panels, source(runs)
    )


def _footprint(runs: Mapping[str, Data]) -> Chart:
    panels = []
    for heading, data in runs.items():
        sides = list(data["sides"].values())
        groups = [
            _group("startup time", [median(side["start_seconds"]) for side in sides], _seconds),
            _group("largest memory", [median(side["memory_bytes"]) for side in sides], _megabytes),
        ]
        kills = len(sides[0]["failover_seconds"])
        if kills:
            waits = [side["failover_seconds"] for side in sides]
            groups.append(_group("failover, median", [median(seconds) for seconds in waits], _seconds))
            groups.append(
                _group(f"failover, worst of {kills}", [max(seconds) for seconds in waits], _seconds)
            )
        panels.append(Panel(heading, groups, _ratio(data)))
    subtitle = (
        "Shorter bars are better; each pair has its own scale. "
        "Failover: from the leader's kill -9 to a client's next acknowledged write."
    )
    return Chart("Start, memory, failover", subtitle, _series(runs), panels, source(runs))


def _group(label: str, values: Sequence[float], format_value: Callable[[float], str]) -> Group:
    ratio = f"×{_digits(values[0] / values[1], 2)}" if len(values) > 1 and values[1] else ""
    return Group(label, values, [format_value(value) for value in values], ratio)


def _ratio(data: Data) -> str:
    return "coord : ZooKeeper" if len(data["sides"]) > 1 else ""


def _series(runs: Mapping[str, Data]) -> list[str]:
    return [Flavour(kind).full_name for kind in next(iter(runs.values()))["sides"]]


# -- the format of figures ------------------------------------------------------------------------------


def _digits(value: float, count: int) -> str:
    """`count` significant digits, but at least all digits before the point."""
    integer_digits = len(str(int(value))) if value >= 1 else 0
    return f"{value:,.{max(0, count - integer_digits)}f}"


def _rate(value: float) -> str:
    return f"{value:,.0f}"


def _time(microseconds: float) -> str:
    if microseconds < 1000:
        return f"{microseconds:.0f} µs"
    return f"{_digits(microseconds / 1000, 3)} ms"


def _seconds(value: float) -> str:
    return f"{value:.2f} s"


def _megabytes(value: float) -> str:
    return f"{value / 1e6:,.0f} MB"


def main(argv: Sequence[str]) -> int:
    """Draw the charts, and return the exit status.

    The rows in which coord is not ahead go to standard error, for the section "Where coord is behind".
    """
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.report", description="Draw the stored figures."
    )
    parser.add_argument("--data", type=Path, default=DATA, metavar="DIR")
    parser.add_argument("--into", type=Path, default=IMAGES, metavar="DIR")
    parser.add_argument("--documents", type=Path, nargs="*", default=DOCUMENTS, metavar="FILE")
    options = parser.parse_args(argv)
    try:
        runs, tls = read(options.data)
    except OSError as error:
        print(f"benchmarks: {error}: python -m benchmarks.server --json writes it", file=sys.stderr)
        return 1
    for name, picture in charts(runs, tls).items():
        (options.into / name).write_text(picture, encoding="utf-8")
        print(options.into / name)
    for document in options.documents:
        document.write_text(with_figures(document.read_text("utf-8"), runs, tls), encoding="utf-8")
        print(document)
    print(not_ahead(runs) + not_ahead(tls, footprint=False), end="", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
