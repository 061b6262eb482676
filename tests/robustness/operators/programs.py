"""Runs coord's server and commands in forks of this process, which saves their imports.

The forks differ from real programs in three ways. Three starts instead of 100 cause a snapshot. A thread does
the work of a background process. The server prints its progress with snapshots, so that the next action can
wait for them, and a sequence leaves the same files in every run.
"""

from __future__ import annotations

import re
import signal
import sys
from functools import partial
from importlib import import_module

import trio

from coord.__main__ import main
from coord.errors import CoordError
from coord.replica import log_rolling
from coord.server.disk import background_process
from coord.server.disk.maintenance import Snapshotter
from tests.robustness.file_faults.children import Child, import_command
from tests.support.seeds import seeded_choices
from tests.support.waiting import WAIT_SECONDS

STARTS_PER_SNAPSHOT = 3
LIFETIME_SECONDS = 2 * int(WAIT_SECONDS)
"""After this time, a fork ends even if the check has been killed."""
PRELOADED_MODULES = (
    "coord.server.disk.snapshot_from_log",
    "coord.operating.backups.archive_files",
    "coord.cli.servers.backup",
)
ROUTINE_LINE = re.compile(r" (INFO|WARNING) |^cannot remove other|^snapshot (due|finished): ")


def program(*arguments: object, seed: int) -> Child:
    """Return ``coord ARGUMENTS``, which starts when it is entered. `seed` determines its random choices."""
    import_command(str(arguments[0]))
    for module in PRELOADED_MODULES:
        import_module(module)
    return Child(partial(_run, list(map(str, arguments)), seed))


def message_of(child: Child) -> str:
    """Return the output that an operator reads after a failure, which excludes routine log lines."""
    lines = (child.stdout + child.stderr).splitlines()
    return "\n".join(line for line in lines if not ROUTINE_LINE.search(line))


def has_finished_snapshots(server: Child) -> bool:
    server.poll()
    due = re.findall(r"^snapshot due: (\d+)$", server.stdout, re.MULTILINE)
    return not due or f"snapshot finished: {due[-1]}\n" in server.stdout


def _run(arguments: list[str], seed: int) -> int:
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(LIFETIME_SECONDS)
    log_rolling.SNAPSHOT_SEGMENTS = STARTS_PER_SNAPSHOT
    background_process.run_module = _run_module_in_thread
    _print_snapshot_progress()
    try:
        with seeded_choices(seed):
            return main(arguments)
    except SystemExit as end:
        if isinstance(end.code, str):
            print(end.code, file=sys.stderr)
            return 1
        return end.code or 0


async def _run_module_in_thread(module, request):
    try:
        return await trio.to_thread.run_sync(import_module(module).work, dict(request))
    except CoordError as error:
        raise background_process.ProcessFailed(str(error)) from error


def _print_snapshot_progress() -> None:
    take_due_snapshots = log_rolling.LogRolling.take
    take_snapshot = Snapshotter._take

    def print_due(self, durable_zxid):
        for snapshot in take_due_snapshots(self, durable_zxid):
            print(f"snapshot due: {snapshot.zxid}")
            yield snapshot

    async def print_finished(self, snapshot):
        await take_snapshot(self, snapshot)
        print(f"snapshot finished: {snapshot.zxid}")

    log_rolling.LogRolling.take = print_due
    Snapshotter._take = print_finished
