"""Checking many quotas does not block the server. `tests/unit/state/test_quotas.py` tests the messages."""

from __future__ import annotations

import pytest

from coord.replica.load_warnings import QUOTA_CHECK_INTERVAL_MS, QUOTAS_PER_TICK_MAX, QuotaWarnings
from coord.state.acl import OPEN_UNSAFE, AccessLists
from coord.state.node import Node
from coord.state.quotas import Quota


def test_many_quotas_are_checked_over_several_ticks(caplog: pytest.LogCaptureFixture) -> None:
    limits = Node(b"count=1,bytes=-1", AccessLists().intern(OPEN_UNSAFE), 0, 0, 0)
    quotas = {f"/{index}": Quota(limits, znodes=2, size=0) for index in range(2 * QUOTAS_PER_TICK_MAX + 1)}
    warnings = QuotaWarnings()
    logged = []
    for beat in range(5):
        warnings.check(quotas, QUOTA_CHECK_INTERVAL_MS + beat)
        logged.append(len(caplog.records))
    assert logged == [QUOTAS_PER_TICK_MAX, 2 * QUOTAS_PER_TICK_MAX, *[2 * QUOTAS_PER_TICK_MAX + 1] * 3]
    del quotas["/0"]
    warnings.check(quotas, 3 * QUOTA_CHECK_INTERVAL_MS)
    quotas["/0"] = Quota(limits, znodes=2, size=0)
    for beat in range(4):
        warnings.check(quotas, 5 * QUOTA_CHECK_INTERVAL_MS + beat)
    assert len(caplog.records) == logged[-1] + 1, "a new quota"
