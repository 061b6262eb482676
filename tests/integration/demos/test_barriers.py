"""The demo of barriers, in which one worker is killed during a step."""

from __future__ import annotations

import pytest

from tests.integration.demos.playing import confirmed_claims, play


@pytest.mark.nightly
def test_a_killed_worker_breaks_the_barrier_and_a_new_group_finishes() -> None:
    assert confirmed_claims(play("barriers")).splitlines() == [
        "no worker passes the closed barrier",
        "the job does not start with two of three workers",
        "no worker begins step 2 while carl is in step 1",
        "the others get BarrierBroken, which names carl",
        "no worker continues without a full group",
        "a new group takes all steps, and finishes",
    ]
