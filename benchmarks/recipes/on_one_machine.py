"""The scenarios of the recipes benchmark that compare a ``local:`` lock with filelock.

`benchmarks.local.locks` takes the locks in child processes, so the samples have only the elapsed time. The
argument `name` is a key of its `KINDS`.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.harness.sample import Sample
from benchmarks.local.locks import KINDS, free_after_kill, local_server, time_uncontended


def uncontended(name: str, *, count: int) -> Sample:
    """Acquire and release a free lock `count` times."""
    with _new_address(name) as address:
        return Sample(count, sum(time_uncontended(name, address, count)))


def holder_killed(name: str) -> Sample:
    """Time one handover from a process that is killed with SIGKILL to a process that waits."""
    with _new_address(name) as address:
        return Sample(1, free_after_kill(name, address))


@contextmanager
def _new_address(name: str) -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="local-") as directory:
        path = Path(directory, "lock")
        if KINDS[name].product == "coord":
            with local_server(path) as address:
                yield address
        else:
            yield str(path)
