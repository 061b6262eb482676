"""Checks that a recipe leaves nothing behind, wherever a fault interrupts it.

After the server's next scan, no ephemeral znode, empty container or watch may remain. The recipe's records
and their ancestors stay.
"""

from __future__ import annotations

from functools import partial

from tests.conformance.checks import BRIDGED, check
from tests.conformance.rules import Rule
from tests.support.leftovers import leftovers


def _at_each_request(scene):
    """Yield a subject on a new path for each of its requests, while the proxy holds back that request."""
    scene.request_indexes(1)  # this counts the requests
    for index in range(scene.world.request_counts[scene.adapter]):
        scene.reset()
        scene.peer("allow")
        request = scene.hold_request(index)
        actor = scene.start()
        scene.wait(partial(_has_sent_or_finished, request, actor), "the request")
        yield actor


def _has_sent_or_finished(request, actor):
    return request.is_set() or actor.entries or actor.done


def _assert_nothing_is_left(scene, roots):
    """End all participants, and let the server scan for empty containers. The clients stay open."""
    scene.stop(*scene.actors)
    replica = scene.server.server.replica
    scene.advance(max(replica.config.container_check_interval_ms, replica.expiry_tick_ms) / 1000 + 1)
    left = scene.call(leftovers, replica, tuple(roots))
    assert not left, f"with one path for each request ({roots}), these remain: {left}"


@check(Rule.CANCELLATION, nightly=BRIDGED)
def a_cancellation_leaves_nothing_behind(scene):
    roots = []
    for actor in _at_each_request(scene):
        roots.append(scene.root)
        actor.stop()
        scene.settle()
        scene.release_request()
    _assert_nothing_is_left(scene, roots)


@check(Rule.CANCELLATION, lambda adapter: adapter.waits, nightly=BRIDGED)
def a_cancelled_waiter_leaves_nothing_behind(scene):
    scene.occupy()
    scene.stop(scene.start_waiting())
    _assert_nothing_is_left(scene, [scene.root])


@check(Rule.EXPIRY, nightly=BRIDGED)
def a_crash_leaves_nothing_behind(scene):
    """The server receives the requests before the held one, and then nothing more from this session."""
    roots = []
    for actor in _at_each_request(scene):
        roots.append(scene.root)
        scene.disconnect()
        scene.expire_session()
        scene.stop(actor)
    _assert_nothing_is_left(scene, roots)
