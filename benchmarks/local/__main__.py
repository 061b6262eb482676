"""``python -m benchmarks.local``: compares a lock on a ``local:`` server with filelock and Postgres locks.

All servers run in temporary directories, so no existing server or database is touched. The locks alternate,
and the order is reversed between rounds. Each result is the median of the rounds.

Synopsis::

    python -m benchmarks.local
    python -m benchmarks.local --rounds 1 --kills 0 --only coord
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from importlib.util import find_spec
from pathlib import Path
from statistics import median, quantiles
from typing import Final

from benchmarks.harness.output import Figure, machine, print_table, versions
from benchmarks.local.locks import (
    KINDS,
    WAIT_SECONDS,
    Holder,
    create_row,
    free_after_kill,
    local_server,
    time_uncontended,
)
from benchmarks.local.postgres import missing_postgres, postgres_version, temporary_postgres

EXPLANATION: Final = """\
coord.blocking is for threads, coord for trio: both connect to local:. Postgres row: SELECT … FOR UPDATE in a
transaction; advisory: pg_advisory_lock. Both by psycopg, on a Unix socket.
fastest: the one that other programs disturbed least. On a busy machine, compare these.
handover: from when the holder begins to release the lock until a process that waits has it.
free after kill -9: from the kill of the holder until a process that waits has the lock.
program: a Python program that connects, takes the lock once, and ends. Without a server, coord starts one.
"""


@dataclass(frozen=True)
class Sizes:
    """The number of repetitions of each measurement in a round."""

    uncontended: int = 1000
    handovers: int = 20
    kills: int = 1
    programs: int = 5


TINY: Final = Sizes(uncontended=3, handovers=2, kills=0, programs=1)


def main(argv: Sequence[str]) -> int:
    """Measure, print, and return the exit status."""
    parser = _parser()
    options = parser.parse_args(argv)
    names = [name for name in installed() if options.only in name]
    if not names or options.rounds < 1:
        parser.error("there is nothing to measure")
    load = os.getloadavg()[0]
    try:
        table = measure(names, replace(Sizes(), kills=options.kills), options.rounds)
    except OSError as error:
        print(f"benchmarks: {error}", file=sys.stderr)
        return 1
    print(f"command:  {' '.join(['python -m benchmarks.local', *argv])}")
    print(f"versions: {_versions()}")
    print(f"machine:  {machine()}")
    print(f"load:     {load:.1f} before the first round, {os.getloadavg()[0]:.1f} after the last")
    print(f"rounds:   the median of {options.rounds}, the locks taking turns")
    show(table)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.local", description="Compare a local: lock with filelock and Postgres."
    )
    parser.add_argument("--only", metavar="WORD", default="", help="only locks whose name contains WORD")
    parser.add_argument("--rounds", type=int, default=5, metavar="N")
    parser.add_argument("--kills", type=int, default=1, metavar="N", help="lock holders to kill per round")
    return parser


def missing() -> dict[str, str]:
    """Return the reason why each product that is not installed cannot be measured."""
    reasons = {
        "filelock": "" if find_spec("filelock") else "the package is not installed (pip install filelock)",
        "Postgres": missing_postgres()
        if find_spec("psycopg")
        else "its client is not installed (pip install 'psycopg[binary]')",
    }
    return {product: reason for product, reason in reasons.items() if reason}


def installed() -> list[str]:
    """The names of the locks that can be measured here."""
    absent = missing()
    return [name for name, kind in KINDS.items() if kind.product not in absent]


def _versions() -> str:
    absent = missing()
    packages = {"filelock": "filelock", "Postgres": "psycopg"}
    text = versions(
        "coord", "trio", *(package for product, package in packages.items() if product not in absent)
    )
    return text if "Postgres" in absent else f"{text} Postgres {postgres_version()}"


# -- measurement --------------------------------------------------------------------------------------


def measure(names: Sequence[str], sizes: Sizes, rounds: int) -> dict[str, list[Figure]]:
    """The figures of these locks, by their names. Raises `OSError` if one of them fails."""
    results: dict[str, list[list[Figure]]] = {name: [] for name in names}
    order = list(names)
    with _addresses({KINDS[name].product for name in names}) as addresses:
        for _ in range(rounds):
            for name in order:
                results[name].append(list(_figures(name, addresses[KINDS[name].product], sizes)))
                print(".", end="", file=sys.stderr, flush=True)
            order.reverse()
    print(file=sys.stderr)
    return {name: list(map(_median_figure, zip(*figures, strict=True))) for name, figures in results.items()}


def _median_figure(figures: Sequence[Figure]) -> Figure:
    return figures[0]._replace(value=median(figure.value for figure in figures))


@contextmanager
def _addresses(products: set[str]) -> Iterator[dict[str, str]]:
    """Run the server of each product during the block, and yield the address of its locks."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="local-")))
        addresses = {"filelock": str(directory / "lock")}
        if "coord" in products:
            addresses["coord"] = stack.enter_context(local_server(directory / "served"))
            _run_program("coord", addresses["coord"])  # starts the server
        if "Postgres" in products:
            addresses["Postgres"] = stack.enter_context(temporary_postgres())
            create_row(addresses["Postgres"])
        yield addresses


def _figures(name: str, address: str, sizes: Sizes) -> Iterator[Figure]:
    """The figures of one round."""
    seconds = time_uncontended(name, address, sizes.uncontended)
    yield Figure("acquire and release, fastest", "µs", min(seconds) * 1e6)
    yield Figure("acquire and release, median", "µs", median(seconds) * 1e6)
    yield Figure("acquire and release, p99", "µs", quantiles(seconds, n=100, method="inclusive")[98] * 1e6)
    yield Figure("acquire and release", "/s", len(seconds) / sum(seconds))
    waits = list(_handovers(name, address, sizes.handovers))
    yield Figure("handover, median", "ms", median(waits) * 1e3)
    yield Figure("handover, longest", "ms", max(waits) * 1e3)
    if sizes.kills > 0:
        kills = [free_after_kill(name, address) for _ in range(sizes.kills)]
        yield Figure("free after kill -9", "ms", median(kills) * 1e3)
    programs = [_run_program(name, address) for _ in range(sizes.programs)]
    yield Figure("program", "ms", median(programs) * 1e3)
    if KINDS[name].product == "coord":
        programs = [_run_without_server(name, address, number) for number in range(sizes.programs)]
        yield Figure("program, without a server", "ms", median(programs) * 1e3)


def _handovers(name: str, address: str, count: int) -> Iterator[float]:
    """Pass the lock back and forth between two processes, and yield the seconds of each handover."""
    with Holder(name, address) as holder, Holder(name, address) as waiter:
        holder.request_lock()
        holder.wait_until_held()
        for _ in range(count):
            waiter.request_lock()
            time.sleep(random.uniform(*WAIT_SECONDS))
            released = holder.release()
            yield waiter.wait_until_held() - released
            holder, waiter = waiter, holder
        holder.release()


def _run_without_server(name: str, address: str, number: int) -> float:
    with local_server(Path(f"{address.removeprefix('local:')}-{number}")) as fresh:
        return _run_program(name, fresh)


def _run_program(name: str, address: str) -> float:
    """Return the total run time of a program that acquires the lock once."""
    command = [sys.executable, "-c", KINDS[name].program, address]
    # Installed programs have their bytecode on the disk.
    environment = {key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"}
    began = time.perf_counter()
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    seconds = time.perf_counter() - began
    if done.returncode:
        raise OSError(f"a program with a lock of {name} has failed:\n{done.stderr}")
    return seconds


# -- the output ---------------------------------------------------------------------------------------


def show(table: dict[str, list[Figure]]) -> None:
    """Print a row per figure and a column per lock, and list the products that are not installed."""
    print()
    print_table("one lock", table)
    for product, reason in missing().items():
        print(f"{product} is missing: {reason}")
    print(EXPLANATION, end="")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
