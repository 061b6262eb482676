"""The conformance checks that apply to any recipe. coord's own suite runs them on all of its recipes."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import trio

from coord import CoordError
from coord.recipes import OutcomeUnknown
from coord.testing.clock import advance
from coord.testing.scene import SESSION_SECONDS, STEP_SECONDS, Actor, Program, Scene


def check_recipe(use: Program, *, allow: Program | None = None, verify: Program | None = None) -> None:
    """Test a trio recipe under injected faults, on a server of its own. Raises AssertionError if it fails.

    Each function takes a client and a new path. `use` returns an awaitable or an async context manager; a
    result with the attribute `lost` is checked as a grant. Another client runs `allow` to provide what `use`
    waits for, and `verify` to assert on the znodes after a lost reply or an expiry has interrupted `use`.
    """
    programs = {"use": use, "use_with_timeout": use, "occupy": None if allow else use, "verify": verify}
    with ExitStack() as stack:
        scene = Scene(stack, programs | {"allow": allow, "pass_by": allow})
        scene.reset()
        grants = hasattr(scene.enter().entries[0].handle, "lost")
        checks = [a_reply_is_lost, cancelled_during_a_request, an_operation_in_progress_raises_or_completes]
        checks += [a_waiter_that_missed_its_turn_raises_or_enters] if grants or allow else []
        for check in [*checks, lost_before_the_session_expires] if grants else checks:
            scene.reset()
            try:
                check(scene)
            except AssertionError as failure:
                failure.add_note(f"check: {check.__name__}")
                raise


def assert_enters_or_raises(scene: Scene, actor: Actor, errors: Any) -> None:
    scene.wait(lambda: actor.entries or actor.done, "the start of the body, or an error", STEP_SECONDS)
    assert actor.entries or isinstance(actor.error, errors), f"expected success or {errors}, got {actor}"
    assert not any(entry.was_lost for entry in actor.entries), "the body started with a lost grant"


def assert_nothing_is_left(scene: Scene) -> None:
    scene.wait(lambda: not scene.ephemerals(scene.session_id), "the deletion of its znodes", STEP_SECONDS)


def assert_nothing_was_consumed(scene: Scene, actor: Actor) -> None:
    """After a timeout, the body ran after all, or nothing is left behind and a second attempt succeeds."""
    assert_enters_or_raises(scene, actor, trio.TooSlowError | None)
    if not actor.entries:
        assert_nothing_is_left(scene)
        scene.entered(scene.start(), STEP_SECONDS)


def _at_each_request(scene: Scene, program: str = "use", order: int = 1, **options: Any) -> Iterator[Actor]:
    """Yield a subject on a new path for each of its requests, while the proxy holds back that request."""
    indexes = scene.request_indexes(order)
    assert indexes, "the recipe made no request below its path"
    for index in indexes:
        if scene.actors:
            scene.reset()
        scene.peer("allow")
        request = scene.portal.call_sync(scene.proxy.hold, index)
        actor = scene.start(program, **options)
        scene.wait(partial(_has_sent_or_finished, request, actor), "the request")
        actor.fault_at_request = index + 1  # for messages
        yield actor


def _has_sent_or_finished(request: trio.Event, actor: Actor) -> bool:
    return bool(request.is_set() or actor.entries or actor.done)


def _assert_survives_expiry(scene: Scene, actor: Actor) -> None:
    scene.portal.call(scene.server.expire_session, scene.session_id)
    scene.settle()
    scene.portal.call_sync(scene.proxy.heal)
    assert_enters_or_raises(scene, actor, CoordError)


def a_reply_is_lost(scene: Scene) -> None:
    for actor in _at_each_request(scene):
        scene.portal.call_sync(scene.proxy.heal, True)
        assert_enters_or_raises(scene, actor, OutcomeUnknown)
        scene.stop(actor)
        assert_nothing_is_left(scene)
        scene.entered(scene.peer("verify"), STEP_SECONDS)


def cancelled_during_a_request(scene: Scene, program: str = "use_with_timeout", **options: Any) -> None:
    for actor in _at_each_request(scene, program, **options):
        scene.time_out(actor)
        scene.portal.call_sync(scene.proxy.heal)  # the server applies the request after the timeout
        scene.settle()
        assert_nothing_was_consumed(scene, actor)


def an_operation_in_progress_raises_or_completes(scene: Scene) -> None:
    for actor in _at_each_request(scene, order=-1):
        scene.portal.call_sync(scene.proxy.disconnect)
        _assert_survives_expiry(scene, actor)
        scene.entered(scene.peer("verify"), STEP_SECONDS)


def a_waiter_that_missed_its_turn_raises_or_enters(scene: Scene) -> None:
    rival = scene.peer("occupy")
    scene.wait(lambda: rival.entries or rival.done, "the peer that makes the subject wait")
    before = scene.proxy.requests
    waiter = scene.start()
    scene.wait(lambda: waiter.done or scene.proxy.requests > before, "the first request")
    scene.settle()
    scene.portal.call_sync(scene.proxy.disconnect)
    scene.stop(rival)
    scene.peer("pass_by")
    _assert_survives_expiry(scene, waiter)


def lost_before_the_session_expires(scene: Scene) -> None:
    grant = scene.enter().entries[0].handle
    scene.portal.call_sync(scene.proxy.disconnect)
    scene.settle()
    assert not grant.lost, "the grant was lost at the start of an outage"
    for _ in range(9):  # in steps, because a session that was idle before the outage expires sooner
        scene.portal.call(advance, SESSION_SECONDS / 10)
        scene.settle()
        if grant.lost:
            break
    assert grant.lost, "the grant is still held although its session is about to expire"
    assert scene.session_id in scene.portal.call_sync(scene.server.sessions), "the session ended early"
