"""Runs three real members with a default zoo.cfg under a load that crosses the shipped thresholds.

Synopsis::

    python -m tests.robustness.shipped_constants --seed 7

Each of three phases runs the `load`, and keeps writing until every member has written another snapshot. A
backup and an export must then reproduce the tree (`copies`). A follower restarts after the first phase, and
the leader after the second. No member may stop by itself, or log an error or a difference of states.

An export is not a snapshot, so each phase first waits until the server has deleted the locks' idle parents.
The leader does that once a minute, which determines the duration of a run.

After a failure, the exit status is 1 and the servers' files are kept.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import trio

from coord.internal.tasks import background_task
from tests.robustness.shipped_constants.copies import check_backup, check_export
from tests.robustness.shipped_constants.load import AUTH, SESSION_SECONDS, Load
from tests.robustness.shipped_constants.servers import DefaultEnsemble
from tests.robustness.shipped_constants.trees import read_tree
from tests.support.user_environment import isolate
from tests.support.waiting import time_limit, until

RUN_SECONDS: Final = 590
"""The limit for a run, and so for each wait. It expires just before the limit of ``make verify``."""
POLL_SECONDS: Final = 0.5


class Run:
    def __init__(self, directory: Path, seed: int) -> None:
        self._directory = directory
        self._seed = seed
        self._ensemble = DefaultEnsemble(directory)
        self._began = time.monotonic()

    async def run(self) -> None:
        ensemble = self._ensemble
        with time_limit("the end of the run", RUN_SECONDS):
            async with ensemble, background_task(self._monitor):
                await self._run_phase(1, Load.write_large_values)  # These reach the log's size limit.
                await self._restart(ensemble.followers(await ensemble.leader())[0])
                await self._run_phase(2, Load.write_small_values)  # These reach `snapCount`.
                await self._restart(await ensemble.leader())
                await self._run_phase(3, Load.write_large_values)
                await ensemble.until_all_serve()
                ensemble.check_health()
        self._report("passed")

    async def _monitor(self) -> None:
        """End the run at a member's first problem, because the clients would wait for a lost quorum."""
        while True:
            self._ensemble.check_health()
            await trio.sleep(POLL_SECONDS)

    async def _restart(self, member: int) -> None:
        await self._ensemble.restart(member)
        self._report(f"member {member} has restarted")

    async def _run_phase(self, phase: int, write: Callable[[Load], Awaitable[None]]) -> None:
        ensemble = self._ensemble
        async with ensemble.connect(auth=[AUTH], timeout=SESSION_SECONDS) as zk:
            load = Load(zk, ensemble.hosts(), self._seed, phase)
            await load.run()
            self._report(f"phase {phase}: the bursts have ended")
            await self._write_until_snapshots(lambda: write(load))
            self._report(f"phase {phase}: the snapshots by member are {ensemble.snapshot_counts()}")
            await until(load.is_settled, "the server's deletions", timeout=RUN_SECONDS, interval=POLL_SECONDS)
            await ensemble.until_equal()
            self._report(f"phase {phase}: the server's deletions have ended")
            tree = await read_tree(zk)
            source = ensemble.hosts(phase)  # Each member is the source once.
            await check_backup(source, tree, self._directory / f"restored-{phase}")
            await check_export(source, tree, self._directory / f"imported-{phase}")
            self._report(f"phase {phase}: the backup and the export have all {len(tree):,} persistent znodes")

    async def _write_until_snapshots(self, write: Callable[[], Awaitable[None]]) -> None:
        before = self._ensemble.snapshot_counts()
        while any(count == before[member] for member, count in self._ensemble.snapshot_counts().items()):
            await write()

    def _report(self, line: str) -> None:
        print(f"{time.monotonic() - self._began:6.1f} {line}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.shipped_constants",
        description="Run three members with a default zoo.cfg through three snapshots.",
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="(default: random)")
    seed = parser.parse_args().seed
    isolate(os.environ)
    directory = Path(tempfile.mkdtemp(prefix="coord-shipped-constants-"))
    print(f"--seed {seed}; the servers' files are in {directory}", flush=True)
    trio.run(Run(directory, seed).run)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
