"""The demo of a limit for many callers, which the API itself checks."""

from __future__ import annotations

import pytest

from tests.integration.demos.playing import confirmed_claims, play


@pytest.mark.nightly
def test_the_limit_is_never_exceeded() -> None:
    claims = confirmed_claims(play("rate_limit"))
    assert "no second had more than 10 permits" in claims
    assert "the other callers continued within the limit" in claims
