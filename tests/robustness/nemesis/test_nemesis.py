"""A short run of the nemesis. `make nemesis` injects many more faults."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.robustness.nemesis.__main__ import Nemesis
from tests.support.waiting import WAIT_SECONDS

FAULTS = ("change the members", "hang the disk of the leader")


@pytest.mark.nightly
async def test_a_short_run_survives_each_kind_of_fault(tmp_path: Path) -> None:
    nemesis = Nemesis(tmp_path, 1, 3, print, WAIT_SECONDS, only=FAULTS)
    await nemesis.run_faults(len(FAULTS))
    table = nemesis.summary()
    print(table)
    assert all(kind in table for kind in FAULTS)
    assert nemesis.journal.done["writes"] > 0
