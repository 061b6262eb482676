"""The updates of docs/howto/replication.md are limited, so a returning follower does not stall writes."""

from __future__ import annotations

import re
from pathlib import Path

from coord.recipes.kafka.replica_progress import ReplicaProgress

PAGE = Path(__file__).parents[3] / "docs/howto/replication.md"
WRITES_PER_SECOND = 100
RESTART_SECONDS = 14


def return_of_follower(copies_per_second):
    """Return the longest time that a write has waited, and whether the follower has joined in two minutes."""
    (code,) = [
        each for each in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.S) if "bisect" in each
    ]
    page = {}
    exec(code, page)
    leader = [0] * (RESTART_SECONDS * WRITES_PER_SECOND)
    follower = []
    progress = ReplicaProgress(leader=1, leader_epoch=0, token=1, isr=(1,), length=0, max_lag=30)
    progress.set_replicas([1, 2], {1: 1, 2: 2})
    progress.report_length(len(leader))
    now = RESTART_SECONDS
    progress.advance(now)
    longest = 0
    while now < 120 and 2 not in progress.maximal_isr:
        progress.report_follower(2, len(follower), broker_epoch=2, leader_epoch=0, now=now)
        progress.advance(now)
        update = page["next_update"](leader, page["position"](follower))
        page["apply_update"](follower, update)
        for _ in range(len(update["entries"]) * WRITES_PER_SECOND // copies_per_second):
            now += 1 / WRITES_PER_SECOND
            leader.append(0)
            progress.report_length(len(leader))
            progress.advance(now)
            longest = max(longest, (len(leader) - progress.high_watermark) / WRITES_PER_SECOND)
    return longest, 2 in progress.maximal_isr


def test_a_follower_joins_after_a_restart_without_a_long_stall():
    longest, has_joined = return_of_follower(copies_per_second=160)
    assert has_joined
    assert longest < 2


def test_a_follower_that_is_slower_than_the_producers_stays_outside_the_isr():
    assert return_of_follower(copies_per_second=80) == (0, False)
