"""The checks of `Rule.LIMITS`. Each recipe documents its own way to change a limit, so each has a check.

A *running* process keeps its recipe object or decorated function (`keep_using`). Any other actor constructs
its own, as a new process does.
"""

from __future__ import annotations

import trio

from coord.recipes.semaphore.taking import BRIEF_WAIT_SECONDS
from recipes import LayoutConflict, SemaphoreMismatch
from tests.conformance import adapters
from tests.conformance.checks import check
from tests.conformance.rules import Rule

PERIOD = 5


def _check_of(*own_adapters):
    return check(Rule.LIMITS, lambda adapter: adapter in own_adapters)


def _wait_for_entries(scene, actor, count):
    scene.wait(lambda: len(actor.entries) >= count or actor.done, f"entry {count}")
    assert len(actor.entries) == count, actor


def _assert_fails(scene, error, program="use", **options):
    actor = scene.start(program, **options)
    scene.wait(lambda: actor.done or actor.entries, "an error")
    assert isinstance(actor.error, error), actor


def _follow_set_limit(scene, **options):
    running = scene.start("keep_using", limit=2, **options)
    scene.entered(running)
    scene.peer("set_limit", limit=1)
    rival = scene.peer("use", limit=None)
    assert not rival.entries
    assert running.entries[0].running, "a holder keeps its permit"
    running.leave()
    scene.entered(rival)
    scene.wait(lambda: scene.ephemerals(scene.session_id) or running.done, "the next call")
    scene.advance(2 * BRIEF_WAIT_SECONDS)
    assert (running.done, len(running.entries)) == (False, 1), running
    scene.peer("set_limit", limit=4)
    scene.advance(2 * BRIEF_WAIT_SECONDS)
    _wait_for_entries(scene, running, 2)
    _assert_fails(scene, SemaphoreMismatch, "keep_using", limit=2, **options)
    for limit in (4, None):
        scene.entered(scene.start("keep_using", limit=limit, **options))


@_check_of(adapters.Semaphore)
def a_semaphore_follows_set_limit(scene):
    _follow_set_limit(scene)


@_check_of(adapters.Semaphore)
def a_decorated_function_follows_set_limit(scene):
    _follow_set_limit(scene, is_decorated=True)


@_check_of(adapters.RateLimiter, adapters.MultiRateLimiter)
def the_lowest_rate_limit_applies_until_its_permits_expire(scene):
    high = {"limit": 200, "period": PERIOD}
    running = scene.start("keep_using", **high)
    scene.entered(running)
    scene.entered(scene.peer("use", limit=3, period=PERIOD))
    running.leave()
    _wait_for_entries(scene, running, 2)
    _assert_fails(scene, trio.TooSlowError, timeout=0, **high)
    running.leave()
    scene.wait(lambda: scene.ephemerals(scene.session_id) or running.entries[2:], "the next call")
    scene.advance(PERIOD - 1)
    assert len(running.entries) == 2
    scene.advance(2)
    _wait_for_entries(scene, running, 3)
    scene.entered(scene.start(permits=199, timeout=0, **high))
    _assert_fails(scene, trio.TooSlowError, timeout=0, limit=3, period=PERIOD)


@_check_of(adapters.QueueTake)
def each_consumer_applies_its_own_tries(scene):
    def put_an_item_that_was_tried_once():
        scene.peer("allow")
        scene.entered(consumer := scene.peer("use", tries=2))
        scene.stop(consumer)

    put_an_item_that_was_tried_once()
    _assert_fails(scene, trio.TooSlowError, tries=1, timeout=0)
    assert scene.count() == 0
    put_an_item_that_was_tried_once()
    assert scene.entered(scene.start(tries=3)).handle.tries == 2


@_check_of(adapters.CyclicBarrier)
def the_count_of_a_barrier_changes_only_while_it_has_no_members(scene):
    for count in (2, 3, 1):
        members = [scene.start(count=count, as_peer=number > 0) for number in range(count)]
        assert sorted(scene.entered(member).handle.index for member in members) == list(range(count))
        _assert_fails(scene, LayoutConflict, count=count + 1)
        scene.stop(*members)


@_check_of(adapters.MultiLease)
def each_holder_applies_its_own_count(scene):
    def gets_a_lease(name, count):
        return scene.entered(scene.start(name=name, count=count)).handle is not None

    calls = [("a", 1), ("b", 1), ("b", 2), ("c", 2), ("b", 1), ("a", 1)]
    assert [gets_a_lease(*call) for call in calls] == [True, False, True, False, False, True]


@_check_of(adapters.Timetable)
def each_worker_applies_its_own_tries(scene):
    def count_tries(tries):
        scene.peer("allow")
        worker = scene.start("keep_failing", tries=tries)
        scene.run_until(lambda: len(worker.entries) >= tries, "the last try")
        scene.run_until(lambda: not scene.entered(scene.peer("answer_is_busy")).handle, "the end of the run")
        scene.stop(worker)
        return len(worker.entries)

    assert [count_tries(tries) for tries in (2, 1, 3)] == [2, 1, 3]
