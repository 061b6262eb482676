"""Measures a server's throughput, latency, memory, startup time and failover time.

A `Row` is one workload, and one row of the result table. The C program ``load.c`` generates the load. It is
compiled when the benchmark starts.

- Both ensembles keep running and get the same requests. The load alternates between them, so that drift in
  the machine's speed affects both.
- Only the startup is measured cold. `WarmUp` checks every other measurement of a JVM.
- Each result is the median of the rounds. Any failed request aborts the benchmark.
- Other programs slow the two servers down unequally. Their CPU share is recorded with each row, and
  ``--tries`` repeats a row if that share is high.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from itertools import cycle, product
from pathlib import Path
from typing import Final

import coord
from benchmarks.harness.java import make_key_store
from benchmarks.harness.sample import Counters
from benchmarks.harness.servers import Ensemble, Implementation, Member, installed, jvms_of, side_by_side
from benchmarks.harness.warm_up import WarmUp, steady_load
from benchmarks.harness.wire import HOST, NEW_SESSION, Connection, Session, create, set_data

SOURCE: Final = Path(__file__).with_name("load.c")
LOAD_SECONDS: Final = 300.0
TLS: Final = ", TLS"
"""The suffix of the title of a row that uses TLS."""
FAILOVER: Final = "failover"
QUIET: Final = 0.05
"""A row is not repeated if other programs used less than this share of the CPU."""
QUICK: Final = 10
"""The factor by which ``--quick`` reduces the number of operations."""


@dataclass(frozen=True)
class Row:
    """A workload: each connection keeps `outstanding` requests in flight until `operations` are answered."""

    name: str
    operation: str
    connections: int
    outstanding: int
    operations: int
    tls: bool = False

    @property
    def title(self) -> str:
        return f"{self.name} {self.connections}x{self.outstanding}{TLS if self.tls else ''}"


ROWS: Final = (
    Row("reads", "get", 1, 1, 10_000),
    Row("reads", "get", 50, 1, 60_000),
    Row("reads", "get", 50, 20, 300_000),
    Row("writes", "set", 1, 1, 2_000),
    Row("writes", "set", 50, 1, 20_000),
    Row("writes", "set", 50, 20, 100_000),
    Row("creates", "create", 50, 20, 60_000),
    Row("90 % reads", "mixed", 50, 20, 200_000),
)


def with_tls(rows: Iterable[Row]) -> list[Row]:
    """Return each row followed by its TLS variant."""
    return [variant for row in rows for variant in (row, replace(row, tls=True))]


@dataclass
class Results:
    """The results of one server implementation, with one value per round. Field names are JSON keys."""

    rates: dict[str, list[float]] = field(default_factory=dict)
    """Operations per second, by row title."""
    p50_us: dict[str, list[float]] = field(default_factory=dict)
    p99_us: dict[str, list[float]] = field(default_factory=dict)
    cpu_us: dict[str, list[float]] = field(default_factory=dict)
    """The CPU time per operation, summed over all members. It includes the snapshots that the row causes."""
    others: dict[str, list[float]] = field(default_factory=dict)
    """The share of the CPU that other programs used during the row."""
    memory_bytes: list[int] = field(default_factory=list)
    """The resident memory of the largest member, after the row at which it was highest."""
    start_seconds: list[float] = field(default_factory=list)
    """The time until all members were ready."""
    failover_seconds: list[float] = field(default_factory=list)
    """One value per leader kill, rather than per round."""
    compiler_shares: dict[str, list[float]] = field(default_factory=dict)
    """The `WarmUp.shares` of each row and of `FAILOVER`. They are empty for coord and in a quick run."""


class LoadGenerator:
    """The compiled load generator."""

    def __init__(self, directory: Path, *, tls: bool = False) -> None:
        """Compile ``load.c``, or raise `OSError`. `tls` requires the OpenSSL headers."""
        self._program = directory / "load"
        if (compiler := shutil.which("cc")) is None:
            raise OSError(
                "the load generator is in C: it needs a compiler, cc (apt-get install gcc libc6-dev)"
            )
        command = [compiler, "-std=c11", "-O2", "-o", str(self._program), str(SOURCE)]
        if tls:
            command += ["-DTLS", "-lssl", "-lcrypto"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            hint = "\nTLS needs OpenSSL's headers (apt-get install libssl-dev)" if tls else ""
            raise OSError(f"{' '.join(command)} failed:\n{done.stderr}{hint}")

    def run(self, row: Row, hosts: str, *, wrapper: Sequence[str] = ()) -> dict[str, float]:
        """Run a workload and return its results, or raise `OSError`. `wrapper` is a command prefix."""
        if row.tls:
            hosts = ",".join(f"tls:{host}" for host in hosts.split(","))
        arguments = [row.operation, str(row.connections), str(row.outstanding), str(row.operations), hosts]
        done = subprocess.run(
            [*wrapper, str(self._program), *arguments],
            capture_output=True,
            text=True,
            timeout=LOAD_SECONDS,
            check=False,
        )
        if done.returncode:
            raise OSError(f"{row.title}: {done.stderr.strip()}")
        result: dict[str, float] = json.loads(done.stdout)
        return result


def busy_seconds() -> float:
    """Return the CPU time of all programs."""
    _, user, nice, system, *_ = Path("/proc/stat").read_text().split(maxsplit=4)
    return (int(user) + int(nice) + int(system)) / os.sysconf("SC_CLK_TCK")


def run_once(ensemble: Ensemble, generator: LoadGenerator, row: Row) -> dict[str, float]:
    """Return the load generator's results, plus `cpu` (the members' CPU seconds) and `others` (a CPU
    share)."""
    ensemble.delete_all_znodes()
    hosts = ensemble.followers_first(tls=row.tls)
    began, busy, cpu, children = time.monotonic(), busy_seconds(), ensemble.cpu_seconds(), os.times()
    result = generator.run(row, hosts)
    ensemble.wait_until_idle()
    ended, cpu = os.times(), ensemble.cpu_seconds() - cpu
    load = ended.children_user + ended.children_system - children.children_user - children.children_system
    others = max(0.0, busy_seconds() - busy - cpu - load)
    return result | {"cpu": cpu, "others": others / (time.monotonic() - began) / (os.cpu_count() or 1)}


def run_quietly(
    ensembles: Mapping[Implementation, Ensemble], generator: LoadGenerator, row: Row, tries: int
) -> dict[Implementation, dict[str, float]]:
    """Run a row on each ensemble, up to `tries` times until other programs are idle. Return the least
    disturbed results."""
    runs = []
    for _ in range(max(1, tries)):
        runs.append({kind: run_once(ensemble, generator, row) for kind, ensemble in ensembles.items()})
        if _disturbance(runs[-1]) < QUIET:
            break
    return min(runs, key=_disturbance)


def _disturbance(results: Mapping[Implementation, dict[str, float]]) -> float:
    return max(result["others"] for result in results.values())


def settle(
    warm_up: WarmUp, ensembles: Collection[Ensemble], generator: LoadGenerator, rows: Sequence[Row]
) -> None:
    """Run all rows on all ensembles until the JVMs are warm."""
    for _ in warm_up.until_settled():
        for row, ensemble in product(rows, ensembles):
            run_once(ensemble, generator, row)


def _record(side: Results, row: Row, result: Mapping[str, float]) -> None:
    side.rates.setdefault(row.title, []).append(result["operations"] / result["seconds"])
    side.p50_us.setdefault(row.title, []).append(result["p50_us"])
    side.p99_us.setdefault(row.title, []).append(result["p99_us"])
    side.cpu_us.setdefault(row.title, []).append(1e6 * result["cpu"] / result["operations"])
    side.others.setdefault(row.title, []).append(result["others"])


def measure(
    kinds: Sequence[Implementation],
    members: int,
    rounds: int,
    rows: Sequence[Row],
    kills: int,
    tries: int = 1,
    *,
    quick: bool = False,
) -> tuple[dict[Implementation, Results], dict[Implementation, str]]:
    """The results by kind, and the servers' version strings. Raises `OSError` if something fails."""
    sides = {kind: Results() for kind in kinds}
    tls = any(row.tls for row in rows)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="load-")))
        generator = LoadGenerator(directory, tls=tls)
        key_store = make_key_store(directory, HOST) if tls else None
        for _, kind in product(range(rounds), kinds):
            with Ensemble.temporary(kind, members, key_store=key_store) as ensemble:
                sides[kind].start_seconds.append(ensemble.start_seconds)

        ensembles, warm_up = stack.enter_context(
            side_by_side(kinds, members, quick=quick, key_store=key_store)
        )
        names = {kind: Counters(ensemble.hosts).server() for kind, ensemble in ensembles.items()}
        settle(warm_up, ensembles.values(), generator, rows)
        for _ in range(rounds):
            _measure_round(sides, ensembles, warm_up, generator, rows, tries)
            ensembles = dict(reversed(ensembles.items()))
            print(".", end="", file=sys.stderr, flush=True)
        if members > 1:
            for kind, ensemble in ensembles.items():
                measure_failovers(sides[kind], ensemble, kills, quick=quick)
    print(file=sys.stderr)
    return sides, names


def _measure_round(
    sides: Mapping[Implementation, Results],
    ensembles: Mapping[Implementation, Ensemble],
    warm_up: WarmUp,
    generator: LoadGenerator,
    rows: Sequence[Row],
    tries: int,
) -> None:
    """Measure all rows once, and add the results to `sides`."""
    memory = dict.fromkeys(ensembles, 0)
    for row in rows:
        for _ in warm_up.until_valid():
            results = run_quietly(ensembles, generator, row, tries)
        for kind, result in results.items():
            _record(sides[kind], row, result)
            memory[kind] = max(memory[kind], ensembles[kind].memory_bytes())
        if warm_up.is_needed:
            sides[Implementation.ZOOKEEPER].compiler_shares.setdefault(row.title, []).append(
                warm_up.shares[-1]
            )
    for kind, side in sides.items():
        side.memory_bytes.append(memory[kind])


def add_load_options(parser: argparse.ArgumentParser, *, members: int) -> None:
    """Add the command-line options that `chosen_loads` reads. `members` is the default size."""
    parser.add_argument("--members", type=int, choices=(1, 3), default=members, help="default: %(default)s")
    parser.add_argument("--only", metavar="WORD", default="", help="only rows whose title contains WORD")
    parser.add_argument("--quick", action="store_true", help=f"{QUICK} times fewer operations, on a cold JVM")
    parser.add_argument("--alone", action="store_true", help="coord only")


def chosen_loads(options: argparse.Namespace) -> tuple[list[Implementation], list[Row]]:
    """Return the selected server implementations that are installed, and the selected rows."""
    rows = [row for row in ROWS if options.only in row.title]
    if options.quick:
        rows = [replace(row, operations=row.operations // QUICK) for row in rows]
    return [Implementation.COORD] if options.alone else installed(), rows


# -- failover --------------------------------------------------------------------------------------

FAILOVER_PATH: Final = "/bench-failover"
FAILOVER_WRITE: Final = set_data(FAILOVER_PATH, bytes(100))
WRITES_BEFORE_KILL: Final = 20
REPLY_TIMEOUT_SECONDS: Final = 1.0
"""If a member does not answer for this long, the client tries the next one."""
RETRY_SECONDS: Final = 0.005
FAILOVER_TIMEOUT_SECONDS: Final = 60.0


def measure_failovers(side: Results, ensemble: Ensemble, kills: int, *, quick: bool) -> None:
    """Kill the leader `kills` times, and add the duration of each failover to `side`.

    A client writes through a follower. The duration runs from the SIGKILL until a write that was sent after
    it is acknowledged. If the client loses its connection, it tries to resume its session on each remaining
    member. The killed member is restarted, and all members are warmed up before each kill. Raise `OSError` if
    the ensemble does not recover.
    """
    ensemble.delete_all_znodes()
    warm_up = WarmUp(jvms_of(ensemble.members), quick=quick)
    for number in range(kills):
        for _ in warm_up.before_event():
            steady_load(ensemble.addresses)
        ensemble.wait_until_idle()
        side.failover_seconds.append(_failover(ensemble, number))
    side.compiler_shares[FAILOVER] = warm_up.shares


def _failover(ensemble: Ensemble, number: int) -> float:
    leader = ensemble.leader()
    others = [member for member in ensemble.members if member is not leader]
    if number % 2:
        others.reverse()  # alternate between the followers
    connection = _connect(others[0])
    connection.call(create(FAILOVER_PATH), allowed=(coord.NodeExists.code,))
    for _ in range(WRITES_BEFORE_KILL):
        connection.call(FAILOVER_WRITE)
    began = time.monotonic()
    leader.kill()
    connection = _write_until_acknowledged(connection, others, began + FAILOVER_TIMEOUT_SECONDS)
    seconds = time.monotonic() - began
    connection.close_session()
    leader.start()
    ensemble.wait_until_ready()
    return seconds


def _connect(member: Member, session: Session = NEW_SESSION) -> Connection:
    return Connection((HOST, member.port), session, seconds=REPLY_TIMEOUT_SECONDS)


def _write_until_acknowledged(connection: Connection, members: list[Member], deadline: float) -> Connection:
    """Retry a write until it succeeds, and return the connection that was used."""
    lost = False
    for member in cycle(members):
        try:
            if lost:
                connection = _connect(member, connection.session)
            connection.call(FAILOVER_WRITE)
            return connection
        except OSError:
            connection.close()
            lost = True
        if time.monotonic() > deadline:
            break
        time.sleep(RETRY_SECONDS)
    raise OSError(f"no write succeeded for {FAILOVER_TIMEOUT_SECONDS} s after the leader was killed")
