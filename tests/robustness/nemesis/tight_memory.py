"""The settings and the check of a run in which no member has room for a second copy of the state.

The run begins by leaving each member far behind once, so that the check does not depend on the seed.
"""

from __future__ import annotations

from collections.abc import Callable

from tests.robustness.nemesis.workload import Violation
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.ensemble.snapshot_history import snapshot_history

LIMIT_BYTES = 256 * 1024 * 1024
SETTINGS = {"snapCount": "300", "autopurge.snapRetainCount": "1"}
LEAVE_BEHIND_WEIGHT = 6


def check(ensemble: EnsembleProcesses, report: Callable[[str], None]) -> None:
    """Report each member's counts. Raises `Violation` unless all have taken the paths for tight memory."""
    wrong = []
    for member in ensemble.ids:
        history = snapshot_history(ensemble, member)
        report(
            f"member {member}: {len(history.saves)} saves of its own, {history.replays} by a child, "
            f"{history.restarts} restarts to load a leader's snapshot"
        )
        if not history.saves or history.replays or not history.restarts:
            wrong.append(member)
    if wrong:
        raise Violation(
            "expected each member to save all its snapshots itself, and to restart to load a leader's "
            f"snapshot, but the members {wrong} did not; read their logs, or run for longer"
        )
