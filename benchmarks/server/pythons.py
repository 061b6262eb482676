"""``python -m benchmarks.server.pythons PYTHON …``: compares the CPU time per request between interpreters.

Each argument is an interpreter that can import coord, or a script that starts one. Each interpreter runs one
server, and the servers alternate in running the workloads of `benchmarks.server`.

- The server is suspended until a whole batch of requests is in its socket buffers. The work per request
  therefore does not depend on how busy the machine is.
- CPU time includes kernel time. Each result is the median of the rounds.

Synopsis::

    python -m benchmarks.server.pythons python3.11 python3.14
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from random import Random
from statistics import median
from typing import Final

from benchmarks.harness.output import machine
from benchmarks.harness.servers import Ensemble, Implementation, precise_cpu_seconds
from benchmarks.harness.wire import HOST, Connection, Request, create, get_data, set_data
from benchmarks.server.measure import ROWS, Row

CONFIG: Final = {"tickTime": "20000"}
SESSION_MS: Final = 300_000
SESSIONS, ZNODES, REQUESTS = 50, 1000, 1000
DATA: Final = bytes(100)
WRITES: Final = {"get": 0.0, "mixed": 0.1, "set": 1.0}
"""The share of writes in each workload."""


class Server:
    """A standalone server of one Python, with its sessions and `ZNODES` znodes."""

    def __init__(self, python: str, stack: ExitStack) -> None:
        """Start the server, or raise `OSError`. It is killed when `stack` is closed."""
        command = (python, "-m", "coord", "serve")
        self._ensemble = stack.enter_context(
            Ensemble.temporary(Implementation.COORD, 1, config=CONFIG, command=command)
        )
        port = self._ensemble.members[0].port
        self._sessions = [
            stack.enter_context(Connection((HOST, port), timeout_ms=SESSION_MS)) for _ in range(SESSIONS)
        ]
        self._random = Random(1)
        self._created = 0
        for number in range(ZNODES):
            self._sessions[0].call(create(f"/{number}", DATA))

    def microseconds(self, row: Row) -> float:
        """Run a workload, and return the CPU time per request."""
        pid = self._ensemble.members[0].pid
        before = precise_cpu_seconds(pid)
        count = SESSIONS if row.connections == 1 else REQUESTS
        if row.connections == 1:
            for session in self._sessions:
                session.call(self._request(row.operation))
        else:
            for _ in range(REQUESTS // (SESSIONS * row.outstanding)):
                self._send_batch(row)
        return (precise_cpu_seconds(pid) - before) * 1e6 / count

    def _send_batch(self, row: Row) -> None:
        with self._ensemble.paused():
            for session in self._sessions:
                session.send([self._request(row.operation) for _ in range(row.outstanding)])
        for session in self._sessions:
            session.replies(row.outstanding)

    def _request(self, operation: str) -> Request:
        if operation == "create":
            self._created += 1
            return create(f"/new{self._created}", DATA)
        path = f"/{self._random.randrange(ZNODES)}"
        return set_data(path, DATA) if self._random.random() < WRITES[operation] else get_data(path)


def measure(pythons: Sequence[str], rounds: int) -> dict[str, list[float]]:
    """The figures of each row, one for each Python. Raises `OSError` if something fails."""
    figures: dict[str, list[list[float]]] = {row.title: [[] for _ in pythons] for row in ROWS}
    with ExitStack() as stack:
        servers = [Server(python, stack) for python in pythons]
        for number in range(rounds + 1):
            for row in ROWS:
                for server, values in zip(servers, figures[row.title], strict=True):
                    used = server.microseconds(row)
                    if number:  # the first round is the warm-up
                        values.append(used)
    return {title: [median(values) for values in columns] for title, columns in figures.items()}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.server.pythons",
        description="Compare the server's CPU time with several Pythons.",
    )
    parser.add_argument("pythons", nargs="+", metavar="PYTHON")
    parser.add_argument("--rounds", type=int, default=12, metavar="N", help="default: %(default)s")
    options = parser.parse_args(arguments)
    try:
        figures = measure(options.pythons, options.rounds)
    except OSError as error:
        print(f"the benchmark failed: {error}", file=sys.stderr)
        return 1
    print(
        f"machine: {machine()}\n\nCPU us/request    "
        + "".join(f"{python[-14:]:>16}" for python in options.pythons)
    )
    for title, values in figures.items():
        print(f"{title:18}" + "".join(f"{value:16,.1f}" for value in values))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
