"""Properties of `ItemChooser`, on a model of a queue with any mix of items."""

from __future__ import annotations

import cProfile
import pstats
import random
from bisect import insort
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import pairwise, product

import pytest

from coord.recipes.queues import choice
from coord.recipes.queues.backoff import TRIES_WITHOUT_DELAY, NextItem, retry_delay
from coord.recipes.queues.choice import Attempt, Confirm, EntryState, ItemChooser, ListMore, Read, Take, Wait
from coord.recipes.queues.layout import rank_of
from tests.support.extent import extent

STEPS_MAX = 10_000
"""An attempt that needs more steps spins."""
FIRST_TURNS = [NextItem.FRESH, NextItem.OVERDUE]


@pytest.fixture(autouse=True)
def few_relisted(monkeypatch):
    """Let short queues cover both the entries that are listed again and those that are only remembered."""
    monkeypatch.setattr(choice, "RELISTED_MAX", 16)


@dataclass
class Entry:
    fails: bool = False
    tries: int = 0
    is_writable: bool = True
    is_movable: bool = True
    mtime: float = -1e6


class Model:
    """A queue in virtual time. `cost` counts the names and entries that its consumers have received."""

    def __init__(self, tries=None, longest_delay=4.0):
        self.options = tries, longest_delay
        self.entries = {}
        self.names = []
        self.locks = set()
        self.creates = 0
        self.now = 0.0
        self.cost = 0
        self.failures = defaultdict(list)
        """The times of the failures, by consumer, entry and step."""
        self.taken = Counter()

    def put(self, priority=100, **properties):
        name = f"entry-{priority:03d}-{self.creates:010d}"
        self.creates += 1
        self.entries[name] = Entry(**properties)
        insort(self.names, name)
        return name

    def delete(self, name):
        del self.entries[name]
        self.names.remove(name)

    def state(self, name):
        self.cost += 1
        return EntryState(name, self.entries[name].tries, self.now - self.entries[name].mtime)

    def consumer(self, first_turn=NextItem.FRESH, budgets=1):
        return ItemChooser(*self.options, first_turn, budgets * choice.FIRST_BUDGET)

    def random_consumer(self, chance):
        return self.consumer(chance.choice(FIRST_TURNS), 1 / (1 - chance.random()))

    def list(self, chooser, count):
        names = self.names[:count]
        self.cost += len(names)
        changes = 2 * self.creates - len(self.names)
        chooser.note_listing(
            names, children=len(self.names), changes=changes, zxid=changes, locks=len(self.locks)
        )
        return Attempt(count, max(names, default=""), set(self.locks), expects_deletions=True)

    def find(self, chooser):
        attempt = self.list(chooser, chooser.first_count(1))
        for _ in range(STEPS_MAX):
            match chooser.next_step(attempt, 2, self.now):
                case ListMore(count):
                    attempt = self.list(chooser, count)
                case Read(names):
                    chooser.note_gone(name for name in names if name not in self.entries)
                    for name in filter(self.entries.__contains__, names):
                        chooser.note_read(name, self.state(name), self.now)
                case Confirm(names):
                    self.cost += len(names)
                    chooser.note_gone(name for name in names if name not in self.entries)
                    attempt.confirmed.update(names)
                case result:
                    return result
        raise AssertionError("the search does not end")

    def claim(self, chooser):
        """Return the name of the item that the consumer gets now, or None."""
        for _ in range(STEPS_MAX):
            found = self.find(chooser)
            if isinstance(found, Wait):
                assert found.due > self.now
                assert all(
                    entry.fails or entry.tries or name in self.locks for name, entry in self.entries.items()
                )
                return None
            assert isinstance(found, Take)
            name = found.names[0]
            is_its_turn = chooser.note_choice(name, self.state(name), self.now)
            if chooser.must_set_aside(name):
                self.move(chooser, name)
            elif is_its_turn:
                chooser.note_claim(name, self.now)
                return name
        raise AssertionError("the attempt does not end")

    def move(self, chooser, name):
        if self.entries[name].is_movable:
            self.delete(name)
            return
        self.failures[chooser, name, "move"].append(self.now)
        chooser.note_refused_set_aside(name, self.now)

    def work(self, chooser, seconds=0.01):
        """Process one item, if there is one, and return its name."""
        name = self.claim(chooser)
        began = self.now
        self.now += seconds
        if name is None:
            return None
        assert name not in self.locks
        self.taken[name] += 1
        entry = self.entries[name]
        if not entry.fails:
            self.delete(name)
            chooser.note_consumed(name, name)
            return name
        tries = entry.tries + chooser.uncounted_tries(name) + 1
        if entry.is_writable:
            entry.tries += 1
            entry.mtime = began
        self.failures[chooser, name, "try"].append(self.now)
        chooser.note_failure(name, name, tries, self.now, is_counted=entry.is_writable)
        if chooser.must_set_aside(name):
            self.move(chooser, name)
        return name


KINDS = {
    "healthy": {},
    "recovered": {"tries": 4},
    "new and failing": {"fails": True},
    "failing": {"fails": True, "tries": 4},
    "exhausted": {"fails": True, "tries": 1000},
    "exhausted and unmovable": {"fails": True, "tries": 1000, "is_movable": False},
    "unwritable": {"fails": True, "is_writable": False},
    "unwritable and unmovable": {"fails": True, "is_writable": False, "is_movable": False},
}


def fill(model, chance, priorities=(100,)):
    weights = [chance.random() ** 3 for _ in KINDS]
    kinds = chance.choices(list(KINDS.values()), weights, k=chance.choice([3, 30, 150]))
    return [model.put(chance.choice(priorities), **kind) for kind in kinds]


seeds = pytest.mark.parametrize("seed", range(extent(30)))


@pytest.mark.sampled
@seeds
def test_no_item_waits_forever_and_no_failed_step_is_repeated_without_a_pause(seed):
    chance = random.Random(seed)
    model = Model(tries=chance.choice([None, 1, 6]), longest_delay=chance.choice([0.005, 1.0]))
    consumers = [model.random_consumer(chance) for _ in range(chance.choice([1, 3]))]
    names = fill(model, chance)
    names += [model.put() for _ in range(3)]
    for _ in range(60 * len(names) + 500):
        name = model.work(chance.choice(consumers), seconds=chance.choice([0.01, 0.1]))
        if name is not None and name not in model.entries:
            model.put()  # the queue never runs out of healthy items
        if all(name not in model.entries or model.taken[name] > TRIES_WITHOUT_DELAY + 1 for name in names):
            break
    else:
        pytest.fail(f"the items were taken too rarely: {model.taken}")
    pause = retry_delay(TRIES_WITHOUT_DELAY, model.options[1])
    for times in model.failures.values():
        later = times[TRIES_WITHOUT_DELAY - 1 :]
        assert all(after - before >= pause for before, after in pairwise(later))


@pytest.mark.sampled
@seeds
def test_no_untried_item_of_a_higher_priority_is_overtaken(seed):
    chance = random.Random(seed)
    model = Model(longest_delay=chance.choice([0.005, 3600]))
    consumers = [model.random_consumer(chance) for _ in range(2)]
    priorities = (10, 20, 30)
    fill(model, chance, priorities)
    healthy = []
    for _ in range(200):
        if chance.random() < 0.5:
            healthy.append(model.put(chance.choice(priorities)))
        model.locks = set(chance.sample(model.names, min(len(model.names), 3)))
        name = model.work(chance.choice(consumers))
        healthy = [other for other in healthy if other in model.entries]
        if name is not None:
            assert all(rank_of(other) >= rank_of(name) for other in healthy if other not in model.locks)


def test_without_a_backoff_the_order_is_strict():
    model = Model(longest_delay=0)
    first = model.put(fails=True, tries=9)
    model.put()
    consumer = model.consumer()
    assert {model.work(consumer) for _ in range(20)} == {first}


def drain(length, *, consumers, failing_priority, has_producer):
    """Drain a backlog of due retries, of which every fifth fails again. Returns the cost and the calls."""
    model = Model(longest_delay=3600)
    for number in range(length):
        fails = number % 5 == 0
        model.put(failing_priority if fails else 100, fails=fails, tries=14)
    workers = [model.consumer() for _ in range(consumers)]
    with cProfile.Profile() as profile:
        for number in range(length):
            assert model.work(workers[number % consumers], seconds=0.001)
            if has_producer:
                model.put()
    return model.cost, pstats.Stats(profile).total_calls


@pytest.mark.slow
@pytest.mark.parametrize(
    ("consumers", "failing_priority", "has_producer"), [(1, 100, False), (1, 50, False), (3, 100, True)]
)
def test_draining_a_backlog_costs_linear_work(consumers, failing_priority, has_producer):
    options = {"consumers": consumers, "failing_priority": failing_priority, "has_producer": has_producer}
    # Quadratic work would grow by a factor of 16. The first budget makes the short backlog a little cheaper.
    short = drain(1000, **options)
    long = drain(4000, **options)
    assert all(after < 6 * before for before, after in zip(short, long, strict=True)), (short, long)


@pytest.mark.slow
def test_new_consumers_start_promptly_and_serve_all_items_between_them():
    model = Model()
    for _ in range(100_000):
        model.put(fails=True, tries=3)
    for first_turn, budgets in product(FIRST_TURNS, [1, 2]):
        model.cost = 0
        assert model.claim(model.consumer(first_turn, budgets))
        assert model.cost < 6000
    healthy = model.put()
    assert model.claim(model.consumer(budgets=500)) == healthy


def test_a_consumer_finds_a_healthy_item_behind_more_retries_than_its_first_budget():
    model = Model(longest_delay=0.001)
    for _ in range(2000):
        model.put(fails=True, tries=3)
    healthy = model.put()
    consumer = model.consumer()
    assert healthy in {model.work(consumer, seconds=1) for _ in range(20)}


def test_only_the_consumers_own_counts_outlast_a_new_session():
    model = Model(longest_delay=3600)
    model.put(fails=True, tries=15)
    unwritable = model.put(fails=True, is_writable=False)
    consumer = model.consumer()
    for _ in range(4):
        model.work(consumer)
    assert model.claim(consumer) is None
    consumer.note_new_origin()
    model.list(consumer, 10)
    consumer.note_read(unwritable, model.state(unwritable), model.now)
    assert consumer.uncounted_tries(unwritable) == 3
    consumer.note_read(unwritable, EntryState("another item", 0, 0), model.now)
    assert consumer.uncounted_tries(unwritable) == 0
