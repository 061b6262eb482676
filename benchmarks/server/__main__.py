"""``python -m benchmarks.server``: compares coord with Apache ZooKeeper under the same load.

If ZooKeeper is not installed, only coord is measured. `benchmarks.server.measure` describes the method.

Synopsis::

    python -m benchmarks.server --members 3 --rounds 5 --json three.json
    python -m benchmarks.server --members 1 --only writes
    python -m benchmarks.server --members 1 --tls  # compares TLS clients with plain ones
"""

from __future__ import annotations

import argparse
import json
import os
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness.java import missing_zookeeper
from benchmarks.harness.output import machine, versions
from benchmarks.harness.servers import JAVA_OPTIONS, Implementation
from benchmarks.harness.warm_up import describe_shares
from benchmarks.server.measure import Results, add_load_options, chosen_loads, measure, with_tls

ROUNDS: Final = 5
KILLS: Final = 5


def main(argv: Sequence[str]) -> int:
    """Measure, print, and return the exit status."""
    options = _parser().parse_args(argv)
    kinds, rows = chosen_loads(options)
    if options.tls:
        rows = with_tls(row for row in rows if row.operation in ("get", "set"))
    load = os.getloadavg()[0]
    try:
        sides, names = measure(
            kinds, options.members, options.rounds, rows, options.kills, options.tries, quick=options.quick
        )
    except OSError as error:
        print(f"benchmarks: {error}", file=sys.stderr)
        return 1
    shares = [share for side in sides.values() for row in side.compiler_shares.values() for share in row]
    facts = {
        "command": " ".join(["python -m benchmarks.server", *argv]),
        "date": datetime.now(UTC).date().isoformat(),
        "versions": versions("coord", "trio", "cbor2") + _zookeeper_version(names),
        "machine": machine(),
        "load": f"{load:.1f} before the first round",
        "members": str(options.members),
        "rounds": f"the median of {options.rounds}, the servers taking turns",
        "warm-up": describe_shares(shares, quick=options.quick),
    }
    show(sides, facts)
    if not options.alone and (reason := missing_zookeeper()):
        print(f"coord alone: {reason}")
    if options.json:
        sides_as_json = {kind: asdict(side) for kind, side in sides.items()}
        text = json.dumps({**facts, "sides": sides_as_json}, indent=1)
        options.json.write_text(text + "\n", encoding="utf-8")
    return 0


def _zookeeper_version(names: Mapping[Implementation, str]) -> str:
    """The version of Apache ZooKeeper and its Java options; "" if it was not measured."""
    if Implementation.ZOOKEEPER not in names:
        return ""
    return (
        f" ZooKeeper {re.split('[-,]', names[Implementation.ZOOKEEPER])[0]} (java {' '.join(JAVA_OPTIONS)})"
    )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.server", description="Compare coord with Apache ZooKeeper."
    )
    add_load_options(parser, members=3)
    parser.add_argument("--rounds", type=int, default=ROUNDS, metavar="N", help=f"default: {ROUNDS}")
    parser.add_argument("--tls", action="store_true", help="reads and writes, plain and with TLS")
    parser.add_argument("--kills", type=int, default=KILLS, metavar="N", help=f"failovers; default: {KILLS}")
    parser.add_argument(
        "--tries", type=int, default=1, metavar="N", help="attempts per row if the CPU is busy"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all results to FILE")
    return parser


def show(sides: Mapping[Implementation, Results], facts: dict[str, str]) -> None:
    """Print the results: a line for each row, with the figures of the servers side by side."""
    for name, fact in facts.items():
        print(f"{name + ':':10}{fact}")
    figures = ("ops/s", "p50 us", "p99 us", "CPU us")
    ratios = (f"{' : '.join(sides):>26}", f"{'ops/s':>13}{'p99':>13}") if len(sides) > 1 else ("", "")
    print("\n" + " " * 20 + "".join(f"{kind:>40}" for kind in sides) + ratios[0])
    print(" " * 20 + "".join(f"{figure:>10}" for _ in sides for figure in figures) + ratios[1])
    for title in next(iter(sides.values())).rates:
        cells = [
            f"{median(values[title]):10,.0f}"
            for side in sides.values()
            for values in (side.rates, side.p50_us, side.p99_us, side.cpu_us)
        ]
        if len(sides) > 1:
            ours, theirs = sides.values()
            for numerator, denominator in ((ours.rates, theirs.rates), (ours.p99_us, theirs.p99_us)):
                cells.append(f"{median(numerator[title]) / median(denominator[title]):13.2f}")
        print(f"{title:20}" + "".join(cells))
    print()
    for kind, side in sides.items():
        print(f"{kind}: {_summary(side)}")


def _summary(side: Results) -> str:
    parts = [
        f"serves {median(side.start_seconds):.2f} s after its start",
        f"its largest member has {median(side.memory_bytes) / 1e6:.0f} MB after the load",
    ]
    if side.others:
        shares = [share for values in side.others.values() for share in values]
        parts.append(
            f"other programs used {median(shares):.0%} of the processors (at most {max(shares):.0%})"
        )
    if side.failover_seconds:
        waits = side.failover_seconds
        worst = f"at worst {max(waits):.2f} s, of {len(waits)}"
        parts.append(f"a write waits {median(waits):.2f} s for a new leader ({worst})")
    return "; ".join(parts)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
