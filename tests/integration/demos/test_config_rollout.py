"""The demo of a configuration that several services follow, and the validation of its documents."""

from __future__ import annotations

import pytest

from demos.config_rollout import SERVICES, Settings
from tests.integration.demos.playing import confirmed_claims, play


@pytest.mark.slow
def test_valid_releases_reach_all_services_and_broken_ones_none() -> None:
    lines = play("config_rollout")
    claims = confirmed_claims(lines)
    assert [f"release {release}," in claims for release in (2, 3, 4)] == [True, False, True]
    assert "all services rejected both, and kept release 2" in claims
    assert "no service has lost its session" in claims
    assert sum("JSONDecodeError" in line for line in lines) == len(SERVICES)
    assert sum("uses release 2" in line for line in lines) == 2 * len(SERVICES)
    assert not any("uses release 3" in line for line in lines)


@pytest.mark.parametrize(
    "document",
    [
        b"",
        b"{",
        b"[1, 2]",
        b'{"release": 1}',
        b'{"release": 1, "rate": 0}',
        b'{"release": 1, "rate": 1, "x": 1}',
    ],
)
def test_invalid_settings_are_refused(document: bytes) -> None:
    with pytest.raises((ValueError, TypeError)):
        Settings.parse(document)


def test_valid_settings_are_parsed() -> None:
    assert Settings.parse(b'{"release": 1, "rate": 2}') == Settings(1, 2)
