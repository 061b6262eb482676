"""``python -m benchmarks.recipes``: compares coord's recipes with kazoo's, and with filelock.

`scenarios` defines the workloads, and `table` prints the results. Running against Apache ZooKeeper with
``--zookeeper`` or ``--server`` shows how much of the time is spent in the server. The ``local:`` scenarios
always start their own server.

- The libraries alternate, and the order is reversed between rounds, so that drift in the machine's speed
  affects both.
- If a sample raises an exception or exceeds `TIMEOUT_SECONDS`, the reason is printed, the table shows
  "failed", and the exit status is 1. Threads cannot be cancelled, so they may distort the rows that follow.

Synopsis::

    python -m benchmarks.recipes --quick
    python -m benchmarks.recipes --zookeeper --json figures.json
    python -m benchmarks.recipes --server 127.0.0.1:2181 --only lock
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shlex
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio

from benchmarks.harness.output import environment
from benchmarks.harness.sample import Sample, median_or_none
from benchmarks.harness.servers import add_server_options, chosen_server
from benchmarks.harness.warm_up import WarmUp
from benchmarks.recipes import with_coord, with_kazoo
from benchmarks.recipes.scenarios import FULL, QUICK, SESSIONS, UNTIL_FREE, Scenario, Sizes, scenarios
from benchmarks.recipes.table import Measured, Row, show

TIMEOUT_SECONDS: Final = 60.0
SESSION_SECONDS: Final = 120.0
"""Long enough that hardly any heartbeats are sent while requests are counted."""
ROUNDS: Final = 3
FILES_WANTED: Final = 10_000

Run = Callable[[], Awaitable[Sample]]


def main(argv: Sequence[str]) -> int:
    """Measure, print, and return the exit status."""
    parser = _parser()
    options = parser.parse_args(argv)
    sizes = QUICK if options.quick else FULL
    names = [scenario.name for scenario in scenarios(sizes)]
    for word in options.only:
        if not any(word in name for name in names):
            parser.error(f"--only expects a part of a scenario's name, got {word!r}: {'; '.join(names)}")
    if options.rounds < 1:
        parser.error(f"--rounds expects at least 1, got {options.rounds}")
    _raise_file_limit()
    load = os.getloadavg()[0]
    try:
        with chosen_server(options, quick=options.quick) as (hosts, warm_up):
            server, rows = trio.run(measure, hosts, warm_up, sizes, options.rounds, options.only)
    except OSError as error:
        print(f"benchmarks: {error}", file=sys.stderr)
        return 1
    command = shlex.join(["python", "-m", "benchmarks.recipes", *argv])
    facts = environment(command, server, options.rounds, load, warm_up.summary())
    show(rows, facts)
    if options.json:
        text = json.dumps({**facts, "rows": [row.as_json() for row in rows]}, indent=2)
        options.json.write_text(text + "\n", encoding="utf-8")
    return 1 if any(row.coord.failed or row.peer.failed for row in rows) else 0


def _raise_file_limit() -> None:
    """Allow the sockets of a thousand sessions, of which kazoo needs three each."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = FILES_WANTED if hard == resource.RLIM_INFINITY else min(FILES_WANTED, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.recipes", description="Compare coord's recipes with kazoo and filelock."
    )
    add_server_options(parser)
    parser.add_argument(
        "--quick", action="store_true", help="use smaller workloads and a cold JVM (30 seconds)"
    )
    parser.add_argument(
        "--only",
        metavar="WORD",
        action="append",
        default=[],
        help="only scenarios with a WORD in their name",
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS, metavar="N", help=f"default: {ROUNDS}")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all results to FILE")
    return parser


async def measure(
    hosts: str, warm_up: WarmUp, sizes: Sizes, rounds: int, only: Sequence[str] = ()
) -> tuple[str, list[Row]]:
    """Run all scenarios, or those whose names contain one of the words in `only`. Return the server's version
    string, and the rows of the table."""
    async with with_coord.sessions(hosts, SESSIONS, SESSION_SECONDS) as ours:
        with with_kazoo.sessions(hosts, SESSIONS, SESSION_SECONDS) as theirs:
            rows: list[Row] = []
            for scenario in scenarios(sizes):
                if not only or any(word in scenario.name for word in only):
                    rows += await _rows(scenario, ours, theirs, warm_up, rounds)
                    print(".", end="", file=sys.stderr, flush=True)
            print(file=sys.stderr)
            return await trio.to_thread.run_sync(ours.counters.server), rows


async def _rows(
    scenario: Scenario, ours: with_coord.Sessions, theirs: with_kazoo.Sessions, warm_up: WarmUp, rounds: int
) -> list[Row]:
    samples: dict[str, list[Sample | None]] = {"coord": [], scenario.peer: []}
    runs: dict[str, Run] = {"coord": partial(scenario.ours, ours)}
    if scenario.theirs is not None:
        runs[scenario.peer] = partial(
            trio.to_thread.run_sync, scenario.theirs, theirs, abandon_on_cancel=True
        )
    order = list(runs)

    async def last_sample(library: str, repetitions: Iterator[None], repeat: int = 1) -> Sample | None:
        for _ in repetitions:
            sample = await take_sample(f"{scenario.name} with {library}", runs[library], repeat)
            if sample is None:
                break
        return sample

    for library in order if scenario.warm_up or warm_up.is_needed else ():
        # These samples are not counted: they warm up a JVM, imports and caches, and create parents.
        if await last_sample(library, warm_up.until_settled()) is None:
            samples[library].append(None)
    for _ in range(rounds):
        for library in order:
            if None not in samples[library]:
                samples[library].append(await last_sample(library, warm_up.until_valid(), scenario.repeat))
        order.reverse()
    rows = []
    for number, figure in enumerate(scenario.figures):
        in_children = scenario.peer != "kazoo" or figure is UNTIL_FREE
        counted = not number and not in_children
        coord, peer = (measured(results, figure.of, counted=counted) for results in samples.values())
        rows.append(
            Row(scenario.name, figure.name, figure.unit, scenario.sessions, coord, peer, scenario.peer)
        )
    return rows


async def take_sample(name: str, run: Run, repeat: int = 1) -> Sample | None:
    """Return one sample. If it fails or times out, print the reason and return None."""
    reason = f"it did not finish within {TIMEOUT_SECONDS:g} s"
    try:
        with trio.move_on_after(TIMEOUT_SECONDS):
            return Sample.sum([await run() for _ in range(repeat)])
    except Exception as error:  # such as an expired session; the other rows are still useful
        reason = repr(error)
    print(f"\nbenchmarks: {name} failed: {reason}", file=sys.stderr)
    return None


def measured(
    results: Sequence[Sample | None], value: Callable[[Sample], float], *, counted: bool = True
) -> Measured:
    """One library's part of a row, from its samples."""
    samples = [sample for sample in results if sample is not None]
    if len(samples) < len(results):
        return Measured((), None, None, None, failed=True)
    return Measured(
        tuple(map(value, samples)),
        median_or_none([sample.cpu_each for sample in samples]) if counted else None,
        median_or_none([sample.requests_each for sample in samples]) if counted else None,
        median_or_none([sample.events_each for sample in samples]) if counted else None,
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
