"""A few seeds of the resuming caches. ``make verify`` runs more of them, and their mutants."""

from __future__ import annotations

import pytest

from tests.robustness.simulation.seeds import run_seed
from tests.support.seed_search import run_until_seen

pytestmark = pytest.mark.slow


@pytest.mark.timeout(600)  # it takes several seeds until every fault has occurred
def test_a_cache_that_is_not_stale_equals_the_readable_tree():
    def injected_faults(seed):
        outcome = run_seed("caches", seed)
        assert outcome.failure is None, f"{outcome.failure}; replay: {outcome.replay}"
        return outcome.faults

    faults = [
        "changed ACL",
        "restored ensemble",
        "crash of one member",
        "expired sessions",
        "snapshot at a read-only member",
        "repaired ACL of a topic",
        "expired session of a topic view",
    ]
    run_until_seen(faults, injected_faults, at_most=30)
