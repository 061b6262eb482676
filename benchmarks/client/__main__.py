"""``python -m benchmarks.client``: compares coord's clients with kazoo and aiozk on the same server.

By default it starts a coord server. ``--zookeeper`` starts Apache ZooKeeper instead, and ``--server`` uses a
running server. Each library runs in a new process in every round, and the order is reversed between rounds.
Each result is the median of the rounds.

Synopsis::

    python -m benchmarks.client
    python -m benchmarks.client --zookeeper --rounds 3
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import sys
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from typing import Final

import trio

from benchmarks.client.libraries import libraries, measure_by_name, prepare
from benchmarks.client.measure import FULL, UNITS, Figures, Sizes
from benchmarks.harness.output import environment
from benchmarks.harness.sample import Counters, median_or_none
from benchmarks.harness.servers import add_server_options, chosen_server
from benchmarks.harness.warm_up import WarmUp

Table = dict[str, list[Figures]]
"""The figures of each round, by library."""

EXPLANATION: Final = """\
100 callers: threads of coord.blocking and kazoo, else tasks; kazoo's async API has one thread that issues a
hundred requests and then waits for their results. Data is 100 bytes. CPU: of the clients' process.
set to event: from the call of a set to the event, in the same client, median of 100.
1,000 watches fire: in one client, by one transaction; from its call to the last event.
memory of a client: by how much the process grows with each of 50 further ones.
"""


def main(argv: Sequence[str]) -> int:
    """Measure, print, and return the exit status."""
    options = _parser().parse_args(argv)
    load = os.getloadavg()[0]
    try:
        with chosen_server(options) as (hosts, warm_up):
            server, table = trio.run(measure, hosts, warm_up, FULL, options.rounds, options.only)
    except OSError as error:
        print(f"benchmarks: {error}", file=sys.stderr)
        return 1
    command = " ".join(["python -m benchmarks.client", *argv])
    facts = environment(command, server, options.rounds, load, warm_up.summary())
    if "aiozk" in table:
        facts["versions"] += f" aiozk {version('aiozk')}"
    show(table, facts)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.client", description="Compare client libraries on one server."
    )
    add_server_options(parser)
    parser.add_argument("--only", metavar="WORD", default="", help="only libraries whose name contains WORD")
    parser.add_argument("--rounds", type=int, default=5, metavar="N")
    return parser


async def measure(
    hosts: str, warm_up: WarmUp, sizes: Sizes, rounds: int, only: str = ""
) -> tuple[str, Table]:
    """The server's version string, and the figures of the libraries that have `only` in their names."""
    await prepare(hosts, sizes)
    table: Table = {name: [] for name in libraries() if only in name}
    order = list(table)
    for _ in warm_up.until_settled():
        await trio.to_thread.run_sync(_in_process, order[0], hosts, sizes)
    for _ in range(rounds):
        for name in order:
            for _ in warm_up.until_valid():
                figures = await trio.to_thread.run_sync(_in_process, name, hosts, sizes)
            table[name].append(figures)
            print(".", end="", file=sys.stderr, flush=True)
        order.reverse()
    print(file=sys.stderr)
    return await trio.to_thread.run_sync(Counters(hosts).server), table


def _in_process(name: str, hosts: str, sizes: Sizes) -> Figures:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply(measure_by_name, (name, hosts, sizes))


def show(table: Table, facts: Mapping[str, str]) -> None:
    """Print the facts and the table: a line for each figure, a column for each library."""
    for name, fact in facts.items():
        print(f"{name + ':':10}{fact}")
    print(f"\n{'':37}" + "".join(f"{name:>18}" for name in table))
    for figure, unit in UNITS.items():
        cells = (_median(figures, figure) for figures in table.values())
        print(f"{figure:27}{unit:10}" + "".join(f"{cell:>18}" for cell in cells))
    print(f"\n{EXPLANATION}", end="")


def _median(rounds: Sequence[Figures], figure: str) -> str:
    value = median_or_none([figures.get(figure) for figures in rounds])
    return "" if value is None else f"{value:,.0f}"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
