"""The checks of the rules. Each is written once, and takes a `Scene` with any recipe and flavor.

`check` registers a function under its rule, with the attribute that an adapter needs for the check to apply.
The general checks, which `coord.testing.check_recipe` also runs on users' recipes, are only registered here.
"""

from __future__ import annotations

import logging
import pickle
from collections.abc import Callable, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from multiprocessing.reduction import ForkingPickler
from typing import Any

import pytest
import trio

from coord import BadArguments, ConnectionLost
from coord.recipes.base.attempts import CONTENTION_SECONDS
from coord.testing import conformance as general
from coord.testing.scene import PEER_SESSION_SECONDS, SESSION_SECONDS, STEP_SECONDS, TIMEOUT_SECONDS
from recipes import CURATOR, KAZOO, GrantLost, LayoutConflict
from tests.conformance.adapters import ADAPTERS, BAD_DATA
from tests.conformance.flavors import FLAVORS, current_actor
from tests.conformance.neighbors import neighbors_of
from tests.conformance.rules import Rule
from tests.conformance.waiting_calls import calls_of
from tests.support.extent import NIGHTLY

LONG_WAIT_SECONDS = 65.0
"""Within this time, a wait must be logged, and must end although another participant keeps restarting."""

READS_MAX = 20
"""No watch needs this many requests to read a state."""

BRIDGED = ("asyncio", "threads")
"""These flavors forward to trio. A slow check of logic that is entirely in trio runs nightly for them."""

REJECTIONS = (TypeError, ValueError, BadArguments)

NOT_PICKLABLE = ("Lease", "MultiLease", "Partitioner", "Timetable")
"""These recipes refuse to be pickled, even with a `LazyClient`."""

RAISE_IN_THREADS = ("MultiRateLimiter", "Once", "Queue", "RateLimiter")
"""In threads, these recipes raise if ``wait=False`` finds them busy. The others return a falsy value."""


@dataclass(frozen=True)
class Check:
    rule: Rule
    run: Callable[[Any], None]
    applies_to: Callable[[type], object]
    flavors: tuple[str, ...]
    nightly: tuple[str, ...]
    """The flavors in which only the nightly run includes it."""
    among: Sequence[type]
    """The adapters from which `applies_to` selects."""


CHECKS: list[Check] = []


def check(rule, applies_to=lambda adapter: True, flavors=tuple(FLAVORS), nightly=(), among=ADAPTERS):
    def register(function):
        CHECKS.append(Check(rule, function, applies_to, flavors, nightly, among))
        return function

    return register


@contextmanager
def _case(description):
    """Name the case of a check that tries several."""
    try:
        yield
    except AssertionError as failure:
        failure.add_note(f"case: {description}")
        raise


def _outcome(scene, actor):
    """Let time pass until the actor has entered its body or has ended."""
    scene.run_until(lambda: actor.entries or actor.done, "the start of the body, or an error")


def _advance_until_expired(scene, session_id, observe):
    """Return the results of `observe` at each step at which the session is still alive."""
    observed = []
    for _ in range(6):
        if not scene.is_alive(session_id):
            return observed
        observed.append(observe())
        scene.advance(SESSION_SECONDS / 3)
    raise AssertionError("a session without a connection did not expire")


# -- 1. grants ------------------------------------------------------------------------------------------


check(Rule.GRANTS, lambda adapter: adapter.grants, nightly=BRIDGED)(general.lost_before_the_session_expires)


@check(Rule.GRANTS, lambda adapter: adapter.grants)
def lost_at_once_when_the_znode_is_deleted(scene):
    grant = scene.enter().entries[0].handle
    assert not grant.lost
    scene.delete_ephemerals(scene.session_id)
    scene.wait(lambda: grant.lost, "`lost`, without any time passing")


def _has_stopping(adapter):
    """An `Item` and a `Run` are not grants, and have only `lost`."""
    return adapter.grants and adapter.recipe not in ("Queue", "Timetable")


def _assert_stopping_at_the_release(scene, actor, end):
    grant = actor.entries[0].handle
    assert not grant.stopping
    scene.settle()
    request = scene.hold_request()
    end()
    scene.wait(request.is_set, "the first request after the end of the body")
    scene.wait(lambda: grant.stopping, "`stopping`, while that request and all later ones are held back")
    scene.release_request()
    scene.run_until(lambda: actor.done, "the end of the actor")
    assert grant.stopping
    return grant


@check(Rule.GRANTS, _has_stopping)
def stopping_but_not_lost_after_an_error(scene):
    actor = scene.enter(error=ValueError("the work has failed"))
    assert not _assert_stopping_at_the_release(scene, actor, actor.leave).lost


@check(Rule.GRANTS, _has_stopping, nightly=BRIDGED)
def stopping_after_a_cancellation(scene):
    actor = scene.enter()
    _assert_stopping_at_the_release(scene, actor, actor.stop)


@check(Rule.GRANTS, lambda adapter: adapter.grants, flavors=BRIDGED)
def no_entry_after_a_loss_while_the_caller_is_stalled(scene):
    """The grant is given and lost while a signal handler or another task keeps the caller from running."""
    scene.peer("allow")
    request = scene.hold_request()
    with scene.flavor.stallable():
        actor = scene.start()
        scene.wait(request.is_set, "the first request")
        with scene.flavor.stalled():
            scene.release_request()
            scene.lapse()
            scene.settle()
    general.assert_enters_or_raises(scene, actor, GrantLost)


class _BusyLoop(trio.abc.Instrument):
    """Counts the steps of the subject's tasks up to its body, and lets the grant lapse before one of them."""

    def __init__(self, scene, busy_step):
        self.steps = 0
        self._scene, self._busy_step = scene, busy_step
        self.subject = None

    def before_task_step(self, task):
        actor = task.context.get(current_actor)
        if actor is not None and actor is self.subject and not actor.entries:
            self.steps += 1
            if self.steps == self._busy_step:
                self._scene.lapse()


@check(Rule.GRANTS, lambda adapter: adapter.grants, flavors=("trio",))
def no_entry_after_a_loss_while_the_loop_is_busy(scene):
    """In trio, a busy loop also stops the client. It is busy before one step of the subject."""

    def attempt(busy_step):
        scene.peer("allow")
        instrument = _BusyLoop(scene, busy_step)
        scene.call(trio.lowlevel.add_instrument, instrument)
        try:
            request = scene.hold_request()
            instrument.subject = scene.start()
            scene.wait(request.is_set, "the first request")
            scene.release_request()
            general.assert_enters_or_raises(scene, instrument.subject, GrantLost)
        finally:
            scene.call(trio.lowlevel.remove_instrument, instrument)
        scene.reset()
        return instrument.steps

    steps = attempt(None)
    for step in scene.fault_points(range(1, steps + 1)):
        with _case(f"busy before step {step} of {steps}"):
            attempt(step)


# -- 2. timeouts and cancellation -----------------------------------------------------------------------


check(Rule.CANCELLATION)(general.cancelled_during_a_request)
check(Rule.CANCELLATION, nightly=tuple(FLAVORS))(general.a_reply_is_lost)


@check(Rule.CANCELLATION, lambda adapter: adapter.has_timeout, nightly=BRIDGED)
def timeout_argument_expires_during_a_request(scene):
    general.cancelled_during_a_request(scene, "use", timeout=TIMEOUT_SECONDS)


@check(Rule.CANCELLATION, flavors=("asyncio",))
def cancelled_while_the_result_waits_for_a_busy_loop(scene):
    scene.peer("allow")
    request = scene.hold_request()
    actor = scene.start("use_with_timeout")
    scene.wait(request.is_set, "the first request")
    with scene.flavor.stalled():
        actor.expire_timeout()
        scene.release_request()
    general.assert_nothing_was_consumed(scene, actor)


def _start_following(scene, program):
    follower = scene.start(program)
    scene.wait(lambda: follower.states or follower.done, "the first state")
    assert follower.states == [False], follower
    scene.settle()
    return follower


def _assert_sees_the_change(scene, follower):
    scene.run_until(lambda: any(follower.states) or follower.done, "the state after the change")
    assert any(follower.states), follower


@check(Rule.CANCELLATION, lambda adapter: adapter.watches)
def a_watch_keeps_the_state_that_it_was_reading(scene):
    for index in range(READS_MAX if NIGHTLY else 1):
        follower = _start_following(scene, "follow_with_timeouts")
        request = scene.hold_request(after=index)
        scene.peer("change")
        scene.wait(lambda: request.is_set() or any(follower.states) or follower.done, "the read")  # noqa: B023 (called at once)
        if any(follower.states):
            return
        with _case(f"timeout during request {index}"):
            scene.time_out(follower)
            scene.release_request()
            _assert_sees_the_change(scene, follower)
        scene.reset()


@check(Rule.CANCELLATION, lambda adapter: adapter.watches, flavors=("asyncio",))
def a_watch_keeps_the_state_that_waits_for_a_busy_loop(scene):
    follower = _start_following(scene, "follow_with_timeouts")
    with scene.flavor.stalled():
        follower.expire_timeout()
        scene.peer("change")
    _assert_sees_the_change(scene, follower)


# -- 3. session expiry ----------------------------------------------------------------------------------


@check(Rule.EXPIRY, lambda adapter: adapter.grants)
def a_holder_raises_or_gets_a_new_grant(scene):
    holder = scene.enter()
    first = holder.entries[0]
    scene.expire_session()
    scene.run_until(lambda: first.handle.lost, "`lost`")
    scene.flavor.set(first.release)
    scene.run_until(lambda: holder.done or len(holder.entries) > 1, "an error or a new grant")
    if scene.adapter.calls_function and not holder.done:
        assert not holder.entries[1].was_lost
        assert holder.entries[1].handle.token > first.handle.token
    else:
        assert isinstance(holder.error, GrantLost), holder


check(Rule.EXPIRY, lambda adapter: adapter.waits, nightly=BRIDGED)(
    general.a_waiter_that_missed_its_turn_raises_or_enters
)
check(Rule.EXPIRY, lambda adapter: not adapter.grants)(general.an_operation_in_progress_raises_or_completes)


@check(Rule.EXPIRY, lambda adapter: adapter.registers, nightly=BRIDGED)
def a_member_knows_that_it_is_absent_and_registers_again(scene):
    member = scene.enter()
    present = member.entries[0].handle.present
    scene.disconnect()
    observed = _advance_until_expired(scene, scene.session_id, lambda: present.value)
    assert (present.value, scene.count()) == (False, 0), f"`present` was {observed}"
    scene.reconnect()
    scene.run_until(lambda: present.value or member.done, "the new registration")
    assert (member.done, scene.count()) == (False, 1), member


@check(Rule.EXPIRY, lambda adapter: adapter.watches, nightly=BRIDGED)
def a_watch_reports_what_changed_between_two_sessions(scene):
    follower = _start_following(scene, "follow")
    scene.disconnect()
    scene.expire_session()
    scene.peer("change")
    scene.reconnect()
    _assert_sees_the_change(scene, follower)


# -- 4. restarts ----------------------------------------------------------------------------------------


@check(Rule.RESTART, lambda adapter: adapter.named)
def a_restarted_participant_is_counted_once(scene):
    """The process is killed and restarted at once, so its old session is still alive."""
    killed = scene.start_waiting(name="worker")
    assert killed.error is None, killed
    scene.wait(lambda: scene.count() == 1, "the first participant")
    old_session = scene.session_id
    scene.crash()
    restarted = scene.start_waiting(name="worker")
    assert max(_advance_until_expired(scene, old_session, scene.count)) == 1
    scene.run_until(lambda: scene.count() == 1 or restarted.done, "the restarted participant")
    scene.peer("allow")
    scene.entered(restarted, STEP_SECONDS)


# -- 5. arguments ---------------------------------------------------------------------------------------


def _assert_rejected(scene, actor, errors=REJECTIONS):
    assert isinstance(actor.error, errors), actor
    scene.settle()
    assert list(scene.znodes()) == [], f"znodes were created before {actor.error!r}"


def _assert_rejected_before_any_request(scene, **options):
    before = scene.proxy.requests
    actor = scene.start(**options)
    scene.wait(
        lambda: actor.done or actor.entries or scene.proxy.requests > before, f"a reaction to {options}"
    )
    assert actor.error is not None, "the recipe has accepted this value: reject it before the first request"
    _assert_rejected(scene, actor)


@check(Rule.ARGUMENTS)
def invalid_arguments_are_rejected_without_side_effects(scene):
    failures = []
    for option, value in (("path", "no-leading-slash"), *scene.adapter.invalid):
        try:
            _assert_rejected_before_any_request(scene, **{option: value})
        except AssertionError as failure:
            failures.append(f"{option}={value!r}: {failure}".splitlines()[0])
            scene.reset()
    assert not failures, "; ".join(failures)


@check(Rule.ARGUMENTS, lambda adapter: BAD_DATA in adapter.invalid, nightly=BRIDGED)
def text_is_stored_as_utf8(scene):
    scene.enter(data="hôte7")
    stored = [scene.world.portal.call(scene.world.zk.get, path)[0] for path in scene.znodes()]
    if scene.adapter.recipe == "CyclicBarrier":  # the data follows a line with the member's seat
        stored = [data.partition(b"\n")[2] for data in stored]
    assert "hôte7".encode() in stored


@check(Rule.ARGUMENTS, lambda adapter: adapter.sequences, nightly=BRIDGED)
def an_iterator_works_or_is_rejected(scene):
    """The path is new, so the recipe needs a second attempt after it has created the parent znodes."""
    for option, values in scene.adapter.sequences:
        with _case(option):
            if scene.adapter.needs_partner:
                scene.peer("allow")
            actor = scene.start(**{option: iter(values)})
            _outcome(scene, actor)
            if not actor.entries:
                _assert_rejected(scene, actor, TypeError)
            elif not scene.adapter.grants:
                assert scene.count() in (1, None)
        scene.reset()


@check(Rule.ARGUMENTS, lambda adapter: adapter.calls_function, flavors=("threads",))
def an_async_function_is_rejected_in_threads(scene):
    async def asynchronous(*arguments):
        """It cannot run in a thread."""

    actor = scene.start(function=asynchronous)
    scene.wait(lambda: actor.done, "the error")
    _assert_rejected(scene, actor, TypeError)


@check(Rule.ARGUMENTS, lambda adapter: adapter.runs_once, flavors=("trio", "asyncio"))
def a_plain_function_does_not_run_on_every_worker(scene):
    """It may be a lambda that returns a coroutine, so the recipe may have to call it once to find out."""
    calls = []
    scene.peer("allow")
    for _ in range(2):
        worker = scene.start_waiting(function=calls.append)
        scene.advance(10)
        scene.stop(worker)
    assert len(calls) == 1 or (not calls and isinstance(worker.error, TypeError)), (calls, worker)


# -- 6. long waits --------------------------------------------------------------------------------------


def _is_logged(records, text, level):
    return any(record.levelno >= level and text in record.getMessage() for record in records)


def _assert_logged_after_a_long_wait(scene, records, text, level):
    scene.advance(LONG_WAIT_SECONDS)
    if scene.flavor.name == "threads":  # the thread may have begun to wait after that time had passed
        scene.run_until(lambda: _is_logged(records, text, level), f"a log record with {text}")
    assert _is_logged(records, text, level), [record.getMessage() for record in records]


@check(Rule.WAITING, lambda adapter: adapter.waits)
def a_long_wait_is_logged_with_its_path(scene):
    scene.occupy()
    records = scene.record_log()
    waiter = scene.start_waiting()
    level = logging.INFO if scene.adapter.stands_by else logging.WARNING
    _assert_logged_after_a_long_wait(scene, records, scene.path, level)
    assert (waiter.done, waiter.entries) == (False, []), waiter


@check(Rule.WAITING, lambda adapter: adapter.has_timeout, nightly=BRIDGED)
def a_timeout_names_its_path(scene):
    scene.occupy()
    waiter = scene.start_waiting(timeout=TIMEOUT_SECONDS)
    scene.run_until(lambda: waiter.done, "the timeout")
    assert isinstance(waiter.error, trio.TooSlowError), waiter
    assert scene.path in str(waiter.error)


@check(Rule.WAITING, lambda adapter: not adapter.waits)
def a_wait_for_the_server_is_logged_with_its_address(scene):
    """These recipes wait for no other participant."""
    scene.disconnect()
    records = scene.record_log()
    actor = scene.start()
    _assert_logged_after_a_long_wait(scene, records, scene.proxy.hosts, logging.WARNING)
    assert not actor.entries


@check(Rule.WAITING, lambda adapter: adapter.waits, nightly=BRIDGED)
def a_wait_ends_although_a_peer_keeps_restarting(scene):
    rival = scene.occupy()
    scene.peer("churn")
    waiter = scene.start_waiting(**scene.adapter.churn_options)
    scene.advance(4)
    scene.stop(rival)
    scene.peer("allow")
    for _ in range(round(LONG_WAIT_SECONDS / 4)):
        if not waiter.entries:
            scene.advance(4)
    scene.entered(waiter)


# -- 7. other libraries ---------------------------------------------------------------------------------


def _meet(scene, neighbor, options):
    kazoo = scene.world.kazoo
    neighbor.arrive(kazoo, scene.path)
    actor = scene.start_waiting(**options)
    if neighbor.excludes:
        assert not actor.entries, "both hold the recipe"
        scene.delete_ephemerals(kazoo.client_id[0])
        scene.peer("allow")
    _outcome(scene, actor)
    if actor.entries:
        assert not neighbor.conflicts, "expected LayoutConflict"
        scene.wait(lambda: neighbor.is_seen(scene, actor, options), "the neighbor's effect")
    else:
        assert isinstance(actor.error, LayoutConflict), actor
        layout = options.get("layout", neighbor.layout)
        assert neighbor.conflicts or layout is not neighbor.layout, "the layouts are the same"
        general.assert_nothing_is_left(scene)


@check(Rule.LAYOUTS, neighbors_of)
def interoperates_or_raises_layout_conflict(scene):
    neighbors = neighbors_of(scene.adapter)
    for neighbor in neighbors if NIGHTLY or scene.flavor.name not in BRIDGED else neighbors[-1:]:
        for layout in (KAZOO, CURATOR) if scene.adapter.has_layouts else (None,):
            with _case(f"{neighbor.name}, beside the layout {layout.name if layout else 'of the recipe'}"):
                _meet(scene, neighbor, {**neighbor.options, **({"layout": layout} if layout else {})})
            scene.reset()


# -- 8. other processes ---------------------------------------------------------------------------------


@check(Rule.PROCESSES)
def a_client_from_connect_says_what_to_send(scene):
    """`multiprocessing` pickles the arguments of a spawned process like this. A session cannot be shared by
    two processes, so each recipe of such a client must raise the error."""
    recipe = scene.entered(scene.start("construct")).handle
    for argument in (scene.client.zk, recipe):
        with _case(repr(argument)), pytest.raises(TypeError, match="send a `LazyClient`"):
            ForkingPickler.dumps(argument)


@check(Rule.PROCESSES, lambda adapter: adapter.recipe != "watch_config", flavors=BRIDGED)
def a_copy_works_or_the_error_says_what_to_send(scene):
    """The copy uses a received client, as in a worker. What it yields belongs to that client's session."""
    api = scene.flavor.api
    zk = api.LazyClient(scene.world.hosts, timeout=PEER_SESSION_SECONDS)
    subject = scene.flavor.translated(scene.adapter)(api, zk, scene.path, None, {})
    if scene.adapter.recipe in NOT_PICKLABLE:
        with pytest.raises(TypeError, match="send its LazyClient"):
            ForkingPickler.dumps(subject.make())
        return
    copy = pickle.loads(ForkingPickler.dumps(subject.make()))
    subject.make = lambda: copy
    scene.peer("allow")
    scene.actors.append(scene.flavor.Actor(scene.flavor, subject.use_as))
    handle = scene.entered(scene.actors[-1]).handle
    if scene.adapter.grants:
        with pytest.raises(TypeError, match="send a `LazyClient`"):
            ForkingPickler.dumps(handle[0] if isinstance(handle, tuple) else handle)


# -- 9. conventions -------------------------------------------------------------------------------------


def _each_call(scene, applies_to=lambda call: True):
    """Yield the adapter's waiting calls, each with a new path."""
    for call in filter(applies_to, calls_of(scene.adapter)):
        if scene.actors:
            scene.reset()
        yield call


def _has_call(applies_to):
    return lambda adapter: any(map(applies_to, calls_of(adapter)))


def _is_acquire(call):
    return call.method == "acquire"


def _has_timeout(scene, call):
    return "timeout" in call.options or scene.flavor.name == "threads"


def _attempts(scene, call):
    """The arguments that mean one attempt, each with the error for a busy resource."""
    attempts = []
    if _has_timeout(scene, call):
        attempts.append(((), {"timeout": 0}, call.zero_error))
        attempts.append(((), {"timeout": timedelta(0)}, call.zero_error))
    if "wait" in call.options:
        attempts.append(((), {"wait": False}, trio.WouldBlock))
    if _is_acquire(call) and scene.flavor.name == "threads":
        attempts.append(((False,), {}, trio.WouldBlock))
    return attempts


def _start_call(scene, call, args, keywords):
    return scene.start("make_call", call=call, args=args, keywords=keywords)


def _assert_succeeds(scene, call, actor):
    handle = scene.entered(actor).handle
    assert handle or not call.acquires, f"the result {handle!r} is falsy"


def _error_of(scene, actor, step=0):
    scene.wait(lambda: actor.done or actor.entries, "the failure of the call", step)
    assert not actor.entries, actor
    return actor.error


@check(Rule.CONVENTIONS, calls_of)
def an_attempt_succeeds_if_the_resource_is_free(scene):
    """A call without options is made as it is, for the truth of its result."""
    for call in _each_call(scene):
        for args, keywords, _ in _attempts(scene, call) or [((), {}, None)]:
            with _case(f"{call.name} {args} {keywords}"):
                scene.peer(call.allow)
                if call.await_allow:
                    scene.entered(scene.peer(call.await_allow))
                _assert_succeeds(scene, call, _start_call(scene, call, args, keywords))
            scene.reset()


@check(Rule.CONVENTIONS, calls_of)
def an_attempt_fails_at_once_and_minus_one_waits(scene):
    """Virtual time stands still, so an attempt that waited for the peer would never end."""
    for call in _each_call(scene, lambda call: _has_timeout(scene, call)):
        rivals = [scene.occupy()] if call.occupy else []
        for args, keywords, expected in _attempts(scene, call):
            with _case(f"{call.name} {args} {keywords}"):
                actor = _start_call(scene, call, args, keywords)
                error = _error_of(scene, actor, CONTENTION_SECONDS * call.waits_for_contention)
                assert isinstance(error, expected), actor
                general.assert_nothing_is_left(scene)
        with _case(f"{call.name} with a timeout of -1"):
            waiter = scene.start_waiting("make_call", call=call, args=(), keywords={"timeout": -1})
            scene.wait(partial(_has_arrived, scene, call), "the subject's arrival")
            scene.advance(TIMEOUT_SECONDS)
            assert (waiter.done, waiter.entries) == (False, []), waiter
            scene.stop(*rivals)
            scene.peer(call.allow)
            _assert_succeeds(scene, call, waiter)


@check(Rule.CONVENTIONS, _has_call(lambda call: "wait" in call.options), nightly=("asyncio",))
def an_attempt_without_a_connection_fails_after_the_session_timeout(scene):
    """In threads, a method that returns a falsy value for a busy lock does not do so for an outage."""
    call = calls_of(scene.adapter)[0]
    is_falsy_if_busy = scene.flavor.name == "threads" and call.adapter.recipe not in RAISE_IN_THREADS
    zero_error = ConnectionLost if is_falsy_if_busy else trio.TooSlowError
    scene.disconnect()
    with_zero = _start_call(scene, call, (), {"timeout": 0})
    without_wait = _start_call(scene, call, (), {"wait": False})
    assert isinstance(_error_of(scene, with_zero, SESSION_SECONDS), zero_error), with_zero
    assert isinstance(_error_of(scene, without_wait, SESSION_SECONDS), ConnectionLost), without_wait


@check(Rule.CONVENTIONS, _has_call(_is_acquire), flavors=("trio", "asyncio"))
def acquire_false_is_only_for_threads(scene):
    for call in _each_call(scene, _is_acquire):
        actor = _start_call(scene, call, (False,), {})
        assert "use `wait=False`" in str(_error_of(scene, actor))
        _assert_rejected(scene, actor)


def _has_arrived(scene, call):
    if call.arrival_znode is None:
        return True
    stat = scene.znodes().get(f"{scene.path}/{call.arrival_znode}")
    return stat is not None and stat.version > 0


def _is_exclusive(call):
    return call.is_exclusive


def _has_ended_or_warned(actor, records):
    return actor.done or _is_logged(records, "will never be granted", logging.WARNING)


def _start_nested_call(scene, call, **options):
    return scene.start("make_call_twice", call=call, args=(), **{"keywords": {}, **options})


@check(Rule.CONVENTIONS, _has_call(_is_exclusive))
def a_bounded_wait_is_not_a_self_deadlock(scene):
    """The deadlines are earlier and later than those of the grants that the actor holds."""
    later = 2 * SESSION_SECONDS
    for options in ({"deadline": TIMEOUT_SECONDS}, {"deadline": later}, {"keywords": {"timeout": later}}):
        for call in _each_call(scene, _is_exclusive):
            with _case(f"{call.name} {options}"):
                records = scene.record_log()
                actor = _start_nested_call(scene, call, **options)
                scene.wait(partial(_has_ended_or_warned, actor, records), "the warning")
                assert (actor.done, actor.entries) == (False, []), actor


@check(Rule.CONVENTIONS, _has_call(_is_exclusive), flavors=("trio", "threads"))
def an_unbounded_wait_for_itself_is_refused(scene):
    """An asyncio task only gets a warning, because coord cannot see its deadlines."""
    for keywords in ({}, {"timeout": -1}):
        for call in _each_call(scene, _is_exclusive):
            error = _error_of(scene, _start_nested_call(scene, call, keywords=keywords))
            assert isinstance(error, RuntimeError), error
            assert "already holds" in str(error)
