"""``python -m benchmarks.server.work``: counts the server's calls, system calls and bytes per 1,000 requests.

Unlike times, these counts do not depend on the machine, so a test can compare them with the expected counts
in ``benchmarks/work.txt``. `benchmarks.server.counted` runs the production server with real sockets and a
real disk. The counts of all members are added up.

- `benchmarks.server.loads` has the loads. Their batches do not depend on the speed of the machine.
- The tick is so long that timers and heartbeats add almost nothing.
- A warm-up round is not counted.

Synopsis::

    python -m benchmarks.server.work                                # compare with the expected counts
    python -m benchmarks.server.work --only "lone writes" --names   # show the calls of each function
    python -m benchmarks.server.work --only "lone writes" --strace  # show the system calls instead
    python -m benchmarks.server.work --update                       # store the counts as the expected ones
"""

from __future__ import annotations

import argparse
import json
import re
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from benchmarks.harness.servers import COORD_COMMAND, Ensemble, Implementation, Member
from benchmarks.harness.wire import HOST, Connection, create, sync
from benchmarks.server.loads import (
    ACL_WRITES,
    ACL_WRITES_WITHOUT_HISTORY,
    BASIC_LOADS,
    CACHE_EVENTS,
    DATA,
    PATH,
    RECONNECTS,
    SESSIONS,
    WATCH_EVENTS,
    Load,
)

EXPECTED: Final = Path(__file__).parents[1] / "work.txt"
COMMAND: Final = (sys.executable, "-m", "benchmarks.server.counted")
CONFIG: Final = {"tickTime": "20000"}
ROUNDS: Final = 5

GROWTH: Final = 1.2
"""A count is a regression if it exceeds the expected count by this factor and also by its `SLACK`."""
SLACK: Final = {
    **dict.fromkeys(("Python calls", "C calls", "file bytes"), 1000),
    "bytes to members": 3000,
    "objects kept": 500,
    **dict.fromkeys(("waits", "changes of interest"), 40),
    **dict.fromkeys(("receives from members", "sends to members"), 40),
    **dict.fromkeys(("receives from threads", "sends to threads"), 40),
}
DEFAULT_SLACK: Final = 5
"""The slack is an absolute allowance for timers, heartbeats and small counts."""

Work = Mapping[str, float]
"""The counts per 1,000 requests, by the row names of work.txt."""


@dataclass(frozen=True)
class Setup:
    """A server or an ensemble, and the loads that run on it in turn."""

    title: str
    """The section of work.txt that has the counts."""
    members: int
    loads: Sequence[Load]
    config: Mapping[str, str] = field(default_factory=dict)


ONE_SERVER: Final = "one server"
THREE_MEMBERS: Final = "three members"
CACHES_AND_ACLS: Final = "caches and ACLs"
TITLES: Final = (ONE_SERVER, THREE_MEMBERS, CACHES_AND_ACLS)
SETUPS: Final = (
    Setup(ONE_SERVER, 1, BASIC_LOADS),
    Setup(THREE_MEMBERS, 3, BASIC_LOADS),
    # Each of these loads has its own server, because its watches and ACLs would affect the next load.
    Setup(CACHES_AND_ACLS, 1, [RECONNECTS]),
    Setup(CACHES_AND_ACLS, 1, [ACL_WRITES]),
    Setup(CACHES_AND_ACLS, 1, [ACL_WRITES_WITHOUT_HISTORY], {"watchHistorySizeInKb": "0"}),
    Setup(CACHES_AND_ACLS, 1, [CACHE_EVENTS]),
    Setup(CACHES_AND_ACLS, 1, [WATCH_EVENTS]),
)


# -- measuring ----------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Measured:
    """The counts for 1,000 requests; `names` has the calls of each Python and C function."""

    work: Work
    names: Mapping[str, float]


def measure(setups: Sequence[Setup]) -> dict[str, dict[str, Measured]]:
    """Measure the loads, and return the results by title and load. Each setup takes some seconds."""
    results: dict[str, dict[str, Measured]] = {}
    for setup in setups:
        results.setdefault(setup.title, {}).update(_measure_setup(setup))
    return results


def _measure_setup(setup: Setup) -> dict[str, Measured]:
    results = {}
    config = {**CONFIG, **setup.config}
    with (
        Ensemble.temporary(Implementation.COORD, setup.members, config=config, command=COMMAND) as ensemble,
        ExitStack() as stack,
    ):
        sessions = _sessions(ensemble, stack)
        deadline = time.monotonic() + 120
        while not all(member.has_finished_startup for member in ensemble.members):
            if time.monotonic() > deadline:
                raise TimeoutError("the servers did not finish starting within 120 s; is coord installed?")
            time.sleep(0.01)
        _counts(ensemble)  # from now on the servers linger
        for load in setup.loads:
            run_round = load.prepare(ensemble, sessions)
            run_round()
            before = _counts_when_idle(ensemble)
            for _ in range(ROUNDS):
                run_round()
            after = _counts_when_idle(ensemble)
            work, names = (
                {name: 1000 * (new[name] - old[name]) / (load.requests * ROUNDS) for name in new}
                for old, new in zip(before, after, strict=True)
            )
            results[load.name] = Measured(work, names)
    return results


def _sessions(ensemble: Ensemble, stack: ExitStack) -> list[Connection]:
    """Open sessions on all members, and wait until each member has the test znode."""
    members = ensemble.members
    sessions = [
        stack.enter_context(Connection((HOST, members[number % len(members)].port)))
        for number in range(SESSIONS)
    ]
    sessions[0].call(create(PATH, DATA))
    for session in sessions:
        session.call(sync(PATH))
    return sessions


Counts = tuple[Counter[str], Counter[str]]


def _counts_when_idle(ensemble: Ensemble) -> Counts:
    """Return the counts once they stop changing. Followers apply a write after the client's reply."""
    before, counts = _counts(ensemble), _counts(ensemble)
    while counts[1] != before[1]:
        before, counts = counts, _counts(ensemble)
    return counts


def _counts(ensemble: Ensemble) -> Counts:
    work, names = Counter[str](), Counter[str]()
    for member in ensemble.members:
        report = json.loads(_read_report(member))
        work.update(report["work"])
        names.update(report["names"])
    return work, names


def _read_report(member: Member) -> bytes:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.connect(f"{member.config}.counts")
        return b"".join(iter(lambda: sock.recv(1 << 20), b""))


# -- comparing ----------------------------------------------------------------------------------------


def grown(name: str, now: float, expected: float) -> bool:
    """Whether the count is too large."""
    return now > expected * GROWTH and now > expected + SLACK.get(name, DEFAULT_SLACK)


def regressions(
    title: str, measured: Mapping[str, Measured], table: Mapping[str, Mapping[str, Work]]
) -> list[str]:
    """Lines that describe the counts that are too large; [] if there are none."""
    lines = []
    for load, result in measured.items():
        expected = table.get(title, {}).get(load, {})
        grown_counts = [
            f"  {name}: {now:,.0f} for 1,000 requests; expected {expected.get(name, 0):,.0f}"
            for name, now in result.work.items()
            if grown(name, now, expected.get(name, 0))
        ]
        if grown_counts:
            lines += [f"{title}, {load}:", *grown_counts, f"  called most: {_most_called(result.names, 8)}"]
    if lines:
        lines.append(
            "To find the cause, compare python -m benchmarks.server.work --names before and after. "
            "If the growth is intended, run it with --update, and explain why in the commit message."
        )
    return lines


def _most_called(names: Mapping[str, float], count: int) -> str:
    return ", ".join(f"{name} {calls:,.0f}" for name, calls in Counter(names).most_common(count))


def read_table(text: str) -> dict[str, dict[str, Work]]:
    """Parse the table by title and load. Columns are separated by at least two spaces, and each section has
    its own headings."""
    table: dict[str, dict[str, dict[str, float]]] = {}
    loads: list[dict[str, float]] = []
    for line in text.splitlines():
        if not line or line.startswith("#"):
            continue
        first, *cells = re.split(r" {2,}", line.strip())
        if first in TITLES:
            table[first] = {load: {} for load in cells}
            loads = list(table[first].values())
        else:
            for load, cell in zip(loads, cells, strict=True):
                load[first] = float(cell.replace(",", ""))
    return {title: dict(columns) for title, columns in table.items()}


def write_table(table: Mapping[str, Mapping[str, Work]]) -> str:
    """The table in the format of `read_table`."""
    lines = [
        "# The server's work per 1,000 requests. A test fails if a count grows by more than 20 % and by",
        "# more than a small allowance. Generated by python -m benchmarks.server.work --update.",
    ]
    for title, loads in table.items():
        lines += ["", f"{title:24}" + "".join(f"{load:>16}" for load in loads)]
        for name in sorted({name: None for work in loads.values() for name in work}):
            cells = "".join(f"{work.get(name, 0):16,.0f}" for work in loads.values())
            lines.append(f"{name:24}{cells}")
    return "\n".join(lines) + "\n"


# -- the command --------------------------------------------------------------------------------------


def main(argv: Sequence[str]) -> int:
    """Measure, print, and return the exit status, which is 1 if a count is too large."""
    options = _parser().parse_args(argv)
    setups = _select(options.members, options.only)
    if options.strace:
        for setup in setups:
            _strace(setup)
        return 0
    measured = measure(setups)
    table = read_table(EXPECTED.read_text(encoding="utf-8")) if EXPECTED.exists() else {}
    works = {
        title: {load: result.work for load, result in loads.items()} for title, loads in measured.items()
    }
    if options.update:
        merged = {title: {**table.get(title, {}), **works.get(title, {})} for title in TITLES}
        EXPECTED.write_text(write_table(merged), encoding="utf-8")
        return 0
    print(write_table(works))
    if options.names:
        for title, loads in measured.items():
            for load, result in loads.items():
                print(f"{title}, {load}: {_most_called(result.names, 60)}", end="\n\n")
    lines = [line for title, loads in measured.items() for line in regressions(title, loads, table)]
    print("\n".join(lines) or "Nothing grew.")
    return 1 if lines else 0


def _select(members: int | None, word: str) -> list[Setup]:
    """Return the setups of this size, with only the loads whose name contains `word`."""
    setups = []
    for setup in SETUPS:
        loads = [load for load in setup.loads if word in load.name]
        if loads and members in (None, setup.members):
            setups.append(replace(setup, loads=loads))
    return setups


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.server.work",
        description="Count the server's work per 1,000 requests.",
    )
    parser.add_argument("--members", type=int, choices=(1, 3), help="default: both sizes")
    parser.add_argument("--only", metavar="WORD", default="", help="only loads whose name contains WORD")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--names", action="store_true", help="also list the most frequently called functions")
    mode.add_argument("--strace", action="store_true", help="trace the system calls of unmodified servers")
    mode.add_argument("--update", action="store_true", help=f"store the counts in {EXPECTED.name}")
    return parser


def _strace(setup: Setup) -> None:
    """Print the system calls of the leader during ROUNDS rounds."""
    config = {**CONFIG, **setup.config}
    with (
        Ensemble.temporary(
            Implementation.COORD, setup.members, config=config, command=COORD_COMMAND
        ) as ensemble,
        ExitStack() as stack,
    ):
        sessions = _sessions(ensemble, stack)
        leader = ensemble.leader()
        for load in setup.loads:
            run_round = load.prepare(ensemble, sessions)
            run_round()
            tracer = subprocess.Popen(
                ["strace", "-c", "-f", "-p", str(leader.pid)], stderr=subprocess.PIPE, text=True
            )
            assert tracer.stderr is not None
            tracer.stderr.readline()  # strace has attached
            for _ in range(ROUNDS):
                run_round()
            tracer.send_signal(signal.SIGINT)
            print(f"{setup.title}, {load.name}, {ROUNDS * load.requests:,} requests, the leader:")
            print(tracer.communicate()[1])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
