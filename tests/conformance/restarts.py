"""The checks of `Rule.RESTART_COST`: a restart of a participant or of the server costs only what it must."""

from __future__ import annotations

from functools import partial

from coord import SessionState
from coord.testing.scene import SESSION_SECONDS, STEP_SECONDS
from tests.conformance import adapters
from tests.conformance.checks import BRIDGED, check
from tests.conformance.rules import Rule
from tests.unit.recipes.wall_clocks import virtual_wall_clocks

MEMBERS = 4
ITEMS = range(12)
SETTLE_SECONDS = 5.0


def restart_server(scene, down_seconds=0.0):
    """Stop the server, start it after `down_seconds`, and wait until all clients are connected again."""
    clients = (scene.client.zk, scene.world.zk)
    scene.disconnect()
    scene.portal.call(scene.server.kill)
    try:
        scene.advance(down_seconds)
    finally:
        scene.portal.call(scene.server.start)
    scene.reconnect()
    scene.run_until(lambda: all(map(_is_connected, clients)), "the connections to the restarted server")
    scene.settle()


def _is_connected(zk):
    return zk.session.state.value is SessionState.CONNECTED


def _czxids(scene):
    return {path: stat.czxid for path, stat in scene.znodes().items() if stat.ephemeral_owner}


# -- restarts of the server -----------------------------------------------------------------------------


@check(Rule.RESTART_COST)
def a_restart_of_the_server_interrupts_nothing(scene):
    """The block or function continues, and keeps its grant, its registration and its result."""
    actor = scene.enter()
    scene.settle()
    before = _czxids(scene), scene.count()
    restart_server(scene)
    (entry,) = actor.entries
    assert entry.running, actor
    assert not getattr(entry.handle, "lost", False)
    assert (_czxids(scene), scene.count()) == before


@check(Rule.RESTART_COST, lambda adapter: adapter.waits, nightly=BRIDGED)
def a_waiter_continues_after_a_restart_of_the_server(scene):
    rival = scene.occupy()
    waiter = scene.start_waiting()
    restart_server(scene)
    assert (waiter.done, waiter.entries) == (False, []), waiter
    scene.stop(rival)
    scene.peer("allow")
    scene.entered(waiter, STEP_SECONDS)


@check(Rule.RESTART_COST, lambda adapter: adapter.picks)
def peers_get_time_to_return_after_an_outage(scene):
    """The outage ends the subject's session and the peer's registration. The subject reconnects first."""
    peer = scene.peer("visit")
    scene.entered(peer)
    provider = scene.enter().entries[0].handle
    pick = partial(scene.call, provider.pick) if scene.flavor.name == "trio" else provider.pick
    scene.disconnect()
    scene.expire_session()
    scene.stop(peer)
    scene.reconnect()
    scene.run_until(lambda: _is_connected(scene.client.zk), "the new session")
    scene.advance(STEP_SECONDS)
    assert pick() is not None
    scene.advance(SESSION_SECONDS)
    assert pick() is None


@check(Rule.RESTART_COST, lambda adapter: issubclass(adapter, adapters.RateLimiter))
def permits_keep_their_age(scene):
    """Each run of a job is a new process, and on ``local:`` also starts a new server."""

    def is_granted_after_a_restart():
        restart_server(scene)
        job = scene.start(period=period, timeout=0)
        scene.wait(lambda: job.entries or job.done, "the answer to the attempt")
        return bool(job.entries)

    period = 60
    with virtual_wall_clocks():
        scene.enter(period=period)
        assert not is_granted_after_a_restart()
        scene.advance(period)
        assert is_granted_after_a_restart()


# -- restarts of participants ---------------------------------------------------------------------------


@check(Rule.RESTART_COST, lambda adapter: adapter.registers or adapter.resumes, flavors=("trio",))
def a_participant_that_stopped_cleanly_returns_at_once(scene):
    """Virtual time stands still, so the successor cannot wait for a session or a timer to expire. A thread
    cannot be cancelled, so it would complete its job and leave nothing to resume."""
    scene.stop(scene.enter(name="worker"))
    scene.entered(scene.start(name="worker"))


def _running(actor):
    return sum(entry.running for entry in actor.entries)


@check(Rule.RESTART_COST, lambda adapter: adapter.divides_items)
def a_rolling_restart_interrupts_only_the_restarted_member(scene):
    """The list of members is never stable, for longer than the members would wait for that."""

    def start(number):
        options = {"name": f"host{number}", "items": ITEMS, "settle": SETTLE_SECONDS}
        return scene.start(as_peer=number > 0, **options)

    def wait_for_all_items():
        scene.wait(lambda: sum(map(_running, members)) == len(ITEMS), "a worker for each item")

    members = [start(number) for number in range(MEMBERS)]
    scene.wait(lambda: scene.count() == MEMBERS, "all members")
    scene.run_until(lambda: sum(map(_running, members)) == len(ITEMS), "the first allocation")
    shares = [_running(member) for member in members]
    for number in range(MEMBERS):
        scene.stop(members[number])
        scene.advance(1)
        members[number] = start(number)
        wait_for_all_items()
        scene.advance(SETTLE_SECONDS - 1)
    scene.advance(SETTLE_SECONDS)
    assert [len(member.entries) for member in members] == shares
