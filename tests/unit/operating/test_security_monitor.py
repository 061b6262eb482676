"""The server warns about a member whose security settings are weaker than those of others."""

from __future__ import annotations

import pytest

from coord.config import Config
from coord.config.security_features import security_summary
from coord.operating.monitoring.security_monitor import CHECK_SECONDS, REPEAT_SECONDS, SecurityMonitor
from coord.replica.members.peer_info import PeerInfo
from tests.unit.replica.member import Member
from tests.unit.replica.sample_members import MEMBERS

ENSEMBLE = {"members": MEMBERS.members, "my_id": 1}
SASL = frozenset({"sasl"})
OPEN, GUARDED = Config(**ENSEMBLE), Config(**ENSEMBLE, enforced_schemes=SASL)


def about(config: Config) -> PeerInfo:
    """Return the `PeerInfo` that another member receives."""
    return PeerInfo.decode(PeerInfo(security_features=security_summary(config)).encode())


def test_a_mismatch_is_logged_at_once_daily_and_when_resolved(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "coord.security")
    members = Member(**ENSEMBLE, enforced_schemes=SASL).replica.members
    watch = SecurityMonitor(members)

    def told(seconds: float) -> list[str]:
        caplog.clear()
        watch.warn(seconds)
        return [f"{record.getMessage()} {record.__dict__.get('fields', {})}" for record in caplog.records]

    assert told(0) == []
    members.peer_infos = {2: about(OPEN), 3: about(GUARDED), 9: about(OPEN)}
    members.connected = lambda: [2, 3]  # 9 was stopped
    line = "a member has weaker security settings than others {'member': 2, 'lacks': 'authentication'}"
    assert told(1) == [line]
    assert told(1 + CHECK_SECONDS) == []
    assert told(1 + REPEAT_SECONDS) == [line]
    members.peer_infos = {2: about(GUARDED), 3: about(GUARDED)}
    assert told(2 + REPEAT_SECONDS) == ["all members have the same security settings {}"]
    assert told(3 + REPEAT_SECONDS) == []


def test_a_member_notices_that_it_is_the_weak_one() -> None:
    members = Member(**ENSEMBLE).replica.members
    members.peer_infos, members.connected = {2: about(GUARDED)}, lambda: [2]
    assert members.missing_security() == {1: ["authentication"]}
