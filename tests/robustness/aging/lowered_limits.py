"""Lowers the limits of coord's caches, so that each cache is full before the first census.

A bounded cache therefore needs no exception, and the test shows that its limit works.
"""

from __future__ import annotations

from importlib import import_module
from typing import Final

LOWERED_LIMITS: Final = {
    "coord.client.contender_creation.REMEMBERED_PATHS_MAX": 5,
    "coord.console.logins.LOGINS_MAX": 5,
    "coord.console.members.SAMPLES_KEPT": 5,
    "coord.recipes.once.once.JOBS_MAX": 5,
    "coord.recipes.queues.workers.FAILING_ITEMS_MAX": 5,
    "coord.recipes.semaphore.known_permits.PATHS_MAX": 5,
    "coord.replica.clients.session_tracker._OWNER_RETENTION_TICKS": 100,
    "coord.replica.log_rolling.SNAPSHOT_SEGMENTS": 1,
    "coord.replica.log_throttle.KINDS_MAX": 5,
    "coord.replica.members.digest_check.DIGESTS_MAX": 2,
    "coord.replica.members.digest_check.FINGERPRINTS_MAX": 2,
    "coord.replica.replica.QUANTILE_WINDOW_MS": 30_000,
    "coord.server.startup.recovery.RECENT_BYTES_MAX": 200,
    "coord.server.log_ages._PRECISION": 0.001,
    "coord.server.log_ages._THINNING_MIN": 4,
    "coord.state.acl._RAW_LISTS_MAX": 5,
    "coord.state.recent_changes.EPOCHS_MAX": 5,
    "coord.zab.lineage.EPOCHS_KEPT": 5,
}
"""Each name is that of the variable in the module that reads the limit."""


def lower_limit(name: str, value: float) -> None:
    """Set a limit for the rest of this process's life. Raises `LookupError` if the limit does not exist."""
    module_name, _, variable = name.rpartition(".")
    module = import_module(module_name)
    if variable not in vars(module):
        raise LookupError(f"expected the limit {name}, but it does not exist; update LOWERED_LIMITS")
    setattr(module, variable, value)
