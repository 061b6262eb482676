"""The checks of `Rule.REPLACEMENT` and `Rule.REFUSAL`: a new session trusts nothing from an old one.

A recipe keeps state in the client in four roles: as a reader, a holder, a member or a waiter. Each role has a
check for each rule. These checks replace the server or give the peers an identity, so each has its own world.
"""

from __future__ import annotations

import logging
from contextlib import contextmanager

import pytest

from coord import CREATOR_ACL, OPEN_ACL, NoAuth, SessionState
from coord.testing.scene import SESSION_SECONDS, STEP_SECONDS
from recipes import GrantLost, WrongCluster
from tests.conformance import adapters, readers
from tests.conformance.checks import check
from tests.conformance.readers import READERS
from tests.conformance.rules import Rule

OLD, NEW = 1, 2
"""The numbers that a reader must show before and after the fault."""

REFUSAL_SECONDS = 30.0
"""How long access stays denied in the new session. Several retries fit into this time."""

LONG_STEP_SECONDS = SESSION_SECONDS / 10

KEEP_TRYING = (adapters.Party, adapters.Discovery)
"""The members whose block a refusal does not end."""


def _only_waits(adapter):
    """Whether the recipe's state in the client belongs to a wait, and not to a grant or a block."""
    return adapter in (adapters.Barrier, adapters.RateLimiter, adapters.MultiRateLimiter)


# -- faults ---------------------------------------------------------------------------------------------


def _zxids(scene):
    """The zxids of the scene's znodes. Their names are omitted, because many contain a random part."""
    scene.settle()
    return sorted((stat.czxid, stat.mzxid) for stat in scene.znodes().values())


def _ephemeral_zxids(scene):
    """Like `_zxids`, without the persistent znodes, which a function in a thread may still be writing."""
    return sorted(stat.czxid for stat in scene.znodes().values() if stat.ephemeral_owner)


def _replace_server(scene, set_up, zxids, read_zxids=_zxids):
    """Replace the server by an empty one, and return the result of `set_up`, which must repeat `zxids`.

    The subject's client is cut off until `_await_new_session`. If `set_up` starts a subject, that gets a new
    client with the session id of the old one."""
    seen_zxid = scene.client.zk.session.last_zxid
    scene.replace_server()
    result = set_up()
    assert zxids, "the first server had no znodes, so no zxid can repeat"
    assert read_zxids(scene) == zxids, "the new server did not repeat the zxids of the old one"
    while scene.world.zk.session.last_zxid < seen_zxid:  # a server rejects a client that has seen more
        scene.portal.call(scene.world.zk.set, scene.root, b"")
    return result


def _await_new_session(scene, client):
    """Let `client` connect, and return when it has a new session."""
    session = client.zk.session
    generation = session.generation

    def has_new_session():
        return session.generation > generation and session.state.value is SessionState.CONNECTED

    client.heal()
    scene.wait(has_new_session, "a new session", LONG_STEP_SECONDS)
    scene.settle()


def _set_acls(scene, acl):
    for path in (scene.root, *scene.znodes()):
        scene.portal.call(scene.world.zk.set_acl, path, acl)


@contextmanager
def _refusal(scene):
    """End the subject's session, and give it a new one in which only the peers have access until the block
    ends. Yields the log records since the expiry."""
    log = scene.record_log()
    scene.portal.call(scene.world.zk.add_auth, "digest", "peer:secret")
    scene.disconnect()
    scene.expire_session()
    scene.settle()
    _set_acls(scene, CREATOR_ACL)
    _await_new_session(scene, scene.client)
    scene.advance(REFUSAL_SECONDS)
    yield log
    _set_acls(scene, OPEN_ACL)


def _refusals_in(scene, log):
    """The warnings and errors that report a refusal on the scene's paths."""
    texts = [logging.Formatter().format(record) for record in log if record.levelno >= logging.WARNING]
    return [text for text in texts if scene.root in text and "NoAuth" in text]


def _assert_raises(scene, actor, error):
    scene.run_until(lambda: actor.done, "an error")
    assert isinstance(actor.error, error), actor


def _assert_the_block_fails(scene, actor, log):
    """A refusal cancels an async block. A thread cannot be interrupted, so it is told by the log."""
    if scene.flavor.name == "threads":
        assert len(_refusals_in(scene, log)) == 1, log
        actor.leave()
    _assert_raises(scene, actor, NoAuth)


def _assert_ends_without_error(scene, actor):
    actor.leave()
    scene.run_until(lambda: actor.done, "the end of the block")
    assert actor.error is None, actor


# -- readers --------------------------------------------------------------------------------------------


def _shown_number(scene, reader):
    number_in = scene.adapter.number_in
    if scene.adapter.is_channel:
        return number_in(reader.states[-1]) if reader.states else None
    if not reader.entries:
        return None
    handle = reader.entries[0].handle
    return scene.call(number_in, handle) if scene.flavor.name == "trio" else number_in(handle)


def _assert_shows(scene, reader, number):
    scene.run_until(lambda: reader.done or _shown_number(scene, reader) == number, f"the number {number}")
    assert not reader.done, reader


def _read_across_a_replacement(scene):
    scene.peer("store", number=OLD)
    zxids = _zxids(scene)
    client = scene.client
    reader = scene.start()
    _assert_shows(scene, reader, OLD)
    _replace_server(scene, lambda: scene.peer("store", number=NEW), zxids)
    _await_new_session(scene, client)
    return reader


@check(Rule.REPLACEMENT, among=READERS)
def a_reader_shows_the_value_of_the_new_server(scene):
    reader = _read_across_a_replacement(scene)
    _assert_shows(scene, reader, NEW)
    if scene.adapter.retries_in_threads:
        scene.run_until(lambda: not scene.adapter.is_stale(reader.entries[0].handle), "a current value")


@check(Rule.REPLACEMENT, among=[readers.TopicsViews])
def a_view_of_the_old_server_is_stale(scene):
    """The new server offers the subject the id of its old session."""
    assert _read_across_a_replacement(scene).states[0].stale


@check(Rule.REPLACEMENT, among=[readers.SemaphoreHolders])
def a_semaphore_applies_the_limit_of_the_new_server(scene):
    scene.peer("store", number=OLD, limit=2)
    zxids = _zxids(scene)
    client = scene.client
    subject = scene.start("use_twice", limit=None)
    scene.entered(subject)
    rival = _replace_server(scene, lambda: scene.peer("store", number=NEW, limit=1), zxids)
    _await_new_session(scene, client)
    requests = client.proxy.requests
    subject.leave()
    scene.wait(lambda: client.proxy.requests > requests, "the second acquisition")
    scene.advance(STEP_SECONDS)
    assert len(scene.portal.call(scene.world.zk.children, scene.path)) == 1, "the limit was exceeded"
    scene.stop(rival)
    scene.run_until(lambda: len(subject.entries) == 2, "the free permit")


@check(Rule.REFUSAL, among=READERS)
def a_reader_raises_or_reports_that_it_is_stale(scene):
    writer = scene.peer("store", number=OLD)
    reader = scene.start()
    _assert_shows(scene, reader, OLD)
    retries = scene.adapter.retries_in_threads and scene.flavor.name == "threads"
    with _refusal(scene) as log:
        if retries:
            assert scene.adapter.is_stale(reader.entries[0].handle)
        elif scene.adapter.is_channel:
            _assert_raises(scene, reader, NoAuth)
        elif scene.adapter is readers.RoutedLeaders:
            with pytest.raises(NoAuth):
                _shown_number(scene, reader)
        else:
            _assert_the_block_fails(scene, reader, log)
        scene.stop(writer)
        scene.peer("store", number=NEW)
    if retries:
        assert len(_refusals_in(scene, log)) == 1, log
    else:
        reader = scene.start()
    _assert_shows(scene, reader, NEW)
    if retries:
        scene.run_until(lambda: not scene.adapter.is_stale(reader.entries[0].handle), "a current value")
        _assert_ends_without_error(scene, reader)


# -- holders and members --------------------------------------------------------------------------------


def _enter_and_get_a_twin(scene, **options):
    """Return the subject in its new session, and a *twin* that has entered the recipe on the new server.

    The twin has the subject's old session id, and its znodes have the zxids of the subject's old ones."""

    def connect_and_enter():
        assert scene.session_id == client.session_id, "the new server did not repeat the session id"
        return scene.enter(**options)

    client = scene.client
    subject = scene.enter(**options)
    twin = _replace_server(scene, connect_and_enter, _ephemeral_zxids(scene), _ephemeral_zxids)
    _await_new_session(scene, client)
    return subject, twin


def _holds(actor):
    return any(entry.running and not entry.handle.lost for entry in actor.entries)


@check(Rule.REPLACEMENT, lambda adapter: adapter.grants)
def a_holder_does_not_take_the_grant_of_another_for_its_own(scene):
    holder, twin = _enter_and_get_a_twin(scene)
    assert holder.entries[0].handle.lost
    holder.leave()
    if scene.adapter.calls_function:
        scene.wait(lambda: not holder.entries[0].running, "the end of the function")
    else:
        _assert_raises(scene, holder, GrantLost)
    scene.advance(REFUSAL_SECONDS)
    assert scene.ephemerals(scene.session_id), "the cleanup of the old grant has deleted the twin's znodes"
    if scene.adapter.divides_items:  # the group may move the item to the subject
        assert not (_holds(holder) and _holds(twin)), "two clients have the same grant"
    else:
        assert (len(holder.entries), _holds(twin)) == (1, True)
    if scene.adapter is adapters.PartitionLeader:  # it first waits for its broker id
        scene.stop(twin)
        _assert_raises(scene, holder, WrongCluster)


@check(Rule.REFUSAL, lambda adapter: adapter.grants)
def a_holder_raises_and_can_acquire_again_later(scene):
    """A block raises because its grant is lost. A recipe that would call its function again is refused."""
    calls_again = scene.adapter.calls_function and scene.adapter.recipe != "Once"
    holder = scene.enter()
    with _refusal(scene) as log:
        assert holder.entries[0].handle.lost
        holder.leave()
        if scene.adapter is adapters.PartitionLeader and scene.flavor.name == "threads":
            assert len(_refusals_in(scene, log)) == 1, log  # its registration cannot interrupt the thread
            scene.stop(holder)
        else:
            _assert_raises(scene, holder, NoAuth if calls_again else GrantLost)
    scene.stop_peers()
    scene.peer("allow")
    assert not scene.entered(scene.start(), STEP_SECONDS).was_lost


@check(Rule.REPLACEMENT, lambda adapter: adapter.registers)
def a_member_does_not_take_the_znode_of_another_for_its_own(scene):
    member, twin = _enter_and_get_a_twin(scene, name="a")
    present = member.entries[0].handle.present
    assert not present.value
    assert scene.ephemerals(scene.session_id), "the subject has deleted the twin's znode"
    scene.stop(twin)
    scene.run_until(lambda: present.value or member.done, "the new registration")
    assert (member.done, scene.count()) == (False, 1), member


@check(Rule.REFUSAL, lambda adapter: adapter.registers)
def a_member_is_absent_and_retries_or_raises(scene):
    member = scene.enter()
    present = member.entries[0].handle.present
    with _refusal(scene) as log:
        assert (present.value, scene.count()) == (False, 0)
        if scene.adapter not in KEEP_TRYING:
            _assert_the_block_fails(scene, member, log)
    if scene.adapter in KEEP_TRYING:
        assert len(_refusals_in(scene, log)) == 1, log
        scene.run_until(lambda: present.value or member.done, "the new registration")
        assert member.entries[0].running, member
    else:
        member = scene.enter()
    assert scene.count() == 1
    _assert_ends_without_error(scene, member)


# -- waiters --------------------------------------------------------------------------------------------


@check(Rule.REPLACEMENT, _only_waits)
def a_waiter_waits_for_the_occupant_of_the_new_server(scene):
    scene.occupy()
    zxids = _zxids(scene)
    client = scene.client
    waiter = scene.start_waiting()
    rival = _replace_server(scene, scene.occupy, zxids)
    _await_new_session(scene, client)
    scene.advance(REFUSAL_SECONDS)
    assert (waiter.done, waiter.entries) == (False, []), waiter
    scene.stop(rival)
    scene.peer("allow")
    scene.entered(waiter, STEP_SECONDS)


@check(Rule.REFUSAL, _only_waits)
def a_waiter_raises_and_can_wait_again_later(scene):
    rival = scene.occupy()
    waiter = scene.start_waiting()
    with _refusal(scene):
        _assert_raises(scene, waiter, NoAuth)
    waiter = scene.start_waiting()
    assert (waiter.done, waiter.entries) == (False, []), waiter
    scene.stop(rival)
    scene.peer("allow")
    scene.entered(waiter, STEP_SECONDS)
