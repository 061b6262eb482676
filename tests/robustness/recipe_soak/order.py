"""The instructions for a contender, and the format of its output.

Synopsis::

    order = Order(
        "kazoo-3", "kazoo", Work.LOCK, KAZOO_PATH, hosts, timeout=2.0, store=40123, directory="/tmp/x"
    )
    subprocess.Popen(order.command())
"""

from __future__ import annotations

import json
import sys
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Final, Self


class Work(StrEnum):
    LOCK = "lock"
    PERMIT = "permit"
    QUEUE = "queue"


PROGRAMS: Final = "programs"
COORDS: Final = ("coord", "asyncio", "threads", PROGRAMS)
"""the libraries with coord's guarantees: coord for trio, `coord.aio`, `coord.blocking`, and programs that use
the last one and end in all sorts of ways"""

KAZOO_PATH = "/soak/kazoo"
CURATOR_PATH = "/soak/curator"
PERMITS_PATH = "/soak/permits"
QUEUE_PATH = "/soak/queue"
CONSUMED_PATH = "/soak/consumed"
"""the items that contenders with coord have taken from the queue, by the names of their entries"""
PERMITS = 2


@dataclass(frozen=True)
class Order:
    """`timeout` is the session's, in seconds; `store` is a port; `directory` is for files."""

    who: str
    library: str
    work: Work
    path: str
    hosts: str
    timeout: float
    store: int
    directory: str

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
        return cls(**fields | {"work": Work(fields["work"])})


def say(*words: object) -> None:
    """Write a line to the parent process, which counts the first words."""
    print(*words, flush=True)
