"""No call outlasts its timeout, at whichever request the server stops answering.

Virtual time advances only as far as the call may last, so a call that waits any longer never ends.
"""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
import trio

from coord import ConnectionLost
from coord.recipes.base.release import RELEASE_SECONDS
from coord.testing.conformance import assert_nothing_is_left
from coord.testing.scene import SESSION_SECONDS, TIMEOUT_SECONDS
from coord.wire.records import ACK_PROBE_PATH
from tests.conformance.flavors import FLAVORS
from tests.conformance.scene import Scene, open_world
from tests.conformance.waiting_calls import WAITING_CALLS

pytestmark = pytest.mark.slow

OVERRUN_SECONDS = RELEASE_SECONDS + 0.01
"""How long after its timeout a call may still wait for the server."""


def _take_parallel_turn(own, _, **options):
    return own.api.Once(own.zk, own.path, parallel=True).turn("tuesday", **options)


def _acquire_many_locks(own, _, **options):
    paths = [*(f"{own.path}-{number}" for number in range(3)), f"{own.path}-second"]
    return own.api.MultiLock(*(own.api.Lock(own.zk, path) for path in paths)).acquire(**options)


_BY_NAME = {call.name: call for call in WAITING_CALLS}
CALLS = [
    *WAITING_CALLS,
    replace(_BY_NAME["Once.turn"], name="parallel Once.turn", invoke=_take_parallel_turn),
    replace(_BY_NAME["MultiLock.acquire"], name="large MultiLock.acquire", invoke=_acquire_many_locks),
]


@pytest.fixture(scope="module")
def world():
    with open_world() as world:
        yield world


def each_timed_call(applies_to):
    """Every call with a timeout, in every flavor. The bridged flavors forward `timeout` to trio unchanged, so
    they run nightly, except for the calls that have a timeout only in threads."""
    cases = []
    for flavor in FLAVORS:
        for call in filter(applies_to, CALLS):
            has_own_timeout = "timeout" in call.options
            if has_own_timeout or flavor == "threads":
                marks = [pytest.mark.nightly] * (has_own_timeout and flavor != "trio")
                cases.append(pytest.param(call, flavor, id=f"{call.name}-{flavor}", marks=marks))
    return pytest.mark.parametrize(("call", "flavor"), cases)


def start_call(scene, call, timeout, answered=0, only=None):
    """Make the call. The server gets `answered` requests, or as many that contain the bytes `only`, and then
    no more. Returns the actor, and an event that is set when the server has fallen silent."""
    proxy = scene.proxy
    actor = scene.start("make_call_after_a_pause", call=call, args=(), keywords={"timeout": timeout})
    scene.entered(actor)
    scene.settle()
    proxy.only = only or proxy.only
    before = proxy.requests
    silence = scene.call(proxy.hold, answered)
    actor.fault_at_request = answered + 1
    actor.leave()
    scene.wait(lambda: proxy.requests > before or actor.entries[1:], "the first request")
    assert proxy.requests > before, actor
    scene.settle()
    return actor, silence


def outcome_after(scene, actor, seconds):
    """Let `seconds` pass, and return the result or the error of the call."""
    scene.advance(seconds)
    if scene.flavor.name != "trio":  # the caller may need more real time
        scene.wait(lambda: actor.entries[1:], "the end of the call")
    assert actor.entries[1:], actor
    return actor.entries[1].handle


def assert_cleans_up(scene, actor):
    scene.release_request()
    scene.stop(actor)
    assert_nothing_is_left(scene)


@pytest.mark.parametrize("is_free", [True, False], ids=["free", "busy"])
@each_timed_call(lambda call: call.sends_requests)
def test_a_call_ends_in_time_at_each_of_its_requests(world, call, flavor, is_free):
    """If the resource is busy, the requests include those that explain the timeout and clean up after it. If
    it is free, the call may succeed, because it does not need the replies to its last requests."""
    timeouts = 0
    for answered in itertools.count():
        with Scene(world, call.adapter, flavor) as scene:
            if is_free:
                scene.peer(call.allow)
            elif call.occupy:
                scene.occupy()
            actor, silence = start_call(scene, call, TIMEOUT_SECONDS, answered)
            outcome = outcome_after(scene, actor, TIMEOUT_SECONDS + OVERRUN_SECONDS)
            was_silent = silence.is_set()
            if is_free and not isinstance(outcome, Exception):
                break
            assert isinstance(outcome, trio.TooSlowError), (outcome, actor)
            assert was_silent or not is_free
            timeouts += was_silent
            assert_cleans_up(scene, actor)
            if not was_silent:
                break
    assert timeouts > 0


def start_session_check(scene, call, timeout):
    """Make the call in a session that was too busy for pings, and hold back the check that it needs."""
    scene.peer(call.allow)
    scene.world.close_client()
    zk = getattr(scene.client.zk, "_real", scene.client.zk)
    for _ in range(5):
        scene.advance(SESSION_SECONDS / 10)
        scene.portal.call(zk.exists, "/")
    actor, _ = start_call(scene, call, timeout, only=ACK_PROBE_PATH.encode())
    return actor


@each_timed_call(lambda call: call.checks_session)
def test_a_call_times_out_during_the_session_check(world, call, flavor):
    with Scene(world, call.adapter, flavor) as scene:
        actor = start_session_check(scene, call, TIMEOUT_SECONDS)
        outcome = outcome_after(scene, actor, TIMEOUT_SECONDS + OVERRUN_SECONDS)
        assert isinstance(outcome, trio.TooSlowError), outcome
        assert_cleans_up(scene, actor)


@each_timed_call(lambda call: call.checks_session)
def test_a_session_check_that_ends_in_time_does_not_fail_the_call(world, call, flavor):
    with Scene(world, call.adapter, flavor) as scene:
        actor = start_session_check(scene, call, TIMEOUT_SECONDS)
        scene.advance(TIMEOUT_SECONDS - 0.1)
        scene.release_request()
        assert not isinstance(outcome_after(scene, actor, 0), Exception)
        assert not actor.entries[1].was_lost


@each_timed_call(lambda call: call.checks_session)
def test_an_attempt_ends_after_one_session_timeout_during_the_session_check(world, call, flavor):
    with Scene(world, call.adapter, flavor) as scene:
        actor = start_session_check(scene, call, 0)
        scene.disconnect()
        outcome = outcome_after(scene, actor, SESSION_SECONDS + OVERRUN_SECONDS)
        assert isinstance(outcome, trio.TooSlowError | ConnectionLost), outcome
