"""The updates of the manual's replicated log are limited, so a returning follower does not stall writes."""

from __future__ import annotations

from coord.recipes.kafka.broker_side.replica_progress import ReplicaProgress
from demos.replicated_log import Log, Record
from tests.unit.recipes.kafka.partition_leader import maximal_isr

WRITES_PER_SECOND = 100
RESTART_SECONDS = 14
RECORD = Record(0, "message")


def return_of_follower(directory, copies_per_second):
    """Return the longest time that a write has waited, and whether the follower has joined in two minutes."""
    leader, follower = Log(directory / "leader"), Log(directory / "follower")
    leader.append([RECORD] * (RESTART_SECONDS * WRITES_PER_SECOND))
    progress = ReplicaProgress(leader=1, leader_epoch=0, token=1, isr=(1,), length=0, max_lag=30)
    progress.set_replicas([1, 2], {1: 1, 2: 2})
    progress.report_length(len(leader.records))
    now = RESTART_SECONDS
    progress.advance(now)
    longest = 0
    while now < 120 and 2 not in maximal_isr(progress):
        progress.report_follower(2, len(follower.records), broker_epoch=2, leader_epoch=0, now=now)
        progress.advance(now)
        update = leader.update_for(follower.position)
        follower.apply(update)
        for _ in range(len(update["records"]) * WRITES_PER_SECOND // copies_per_second):
            now += 1 / WRITES_PER_SECOND
            leader.records.append(RECORD)  # without a sync for each write
            progress.report_length(len(leader.records))
            progress.advance(now)
            longest = max(longest, (len(leader.records) - progress.high_watermark) / WRITES_PER_SECOND)
    return longest, 2 in maximal_isr(progress)


def test_a_follower_joins_after_a_restart_without_a_long_stall(tmp_path):
    longest, has_joined = return_of_follower(tmp_path, copies_per_second=160)
    assert has_joined
    assert longest < 2


def test_a_follower_that_is_slower_than_the_producers_stays_outside_the_isr(tmp_path):
    assert return_of_follower(tmp_path, copies_per_second=80) == (0, False)
