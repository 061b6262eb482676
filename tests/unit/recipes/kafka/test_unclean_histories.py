"""Enumerates the small histories of one partition, up to its first unclean election, with the real rules.

The brokers have disk IDs, and `min_in_sync` is 2: after each event, a write is acknowledged if the ISR has
two members. Every event has its own zxid. A history has at most two new disks and two moves.
"""

from __future__ import annotations

from itertools import combinations
from typing import NamedTuple

import pytest

from coord.recipes.kafka import partition_rules as rules
from coord.recipes.kafka.records import NO_LEADER, PartitionState, TopicRecord

BROKERS = frozenset({1, 2, 3, 4})


class History(NamedTuple):
    record: TopicRecord
    state: PartitionState
    complete: frozenset
    """The brokers that have every acknowledged write."""
    stayed: frozenset
    """The brokers that were in the ISR at the last acknowledged write, and still have that log."""
    mzxid: int = 1
    departures: tuple = ()
    replacements: tuple = ()
    moved_at: int = 0
    dead: frozenset = frozenset()
    events: tuple = ()

    @property
    def zxid(self):
        return len(self.events) + 1

    @property
    def replicas(self):
        return self.record.replicas[0]

    def count(self, kind):
        return sum(event[0] == kind for event in self.events)

    def after(self, *event):
        return self._replace(events=(*self.events, event))

    def write(self, state):
        if state is self.state:
            return self
        departures = rules.departures_after(self.state, self.mzxid, self.departures, state.isr)
        return self._replace(state=state, mzxid=self.zxid, departures=departures)

    def erase(self, brokers):
        return self._replace(
            complete=self.complete.difference(brokers), stayed=self.stayed.difference(brokers)
        )


def fail(history, broker):
    """A follower fails and returns later. The last member of the ISR never returns."""
    history = history.after("fail", broker)
    if history.state.isr == (broker,):
        history = history._replace(dead=frozenset({broker}))
    return history.write(rules.after_failure(history.replicas, history.state, BROKERS - {broker}, 1))


def catch_up(history, broker):
    history = history.after("catch up", broker)._replace(complete=history.complete | {broker})
    return history.write(rules.with_isr(history.replicas, history.state, [broker], []))


def replace_disk(history, broker):
    history = history.after("new disk", broker).erase([broker])
    history = history._replace(replacements=(*history.replacements, (broker, history.zxid)))
    emptied = rules.replaced_replicas(history.state, history.mzxid, dict(history.replacements))
    live = BROKERS - history.dead
    return history.write(rules.after_data_loss(history.replicas, history.state, emptied, live, 1))


def begin_move(history, target):
    history = history.after("move", target)
    return history._replace(record=rules.begin_reassignment(history.record, 0, target), moved_at=history.zxid)


def end_move(history):
    """The removed replicas discard their logs."""
    ending = rules.end_reassignment(history.record, 0, history.state, BROKERS - history.dead, 1)
    if not history.record.reassigning or ending is None:
        return history
    record, state = ending
    removed = history.record.removing.get(0, ())
    history = history.after("end of the move").write(state).erase(removed)
    return history._replace(record=record, departures=rules.drop_departures(history.departures, removed))


def acknowledge(history):
    if history.state.leader == NO_LEADER or len(history.state.isr) < 2:
        return history
    return history._replace(complete=frozenset(history.state.isr), stayed=frozenset(history.state.isr))


def successors(history):
    for broker in history.replicas:
        if history.state.leader != NO_LEADER:
            yield (fail if broker in history.state.isr else catch_up)(history, broker)
        if history.count("new disk") < 2 and broker not in history.dead:
            yield replace_disk(history, broker)
    if history.count("move") < 2:
        for target in (*combinations(sorted(BROKERS), 2), *combinations(sorted(BROKERS), 3)):
            if set(target) != set(history.record.target(0)):
                yield begin_move(history, target)


def offline_histories(history, events):
    for successor in map(acknowledge, map(end_move, successors(history))):
        if successor.state.leader == NO_LEADER:
            yield successor
        if events > 1:
            yield from offline_histories(successor, events - 1)


def elect(history, live):
    cluster = rules.ClusterState(live, unclean=True, replacements=dict(history.replacements))
    adding = history.record.adding.get(0, ())
    arguments = {"departures": history.departures, "adding": adding, "added_at": history.moved_at}
    return rules.decide_state(history.replicas, history.state, cluster, 1, **arguments).leader


@pytest.mark.parametrize(
    ("events", "expected_count"), [(3, 304), pytest.param(5, 79_144, marks=pytest.mark.slow)]
)
def test_a_replica_that_stayed_in_sync_is_not_passed_over(events, expected_count):
    count = 0
    for replicas in ((1, 2), (1, 2, 3)):
        everyone = frozenset(replicas)
        start = History(TopicRecord({0: replicas}), PartitionState(1, 0, 1, replicas), everyone, everyone)
        for history in offline_histories(start, events):
            count += 1
            # A choice among more replicas is also the choice between its winner and each other one.
            for live in combinations(set(history.replicas) - history.dead, 2):
                if history.stayed.intersection(live):
                    assert elect(history, live) in history.complete, (history.events, live)
    assert count == expected_count
