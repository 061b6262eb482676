"""The plans that drain and fill brokers."""

from __future__ import annotations

import random
from collections import Counter
from itertools import chain, combinations

import pytest

from coord.recipes.kafka.move_plans import plan_moves, plan_replication
from recipes import Move, TopicPartition, assign
from tests.support.extent import extent

ORDERS = TopicPartition("orders", 0)


def spread(brokers, partitions, replication, topics=("orders",), racks=None):
    return {
        TopicPartition(topic, number): replicas
        for topic in topics
        for number, replicas in assign(
            brokers, partitions=partitions, replication=replication, racks=racks
        ).items()
    }


def after(targets, moves):
    return targets | {move.partition: move.target for move in moves}


def loads(targets):
    return Counter(chain.from_iterable(targets.values()))


def crowding(replicas, racks):
    """The number of pairs of replicas that share a known rack."""
    return sum(
        racks.get(one) is not None and racks.get(one) == racks.get(other)
        for one, other in combinations(replicas, 2)
    )


def random_cluster(seed):
    """Unbalanced topics on live and dead brokers, their racks, and the brokers to drain and fill."""
    chance = random.Random(seed)
    live, dead = list(range(chance.randint(4, 9))), [20, 21][: chance.randint(0, 2)]
    names = chance.choice([[None], ["a", "b"], ["a", "b", "c"], ["a", "b", "c", None]])
    racks = {broker: chance.choice(names) for broker in live}
    fill = live[: chance.randint(0, 2)]
    drain = chance.sample(live[2:], chance.randint(0, 1)) + dead[: chance.randint(0, 2)]
    holders = live[chance.randint(0, 1) :] + dead
    targets = {
        TopicPartition(topic, number): tuple(chance.sample(holders, replication))
        for topic, replication in (("a", 1), ("b", 2), ("c", 3))
        for number in range(chance.randint(0, 15))
    }
    return targets, racks, drain, fill


def test_every_plan_is_valid():
    for seed in range(extent(150)):
        targets, racks, drain, fill = random_cluster(seed)
        moves = plan_moves(targets, racks, drain, fill)
        assert moves == plan_moves(dict(reversed(targets.items())), racks, drain[::-1], fill[::-1]), seed
        assert loads(after(targets, moves)).keys().isdisjoint(drain), seed
        for key, current, target in moves:
            assert current == targets[key] != target, seed
            assert len(set(target)) == len(target) == len(current), seed
            assert all(broker in racks for broker in set(target) - set(current)), seed
        for _, current, target in plan_moves(targets, racks, drain):  # only filling reorders replicas
            assert all(old == new or old not in target for old, new in zip(current, target, strict=True)), (
                seed
            )


def test_draining_moves_only_what_it_must_and_spreads_it_over_the_racks():
    for seed in range(extent(150)):
        targets, racks, drain, _ = random_cluster(seed)
        for _, current, target in plan_moves(targets, racks, drain):
            kept = [broker for broker in current if broker not in drain]
            assert set(kept) < set(target), seed
            choices = combinations(racks.keys() - {*drain, *kept}, len(current) - len(kept))
            assert crowding(target, racks) == min(crowding([*kept, *new], racks) for new in choices), seed


def test_filling_only_evens_out_the_load_and_keeps_the_racks_spread():
    for seed in range(extent(150)):
        targets, racks, _, fill = random_cluster(seed)
        moves = plan_moves(targets, racks, fill=fill)
        before, load = loads(targets), loads(after(targets, moves))
        copies = [broker for _, current, target in moves for broker in set(target) - set(current)]
        assert Counter(copies) == load - before, seed  # no replica is copied in vain
        assert set(copies) <= set(fill), seed
        for _, current, target in moves:
            assert set(current) <= racks.keys(), seed
            assert crowding(target, racks) <= crowding(current, racks), seed
        if copies:
            assert max(load.values()) <= max(before.values()), seed
        if fill and not any(racks.values()) and before.keys() <= racks.keys():
            fullest = max(load[broker] for broker in racks.keys() - fill)
            assert all(load[broker] >= fullest - 1 for broker in fill), seed


def test_a_drained_brokers_replicas_and_leaders_are_spread_evenly():
    targets = spread(range(7), 420, 3)
    result = after(targets, plan_moves(targets, dict.fromkeys(range(1, 7)), drain=[0]))
    assert set(loads(result).values()) <= {209, 210, 211}
    leaders = Counter(replicas[0] for replicas in result.values())
    assert max(leaders.values()) - min(leaders.values()) <= 2


def test_new_brokers_get_a_share_of_every_topic_and_of_the_leaders():
    targets = spread(range(3), 60, 3, topics="abcd")
    moves = plan_moves(targets, dict.fromkeys(range(6)), fill=[3, 4, 5])
    result = after(targets, moves)
    assert set(loads(result).values()) == {120}
    shares = Counter((key.topic, broker) for key, replicas in result.items() for broker in replicas)
    assert 20 <= min(shares.values()) <= max(shares.values()) <= 40
    leaders = Counter(replicas[0] for replicas in result.values())
    assert set(leaders.values()) == {40}
    assert plan_moves(result, dict.fromkeys(range(6)), fill=[3, 4, 5]) == []


def test_a_new_broker_relieves_its_own_rack_if_every_rack_has_a_replica():
    racks = {1: "a", 2: "b", 3: "c"}
    targets = spread(racks, 10, 3, racks=racks)
    assert loads(after(targets, plan_moves(targets, racks | {4: "a"}, fill=[4]))) == {
        1: 5,
        2: 10,
        3: 10,
        4: 5,
    }


def test_two_dead_brokers_are_replaced_in_one_move():
    moves = plan_moves({ORDERS: (1, 2, 3)}, dict.fromkeys([1, 4, 5]), drain=[2, 3])
    assert moves == [Move(ORDERS, (1, 2, 3), (1, 4, 5))]


@pytest.mark.parametrize(
    ("drain", "fill", "message"),
    [
        ([1, 2], [], r"orders-0 needs 2 replicas, but .* are \[3\]"),
        ([1], [1], r"\[1\] are in both lists"),
        ([], [9], r"registered brokers \[1, 2, 3\] can be filled, got \[9\]"),
    ],
)
def test_an_impossible_plan_is_refused(drain, fill, message):
    with pytest.raises(ValueError, match=message):
        plan_moves({ORDERS: (1, 2)}, dict.fromkeys([1, 2, 3]), drain, fill)


@pytest.mark.parametrize(
    ("assignment", "counts"),
    [([(2, 1), (1, 2)] * 4, [2, 3, 3]), ([(1, 2), (1,), (2, 3), (3,), (1,), (2,)], [2, 2, 2])],
)
def test_filling_balances_the_preferred_leaders(assignment, counts):
    targets = {TopicPartition("orders", number): ids for number, ids in enumerate(assignment)}
    result = after(targets, plan_moves(targets, dict.fromkeys([1, 2, 3]), fill=[3]))
    assert sorted(Counter(ids[0] for ids in result.values()).values()) == counts


@pytest.mark.parametrize(
    ("current", "isr", "target"),
    [
        ((1,), (1,), (1, 3)),
        ((1, 3, 2), (1, 2, 3), (1, 3)),
        ((1, 2, 3), (1, 2), (1, 2)),
        ((1, 2, 3), (2, 3), (2, 3)),
        ((9, 1), (9, 1), (1,)),
        ((1, 9), (9,), (9,)),
    ],
)
def test_a_new_replication_factor_respects_the_isr_and_then_the_racks(current, isr, target):
    targets = {ORDERS: current, TopicPartition("other", 0): (3,)}
    moves = plan_replication(targets, {1: "a", 2: "a", 3: "b"}, {ORDERS: isr}, len(target))
    assert moves == [Move(ORDERS, current, target)]
