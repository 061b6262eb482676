"""Reads from a member's log how it has got its snapshots, and makes an absent member need one."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass

import coord
from tests.support.ensemble.processes import EnsembleProcesses

WRITTEN = re.compile(r"snapshot written .*zxid=(\w+) entries=(\d+) seconds=([\d.]+)")
RESTARTED = re.compile(r"this member is restarting .*the leader's snapshot is saved")
ALL_LINES = 1_000_000
OUTRUNNING_WRITES = 64
OUTRUNNING_BYTES = 500_000


@dataclass(frozen=True)
class SnapshotHistory:
    saves: dict[int, float]
    """By zxid, the duration of each snapshot that the server has saved itself, which replays no entry."""
    replays: int
    """The number of snapshots that a child process has built from the log."""
    restarts: int
    """How often the member has kept a leader's snapshot on disk, and has restarted to load it."""
    errors: list[str]


def snapshot_history(ensemble: EnsembleProcesses, member: int) -> SnapshotHistory:
    log = ensemble.log(member, ALL_LINES)
    written = WRITTEN.findall(log)
    return SnapshotHistory(
        saves={int(zxid, 16): float(seconds) for zxid, entries, seconds in written if entries == "0"},
        replays=sum(entries != "0" for _, entries, _ in written),
        restarts=len(RESTARTED.findall(log)),
        errors=[line for line in log.splitlines() if " ERROR " in line],
    )


async def outrun_log(ensemble: EnsembleProcesses) -> None:
    """Write twice as much log as a leader keeps in memory, and leave no data behind."""
    async with ensemble.connect(*ensemble.awake) as zk:
        await zk.ensure_path("/outrun")
        for data in [os.urandom(OUTRUNNING_BYTES)] * OUTRUNNING_WRITES + [b""]:
            with suppress(coord.ConnectionLost, coord.SessionExpired):  # one more or less does not matter
                await zk.set("/outrun", data)
