"""Liveness checks keep a guard alive with Apache ZooKeeper, and never promise more than the leader does."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from math import inf

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import MockClock

from coord.client.protocol.calls import SessionHandle
from coord.client.protocol.lease import SessionLease
from coord.client.protocol.liveness import LivenessCheck
from coord.wire.records import Op, encode_multi_reply
from tests.unit.client.scripted import PASSWORD, client_of, open_scripted

TIMEOUT = 12.0
STEP = 0.05


class Ensemble:
    """A model of Apache ZooKeeper for the session of a follower's client. The leader asks the follower every
    half tick which sessions are alive."""

    def __init__(self, phase: float, cut_at: float, deposed_at: float, elected_after: float) -> None:
        self.expires_at = TIMEOUT
        self._half_tick = TIMEOUT / 4
        self._asks_at = phase
        self._noted = False
        self._cut_at = cut_at  # from then on, leader and follower are disconnected
        self._deposed_at = deposed_at  # from then on, the leader has lost its quorum, but has not noticed
        self._elected_at = deposed_at + elected_after

    def pass_time(self, now: float) -> None:
        if now >= self._asks_at:
            self._asks_at += self._half_tick
            if self._noted and now < min(self._cut_at, self._deposed_at):
                self.expires_at = now + TIMEOUT
            self._noted = False
        if now >= self._elected_at:  # a new leader gives every session its full timeout
            self.expires_at = self._elected_at + TIMEOUT
            self._elected_at = inf

    def note(self) -> None:
        self._noted = True

    def syncs(self, now: float) -> bool:
        return now < self._cut_at

    def writes(self, now: float) -> bool:
        return now < min(self._cut_at, self._deposed_at)


MOMENTS = st.floats(0, 60)


@pytest.mark.slow
@given(
    phase=st.floats(0, TIMEOUT / 4),
    delay=st.floats(0, 0.04 * TIMEOUT),
    cut_at=MOMENTS,
    deposed_at=MOMENTS,
    elected_after=st.floats(0, 20),
)
def test_liveness_checks_are_never_wrong(
    phase: float, delay: float, cut_at: float, deposed_at: float, elected_after: float
) -> None:
    """Also with slow answers: up to 1/25 of the timeout, nothing is lost."""
    ensemble = Ensemble(phase, cut_at, deposed_at, elected_after)
    lease = SessionLease(TIMEOUT)
    lease.set_granted_timeout(TIMEOUT, new=True)
    proof = LivenessCheck(lease)
    proof.wanted_until = inf
    lease.acknowledge(0)
    proof.connected(0, new=True)
    now, answers = 0.0, deque[tuple[float, Callable[[], None]]]()

    def pinged(at: float) -> None:
        lease.acknowledge(at)
        proof.acknowledged(at, now)

    def synced() -> None:
        proof.sync_answered(now)
        ensemble.note()
        if ensemble.writes(now):
            answers.append((now + delay, lambda: proof.write_answered(True, now)))

    pinged_at = 0.0
    while now < 60:
        now += STEP
        ensemble.pass_time(now)
        while answers and answers[0][0] <= now:
            answers.popleft()[1]()
        if now >= max(lease.next_tick, pinged_at + 2 * delay):  # answered regardless of the others
            pinged_at = now
            ensemble.note()
            answers.append((now + delay, partial(pinged, now)))
        if now >= proof.next_step and not proof.in_flight:
            ensemble.note()
            proof.sync_sent(now)
            if ensemble.syncs(now):
                answers.append((now + delay, synced))
        assert lease.verified_at + TIMEOUT <= ensemble.expires_at + STEP
        if now < min(cut_at, deposed_at) - delay:
            assert lease.valid_until > now, "while all is well, nothing is lost"


@pytest.mark.slow
async def test_a_guard_lasts_at_any_server(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        server.acks_reliable = False
        await trio.sleep(100)
        assert server.ops() == [Op.SYNC, Op.MULTI], "nobody relies on the session yet"
        for _ in range(2):
            asked = len(server.ops())
            with zk.session.guard() as guard:
                await trio.sleep(100)
                assert not guard.lost
            assert 50 < len(server.ops()) - asked <= 2 * 100 / 3 + 4, "a pair each quarter of the timeout"
            asked = len(server.ops())
            await trio.sleep(100)
            assert len(server.ops()) == asked, "nobody does any more"


@pytest.mark.slow
@pytest.mark.parametrize("cut_off", [{Op.SYNC, Op.MULTI}, {Op.MULTI}], ids=["no leader", "no quorum"])
async def test_pings_alone_keep_no_guard(autojump_clock: MockClock, cut_off: set[int]) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        server.acks_reliable = False
        with zk.session.guard() as guard:
            await trio.sleep(100)
            server.unanswered = cut_off
            began = trio.current_time()
            await trio.sleep_forever()
        assert guard.lost
        assert trio.current_time() - began < TIMEOUT * 5 / 6
        assert len(server.attempts) == 1, "it may be an election"
        await trio.sleep(TIMEOUT)
        assert len(server.attempts) > 1, "it looks for another server"


@pytest.mark.slow
async def test_confirm_needs_an_answer(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        assert await zk.session.confirm(), "a new session is known to live"
        server.acks_reliable = False
        await trio.sleep(100)
        began = trio.current_time()
        assert await zk.session.confirm()
        assert trio.current_time() == began, "nothing has to be waited for but the answers"
        await trio.sleep(100)
        server.unanswered = {Op.MULTI}
        assert not await zk.session.confirm()
        server.unanswered = set()
        assert await zk.session.confirm()
        with zk.session.guard() as guard:
            await trio.sleep(100)
        assert not guard.lost


@pytest.mark.slow
async def test_coords_servers_need_no_liveness_checks(autojump_clock: MockClock) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        for _ in range(3):
            await trio.sleep(100)
            assert await zk.session.confirm()
            with zk.session.guard() as guard:
                await trio.sleep(100)
            assert not guard.lost
        assert server.ops() == []
        assert server.asked_for_acks == 1


async def test_an_answer_behind_many_others_is_not_late(autojump_clock: MockClock) -> None:
    """The answers arrive in order, each half a second after the previous one."""
    async with open_scripted() as server, client_of(server) as zk:
        server.acks_reliable = False
        await trio.sleep(100)
        async with trio.open_nursery() as nursery:
            server.pause = 0.5
            for _ in range(50):
                nursery.start_soon(zk.get, "/a")
            await trio.testing.wait_all_tasks_blocked()
            with zk.session.guard():
                await trio.sleep(60)
        assert len(server.attempts) == 1


@pytest.mark.slow
async def test_a_session_is_relied_on_for_the_timeout_with_which_it_was_opened(
    autojump_clock: MockClock,
) -> None:
    """The next leader of Apache ZooKeeper uses that timeout, whatever the current server has granted."""
    for opened_with, relied_on in ((0, 4), (6, 6), (60, 12)):
        handle = SessionHandle(1, PASSWORD, opened_with)
        async with open_scripted() as server:
            server.sessions.add(1)
            server.acks_reliable = False
            async with client_of(server, session=handle) as zk:
                with zk.session.guard() as guard:
                    await trio.sleep(100)
                    assert not guard.lost
                    assert zk.session.timeout == relied_on
                    assert zk.session.valid_until <= trio.current_time() + relied_on


async def test_a_malformed_answer_proves_nothing(autojump_clock: MockClock) -> None:
    for op, reply in ((Op.SYNC, b""), (Op.MULTI, encode_multi_reply([]))):
        async with open_scripted() as server, client_of(server) as zk:
            server.acks_reliable = False
            server.replies[op] = reply
            await trio.sleep(100)
            assert await zk.session.confirm() == (op == Op.SYNC)
            assert len(server.attempts) == 1


@pytest.mark.trio(run=trio.run)
async def test_any_thread_can_read_valid_until() -> None:
    async with open_scripted() as server, client_of(server) as zk:
        began = trio.current_time()
        assert await trio.to_thread.run_sync(lambda: zk.session.valid_until) > began
