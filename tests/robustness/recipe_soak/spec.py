"""The instructions for a contender, and the format of its output.

Synopsis::

    spec = ContenderSpec(
        "kazoo-3", "kazoo", Work.LOCK, KAZOO_PATH, hosts, timeout=2.0, store=40123, directory="/tmp/x"
    )
    subprocess.Popen(spec.command())
"""

from __future__ import annotations

import json
import sys
import time
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any, Final, Self


class Workload(StrEnum):
    LOCK = "lock"
    PERMIT = "permit"
    QUEUE = "queue"
    CLOSE_BARRIER = "close barrier"
    PASS_BARRIER = "pass barrier"
    DOUBLE_BARRIER = "double barrier"
    SHARDS = "shards"
    BROKER = "broker"

    @property
    def has_grants(self) -> bool:
        return self not in (Workload.CLOSE_BARRIER, Workload.PASS_BARRIER)


PROGRAMS: Final = "programs"
COORD_LIBRARIES: Final = ("coord", "asyncio", "threads", PROGRAMS)
"""The libraries with coord's guarantees: coord for trio, `coord.aio`, `coord.blocking`, and short-lived
programs that use `coord.blocking` and exit in various ways.
"""

KAZOO_PATH = "/soak/kazoo"
CURATOR_PATH = "/soak/curator"
PERMITS_PATH = "/soak/permits"
QUEUE_PATH = "/soak/queue"
CONSUMED_PATH = "/soak/consumed"
"""The parent of one znode for each item that a coord contender has consumed."""
PERMITS = 2
BARRIER_PATH = "/soak/barrier"
DOUBLE_BARRIER_PATH = "/soak/rounds"
SHARDS_PATH = "/soak/shards"
KAFKA_PATH = "/soak/kafka"
GROUP_SIZE = 3
"""The number of contenders at the double barrier, at the partitioner, and in the broker registry."""
SHARDS = tuple(f"shard{number}" for number in range(2 * GROUP_SIZE))
TOPIC = "orders"


@dataclass(frozen=True)
class ContenderSpec:
    """A contender's parameters. `timeout` is the session timeout in seconds, and `store` is a port."""

    who: str
    library: str
    work: Workload
    path: str
    hosts: str
    timeout: float
    store: int
    directory: str
    end_with_process: bool | str = True

    @property
    def options(self) -> dict[str, Any]:
        """The options of coord's `connect`."""
        return {"timeout": self.timeout, "end_with_process": self.end_with_process}

    @property
    def number(self) -> int:
        """The unique number in `who`, which is also a broker's id."""
        return int(self.who.rpartition("-")[2])

    def command(self) -> list[str]:
        """The command line. It runs `clocks`, which must come first."""
        return [
            sys.executable,
            "-m",
            "tests.robustness.recipe_soak.clocks",
            self.directory,
            json.dumps(asdict(self)),
        ]

    @classmethod
    def parse(cls, text: str) -> Self:
        fields = json.loads(text)
        return cls(**fields | {"work": Workload(fields["work"])})


def emit(*words: object) -> None:
    """Write a line to the parent process, which counts the first words. Several threads may call this."""
    print(" ".join(map(str, words)) + "\n", end="", flush=True)


def emit_timed(word: str) -> None:
    """Report an event with its time, from a clock that all processes share and that `clocks` leaves alone."""
    emit(word, time.clock_gettime(time.CLOCK_BOOTTIME))
