"""The sans-I/O core of the follower tracker. Broker 1 leads, and broker n is registered in epoch n."""

from __future__ import annotations

import math
import random

import pytest

from coord.recipes.kafka.broker_side.replica_progress import ReplicaProgress
from tests.unit.recipes.kafka.partition_leader import maximal_isr

LEADER_EPOCH = 7
TOKEN = 100
MAX_LAG = 10


class Partition:
    """Drives the core as the tracker does, with a manual clock and a stored ISR."""

    def __init__(self, isr=(1, 2, 3), length=0, replicas=(1, 2, 3)):
        self.core = ReplicaProgress(
            leader=1, leader_epoch=LEADER_EPOCH, token=TOKEN, isr=isr, length=length, max_lag=MAX_LAG
        )
        self.now = 0
        self.epochs = {broker: broker for broker in range(1, 5)}
        self.proposal = None
        self.assign(replicas)

    @property
    def high_watermark(self):
        return self.core.high_watermark

    def wait(self, seconds=0):
        self.now += seconds
        self.core.advance(self.now)
        if (proposal := self.core.begin_change(self.now)) is not None:
            assert self.proposal is None, "two writes are in progress"
            self.proposal = proposal

    def assign(self, replicas):
        self.replicas = replicas
        self.core.set_replicas(replicas, dict(self.epochs))
        self.wait()

    def register(self, broker, epoch):
        self.epochs[broker] = epoch
        self.assign(self.replicas)

    def append(self, length):
        self.core.report_length(length)
        self.wait()

    def report(self, broker, length, epoch=None, leader_epoch=LEADER_EPOCH):
        epoch = epoch or self.epochs[broker]
        self.core.report_follower(broker, length, broker_epoch=epoch, leader_epoch=leader_epoch, now=self.now)
        self.wait()

    def finish(self, isr=None):
        """End the write. By default, it is applied as proposed."""
        add, remove = self.proposal
        self.proposal = None
        self.core.finish_change(isr or tuple(sorted({*self.core.isr, *add} - remove)), self.now)
        self.wait()


# -- rule 1: the high watermark -------------------------------------------------------------------------


def test_the_high_watermark_starts_at_zero_and_waits_for_every_member():
    partition = Partition(length=5)
    partition.report(2, 5)
    assert partition.high_watermark == 0
    partition.report(3, 4)
    assert partition.high_watermark == 4
    assert Partition(isr=(1,), length=5).high_watermark == 5


def test_reports_may_arrive_out_of_order():
    partition = Partition()
    partition.append(5)
    partition.append(3)
    partition.report(2, 5)
    partition.report(2, 1)
    partition.report(3, 5)
    assert partition.high_watermark == 5


@pytest.mark.parametrize(
    "report", [(2, 9, 2, LEADER_EPOCH - 1), (2, 9, 2, LEADER_EPOCH + 1), (2, 9, 1), (4, 9), (1, 9)]
)
def test_an_invalid_report_is_ignored(report):
    partition = Partition(isr=(1, 2), length=5)
    partition.report(*report)
    assert (partition.high_watermark, partition.proposal) == (0, None)


def test_a_report_beyond_the_leader_changes_nothing():
    partition = Partition(isr=(1, 2), length=5)
    with pytest.raises(ValueError, match="at most the leader's, 5, got 6"):
        partition.report(2, 6, epoch=TOKEN + 1)
    partition.report(2, 5)
    assert (partition.high_watermark, partition.proposal) == (5, None)


def test_a_follower_catches_up_with_a_busy_leader_that_is_alone():
    partition = Partition(isr=(1,))
    for length in range(1, 4):
        partition.append(length)
        partition.report(2, length - 1)
    assert partition.proposal.add == {2: 2}


def test_the_high_watermark_waits_for_an_outsider_only_until_its_deadline():
    partition = Partition(isr=(1,))
    partition.append(1)
    partition.report(2, 0)
    partition.append(2)
    partition.report(2, 1)
    partition.append(3)
    assert (partition.high_watermark, partition.core.next_deadline(0)) == (2, MAX_LAG)
    partition.wait(MAX_LAG)
    partition.report(2, 2)  # too late
    partition.append(4)
    assert (partition.high_watermark, partition.proposal) == (4, None)


@pytest.mark.parametrize("absence", ["restart", "silence", "restart after a report"])
def test_a_follower_with_a_backlog_delays_no_write_until_it_is_close(absence):
    """The leader gets 10 entries a second. The follower returns after 8 seconds, and copies 20 a second."""
    partition = Partition(isr=(1,))
    partition.append(1)
    if absence != "restart":
        partition.report(2, 0)
    partition.wait(8)
    partition.append(80)
    if absence != "silence":
        partition.register(2, 200)
    delayed = []
    for step in range(1, 100):
        partition.wait(0.1)
        partition.append(80 + step)
        partition.report(2, min(2 * step, 79 + step))
        delayed.append(80 + step - partition.high_watermark)
    assert maximal_isr(partition.core) == {1, 2}
    assert sum(count > 1 for count in delayed) <= 20
    assert max(delayed) <= 11


@pytest.mark.parametrize("speed", [0.5, 1.3, 3])
def test_a_follower_that_is_seconds_behind_and_not_steady_delays_no_write(speed):
    partition = Partition(isr=(1,))
    for step in range(400):
        length = 60 + step
        copied = int(speed * step)
        if length - copied <= 15:
            break
        partition.append(length)
        partition.report(2, copied)
        assert partition.high_watermark == length
        partition.wait(0.1)


@pytest.mark.parametrize(
    ("interval", "in_flight"),
    [(0.01, 1), (0.01, 20), (0.3, 3), (4, 1), (0.1, 12), (1, 2), (0.1, 20), (0.5, 6)],
)
def test_a_follower_that_keeps_up_joins_under_constant_writes(interval, in_flight):
    partition = Partition(isr=(1,))
    for length in range(100, 300):
        partition.append(length)
        partition.report(2, length - in_flight)
        if partition.proposal:
            break
        partition.wait(interval)
    assert partition.proposal == ({2: 2}, set())


# -- rule 2: joining ------------------------------------------------------------------------------------


def test_a_follower_needs_the_initial_log_although_the_high_watermark_is_lower():
    partition = Partition(isr=(1, 2), length=5)
    partition.report(3, 4)
    assert partition.proposal is None
    partition.report(3, 5)
    assert partition.proposal.add == {3: 3}


def test_a_follower_needs_the_high_watermark_and_counts_before_its_write_begins():
    partition = Partition(isr=(1,))
    partition.append(2)
    partition.report(2, 1)
    assert partition.proposal is None
    partition.report(2, 2)
    partition.report(3, 2)
    partition.append(3)
    partition.report(2, 3)
    partition.wait(MAX_LAG - 1)
    assert (partition.proposal.add, maximal_isr(partition.core)) == ({2: 2}, {1, 2, 3})
    partition.finish()
    assert (partition.proposal.add, partition.high_watermark) == ({3: 3}, 2)


def test_a_follower_joins_only_in_its_registered_epoch():
    partition = Partition(isr=(1,))
    partition.report(2, 0, epoch=200)
    partition.register(2, 200)
    assert partition.proposal is None
    partition.report(2, 0)
    assert partition.proposal.add == {2: 200}


def test_a_refused_follower_backs_off_until_it_restarts():
    partition = Partition(isr=(1,))
    partition.report(2, 0)
    for seconds in (1, 2, 4, 8, 16, 30, 30):
        partition.finish(isr=(1,))
        partition.wait(seconds - 0.5)
        partition.report(2, 0)
        assert maximal_isr(partition.core) == {1}
        partition.wait(0.5)
        partition.report(2, 0)
    partition.finish(isr=(1,))
    partition.register(2, 200)
    partition.report(2, 0)
    assert partition.proposal.add == {2: 200}


def test_a_removed_follower_needs_the_length_at_its_removal():
    partition = Partition(isr=(1, 2))
    partition.append(5)
    partition.wait(MAX_LAG - 1)
    partition.append(6)
    partition.register(2, 200)
    partition.report(3, 0)
    partition.finish()
    partition.report(2, 5)
    assert (partition.high_watermark, maximal_isr(partition.core)) == (0, {1, 3})
    partition.report(2, 6)
    assert maximal_isr(partition.core) == {1, 2, 3}


def test_a_follower_that_leaves_the_replicas_is_forgotten():
    partition = Partition(length=5)
    partition.report(3, 5)
    partition.assign((1, 2))
    partition.assign((1, 2, 3))
    partition.report(2, 5)
    assert partition.high_watermark == 0


# -- rule 3: lagging ------------------------------------------------------------------------------------


def test_a_lagging_follower_counts_until_the_write_has_removed_it():
    partition = Partition(isr=(1, 2))
    partition.append(2)
    partition.wait(MAX_LAG - 1)
    partition.report(2, 1)  # progress below the target does not extend the deadline
    assert partition.proposal is None
    partition.wait(1)
    assert (partition.proposal.remove, partition.high_watermark) == ({2}, 1)
    partition.finish()
    assert (partition.core.isr, partition.high_watermark) == ((1,), 2)


def test_an_idle_follower_has_no_deadline_and_gets_the_full_time_for_the_next_write():
    partition = Partition(isr=(1, 2), length=5)
    partition.report(2, 5)
    assert partition.core.next_deadline(0) == math.inf
    partition.wait(1000)
    partition.append(6)
    assert (partition.proposal, partition.core.next_deadline(1000)) == (None, 1000 + MAX_LAG)


def test_a_follower_that_is_always_slightly_behind_stays():
    partition = Partition(isr=(1, 2))
    for length in range(1, 50):
        partition.append(length)
        partition.report(2, length - 1)
        partition.wait(MAX_LAG - 1)
    assert partition.proposal is None


# -- rule 4: restarts -----------------------------------------------------------------------------------


@pytest.mark.parametrize("is_shown_by_report", [False, True])
def test_a_restarted_follower_is_removed_before_it_counts_again(is_shown_by_report):
    partition = Partition(isr=(1, 2), length=5)
    if is_shown_by_report:
        partition.report(2, 5, epoch=TOKEN + 1)
    else:
        partition.register(2, TOKEN + 1)
    assert partition.proposal == ({}, {2})
    partition.register(2, TOKEN + 1)
    partition.report(2, 5)
    assert partition.high_watermark == 0
    partition.finish()
    partition.report(2, 5)
    partition.finish()
    assert (partition.core.isr, partition.proposal) == ((1, 2), None)


def test_a_follower_that_restarts_during_its_addition_is_removed_afterwards():
    partition = Partition(isr=(1,))
    partition.report(2, 0)
    partition.register(2, 50)
    partition.finish()
    assert partition.proposal == ({}, {2})


def test_the_stored_isr_replaces_the_known_one():
    partition = Partition(isr=(1, 2))
    partition.report(3, 0)
    partition.finish(isr=(1, 3))
    assert (maximal_isr(partition.core), partition.proposal) == ({1, 3}, None)


# -- random histories -----------------------------------------------------------------------------------


WEIGHTS = {"append": 4, "copy": 8, "report": 8, "wait": 2, "restart": 1, "watch": 2, "write": 6}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_every_electable_follower_has_the_acknowledged_writes(seed):
    rng = random.Random(seed)
    assert sum(run_history(rng) for _ in range(40)) > 100, "too few followers have joined"


def run_history(rng):
    """Check a history with delayed reports, registrations and writes. Returns the number of additions."""
    initial_length = rng.randrange(4)  # an earlier leader may have acknowledged all of it
    partition = Partition(isr=(1, 2), length=initial_length, replicas=(1, 2, 3, 4))
    core = partition.core
    logs = {2: initial_length, 3: 0, 4: 0}
    epochs = dict(partition.epochs)
    stored = {2: 2}  # the followers in the stored ISR, with the epochs in which they can be elected
    reports = []
    is_applied = False
    additions = 0
    for step in range(300):
        previous = core.high_watermark
        broker = rng.choice([2, 3, 4])
        match rng.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]:
            case "append":
                partition.append(core.length + 1)
            case "copy":
                logs[broker] = rng.choice([core.length, rng.randint(logs[broker], core.length)])
                reports.append((broker, logs[broker], epochs[broker]))
            case "report" if reports:
                partition.report(*reports.pop(rng.randrange(len(reports))))
            case "wait":
                partition.wait(rng.choice([1, MAX_LAG]))
            case "restart":
                epochs[broker] = TOKEN + 1 + step
                logs[broker] = 0
            case "watch":
                partition.register(broker, epochs[broker])
            case "write" if is_applied:
                is_applied = False
                partition.finish(isr=(1, *stored))
            case "write" if partition.proposal:
                add, remove = partition.proposal
                candidates = (stored | add).items()
                stored = {
                    one: epoch for one, epoch in candidates if epochs[one] == epoch and one not in remove
                }
                additions += len(add.keys() & stored)
                is_applied = True
        assert previous <= core.high_watermark <= core.length
        for follower, epoch in stored.items():
            assert epochs[follower] != epoch or logs[follower] >= max(core.high_watermark, initial_length)
    if is_applied:
        partition.finish(isr=(1, *stored))
    for _ in range(10):  # without further faults, all followers join
        for broker in logs:
            partition.register(broker, epochs[broker])
            partition.report(broker, core.length)
        if partition.proposal:
            partition.finish()
        partition.wait(MAX_LAG)
    assert (set(core.isr), core.high_watermark) == ({1, 2, 3, 4}, core.length)
    return additions
