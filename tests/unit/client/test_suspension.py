"""A system suspend stops the client's clock, but not the server's."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import trio
from trio.testing import MockClock

from coord import SessionExpired, SessionState
from coord.client.connection import session_guard
from tests.unit.client.scripted import client_of, open_scripted

TIMEOUT = 12

Suspend = Callable[[float], None]


@pytest.fixture
def suspend(monkeypatch: pytest.MonkeyPatch) -> Suspend:
    """Simulate a suspension of this many seconds."""
    total = [0.0]

    def suspend(seconds: float) -> None:
        total[0] += seconds

    monkeypatch.setattr(session_guard, "suspended_seconds", lambda: total[0])
    return suspend


async def test_a_guard_is_lost_when_the_machine_wakes_up(autojump_clock: MockClock, suspend: Suspend) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        began = trio.current_time()
        with zk.session.guard() as guard:
            suspend(100)
            assert guard.lost
            with pytest.raises(SessionExpired):
                guard.ensure()
            await trio.sleep_forever()
        assert trio.current_time() == began


async def test_the_blocks_next_checkpoint_is_its_last(autojump_clock: MockClock, suspend: Suspend) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        began = trio.current_time()
        with zk.session.guard() as guard:
            suspend(100)
            await trio.sleep_forever()  # and nobody has asked
        assert guard.lost
        assert trio.current_time() == began


async def test_a_short_suspension_shortens_the_guard(autojump_clock: MockClock, suspend: Suspend) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        with zk.session.guard() as guard:
            await zk.get("/a")
            server.silent = True
            began = trio.current_time()
            suspend(4)
            assert not guard.lost
            await trio.sleep_forever()
        assert trio.current_time() - began == pytest.approx(TIMEOUT * 5 / 6 - 4, abs=0.1)


async def test_a_suspension_that_nobody_noticed_counts_later(
    autojump_clock: MockClock, suspend: Suspend
) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        suspend(100)
        with zk.session.guard() as guard:
            await trio.sleep_forever()
        assert guard.lost, "as far as is known"
        await zk.session.confirm()
        with zk.session.guard() as guard:
            await trio.sleep(100)
        assert not guard.lost


async def test_a_suspension_during_the_handshake_counts(autojump_clock: MockClock, suspend: Suspend) -> None:
    """The server may have accepted the session before it, and have waited for a sign of life since."""
    async with open_scripted() as server, client_of(server) as zk:
        server.pause = 0.5
        await server.drop()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        await server.wait_for_handshakes(2)
        suspend(100)
        with zk.session.guard() as guard:  # notices it
            assert guard.lost
        await zk.session.state.wait_value(SessionState.CONNECTED)
        with zk.session.guard() as guard:
            assert guard.lost
        assert await zk.session.confirm()
        with zk.session.guard() as guard:
            assert not guard.lost


async def test_a_suspension_before_the_handshake_does_not_count(
    autojump_clock: MockClock, suspend: Suspend
) -> None:
    async with open_scripted() as server, client_of(server) as zk:
        server.refusing = True
        await server.drop()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        suspend(100)
        server.refusing = False
        await zk.session.state.wait_value(SessionState.CONNECTED)
        with zk.session.guard() as guard:
            assert not guard.lost


def test_no_suspension_is_reported_while_the_machine_is_awake() -> None:
    detector = session_guard.SuspensionDetector()
    assert (detector.peek(), detector.take()) == (0, 0)


async def test_a_guard_stays_lost_while_the_client_moves_its_deadlines(
    autojump_clock: MockClock, suspend: Suspend, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another thread can read `lost` at any moment, as `Election.is_leader` does."""
    seen = []
    async with open_scripted() as server, client_of(server) as zk:
        with zk.session.guard() as guard:
            take = session_guard.SuspensionDetector.take

            def take_and_read(detector: session_guard.SuspensionDetector) -> float:
                seconds = take(detector)
                if seconds:
                    seen.append(guard.lost)
                return seconds

            monkeypatch.setattr(session_guard.SuspensionDetector, "take", take_and_read)
            suspend(100)
            await trio.sleep_forever()
    assert seen == [True]
