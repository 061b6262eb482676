"""``python -m benchmarks.server.processor``: shows where the servers spend their CPU time.

It runs the workloads of `benchmarks.server` while Linux's ``perf`` samples all members. If Apache ZooKeeper
is not installed, only coord is measured. The columns are:

- *program*: user space, that is Python or Java with their libraries.
- *waiting*: kernel time for sleeping and waking up, on sockets and between threads.
- *network*, *disk* and *other*: kernel time for sending and receiving, for writing and syncing, and for
  everything else.
- *cores*: the average number of busy cores.

Synopsis::

    python -m benchmarks.server.processor --members 3 --only "writes 1x1"
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from benchmarks.harness.output import machine
from benchmarks.harness.servers import Ensemble, Implementation, side_by_side
from benchmarks.server.measure import LoadGenerator, Row, add_load_options, chosen_loads, settle

SAMPLES_PER_SECOND: Final = 997  # a prime, so that sampling does not align with periodic work
OTHER: Final = "other"
KERNEL_SYMBOLS: Final = {
    "waiting": ("_sys_epoll", "_sys_poll", "_sys_futex", "_sys_sched", "sleep"),
    "network": ("sock", "tcp", "inet"),
    "disk": ("vfs_", "sync"),
}
"""Substrings of the kernel function names for each kind of work. The first matching kind wins."""
KINDS: Final = ("program", *KERNEL_SYMBOLS, OTHER)


def missing_perf() -> str | None:
    """Why `perf` cannot take samples here; None if it can."""
    if shutil.which("perf") is None:
        return "perf is not installed (apt-get install linux-perf)"
    command = ["perf", "record", "-q", "-e", "cpu-clock", "-o", "/dev/null", "--", "true"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return f"perf takes no samples: {done.stderr.strip()}" if done.returncode else None


def kinds_of(samples: str) -> Counter[str]:
    """Count the samples of each kind in the output of ``perf script``, which has one stack per sample."""
    return Counter(_kind(stack.splitlines()) for stack in samples.split("\n\n") if stack.strip())


def _kind(stack: Iterable[str]) -> str:
    kernel = " ".join(line for line in stack if "[kernel" in line)
    if not kernel:
        return "program"
    return next(
        (kind for kind, symbols in KERNEL_SYMBOLS.items() if any(symbol in kernel for symbol in symbols)),
        OTHER,
    )


def sample(
    ensemble: Ensemble, generator: LoadGenerator, row: Row, file: Path
) -> tuple[dict[str, float], float]:
    """Run a workload under ``perf``, or raise `OSError`.

    Return the microseconds per request for each kind of work, and the average number of busy cores.
    """
    pids = ",".join(str(member.pid) for member in ensemble.members)
    rate = str(SAMPLES_PER_SECOND)
    perf = ("perf", "record", "-q", "-e", "cpu-clock", "-F", rate, "-g", "-p", pids, "-o", str(file), "--")
    ensemble.delete_all_znodes()
    result = generator.run(row, ensemble.followers_first(), wrapper=perf)
    ensemble.wait_until_idle()
    script = ["perf", "script", "-i", str(file), "-F", "ip,sym,dso"]
    done = subprocess.run(script, capture_output=True, text=True, errors="replace", check=False)
    kinds = kinds_of(done.stdout)
    if not kinds:
        raise OSError(f"perf took no samples: {done.stderr.strip()}")
    scale = 1e6 / SAMPLES_PER_SECOND / result["operations"]
    return {kind: kinds[kind] * scale for kind in KINDS}, kinds.total() / SAMPLES_PER_SECOND / result[
        "seconds"
    ]


def measure(kinds: Sequence[Implementation], members: int, rows: Sequence[Row], *, quick: bool) -> None:
    """Print a line for each row and server. Raises `OSError` if something fails."""
    lines = [
        f"{'us/request':20}{'':10}{'total':>9}" + "".join(f"{kind:>9}" for kind in KINDS) + f"{'cores':>8}"
    ]
    with (
        tempfile.TemporaryDirectory(prefix="load-") as directory,
        side_by_side(kinds, members, quick=quick) as (ensembles, warm_up),
    ):
        generator = LoadGenerator(Path(directory))
        file = Path(directory) / "samples"
        settle(warm_up, ensembles.values(), generator, rows)
        for row in rows:
            for _ in warm_up.until_valid():
                results = {kind: sample(ensembles[kind], generator, row, file) for kind in kinds}
            for kind, (spent, cores) in results.items():
                cells = "".join(f"{value:9,.1f}" for value in (sum(spent.values()), *spent.values()))
                lines.append(f"{row.title:20}{kind:10}{cells}{cores:8.2f}")
    print(f"warm-up: {warm_up.summary()}\n", *lines, sep="\n")


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.server.processor", description="Profile the servers' CPU time."
    )
    add_load_options(parser, members=1)
    options = parser.parse_args(arguments)
    if reason := missing_perf():
        print(f"benchmarks: {reason}", file=sys.stderr)
        return 1
    kinds, rows = chosen_loads(options)
    print(f"command: {' '.join(['python -m benchmarks.server.processor', *arguments])}\nmachine: {machine()}")
    try:
        measure(kinds, options.members, rows, quick=options.quick)
    except OSError as error:
        print(f"benchmarks: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
