"""The replicated session table, and the leader's expiry queue."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from coord.state.sessions import ExpiryQueue, Sessions


def test_sessions_are_added_and_removed() -> None:
    sessions = Sessions()
    sessions.add(7, 4000)
    assert 7 in sessions
    assert sessions.timeouts.get(7) == 4000
    assert list(sessions.items()) == [(7, 4000)]
    sessions.remove(7)
    assert len(sessions) == 0
    assert sessions.timeouts.get(7) is None


def test_an_idle_session_expires_once_at_the_tick_of_its_timeout() -> None:
    expiry = ExpiryQueue()
    expiry.add(1, 3)
    assert [expiry.tick() for _ in range(5)] == [[], [], [1], [], []]
    assert 1 not in expiry
    assert not expiry.touch(1)


def test_every_touch_gives_the_whole_timeout() -> None:
    expiry = ExpiryQueue()
    expiry.add(1, 3)
    for _ in range(10):
        assert expiry.tick() == []
        assert expiry.touch(1)
    assert [expiry.tick() for _ in range(3)] == [[], [], [1]]


def test_sessions_that_were_there_before_have_their_whole_timeout() -> None:
    expiry = ExpiryQueue()
    expiry.begin([(1, 3), (2, 5), (3, 3)])
    expiry.tick()
    expiry.touch(3)
    assert [expiry.tick() for _ in range(4)] == [[], [1], [3], [2]]


def test_the_next_leader_continues_the_count() -> None:
    """As if the first one had counted on, plus the tick that may have been in progress."""
    first = ExpiryQueue()
    first.begin([(1, 12), (2, 12), (3, 12)])
    for _ in range(6):
        first.tick()
    first.touch(2)
    second = ExpiryQueue()
    second.begin([(1, 12), (2, 12), (3, 12)])
    second.touch(3)
    for session_id, ticks in first.idle_times():
        second.set_idle_time(session_id, ticks)
        second.set_idle_time(session_id, 2 * ticks)  # only the first report counts
    assert [beat for beat in range(1, 13) for _ in second.tick()] == [7, 12, 12]
    assert 1 not in second


def test_an_expired_session_counts_as_idle_until_it_is_closed() -> None:
    expiry = ExpiryQueue()
    expiry.begin([(1, 3), (2, 3)])
    for _ in range(3):
        expiry.tick()
    expiry.remove(2)
    assert dict(expiry.idle_times()) == {1: 3}
    expiry.add(1, 3)
    assert dict(expiry.idle_times()) == {}


def test_active_sessions_are_left_out_of_the_idle_times() -> None:
    expiry = ExpiryQueue()
    expiry.begin([(1, 12), (2, 12)])
    for _ in range(8):
        expiry.tick()
        expiry.touch(1)
    expiry.tick()
    assert dict(expiry.idle_times()) == {2: 8}


def test_the_grace_period_applies_unless_a_session_is_surely_idle() -> None:
    silent: set[int] = set()
    asked: list[tuple[int, int, int]] = []

    def is_surely_idle(session_id: int, touched_at: int, ticks: int) -> bool:
        asked.append((session_id, touched_at, ticks))
        return session_id in silent

    expiry = ExpiryQueue({20: 10}, is_surely_idle)
    expiry.begin([(1, 20), (2, 20), (3, 20), (4, 5)])
    expiry.tick()
    expiry.touch(1)
    silent |= {1}
    ended = {}
    for beat in range(2, 30):
        ended |= dict.fromkeys(expiry.tick(), beat)
        if beat == 12:
            silent |= {2}
    assert ended == {4: 5, 1: 11, 2: 15, 3: 20}
    assert {(1, 1, 10), (2, 0, 10)} <= {*asked}
    assert (4, 0, 5) not in asked


def test_another_timeout_counts_from_now() -> None:
    expiry = ExpiryQueue()
    expiry.add(1, 50)
    expiry.tick()
    expiry.add(1, 2)  # shorter: the place in the queue moves forward
    assert [expiry.tick() for _ in range(2)] == [[], [1]]
    assert all(expiry.tick() == [] for _ in range(60))


def test_a_removed_session_does_not_expire_even_if_its_id_comes_again() -> None:
    expiry = ExpiryQueue()
    expiry.add(1, 3)
    expiry.tick()
    expiry.remove(1)
    expiry.remove(1)
    expiry.add(1, 9)
    assert [beat for beat in range(1, 12) if expiry.tick()] == [9]


Action = tuple[str, int, int]


@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("add"), st.integers(1, 4), st.integers(1, 6)),
            st.tuples(
                st.sampled_from(["touch", "remove", "beat", "beat", "beat"]), st.integers(1, 4), st.just(0)
            ),
        ),
        max_size=80,
    )
)
def test_expiry_matches_a_model_that_counts_idle_ticks(actions: list[Action]) -> None:
    """Compare with a simple model that counts the idle ticks of each session."""
    expiry = ExpiryQueue()
    silent: dict[int, int] = {}
    timeouts: dict[int, int] = {}
    for action, session_id, timeout in actions:
        if action == "add":
            expiry.add(session_id, timeout)
            timeouts[session_id], silent[session_id] = timeout, 0
        elif action == "touch":
            assert expiry.touch(session_id) == (session_id in silent)
            silent |= {session_id: 0} if session_id in silent else {}
        elif action == "remove":
            expiry.remove(session_id)
            silent.pop(session_id, None)
        else:
            silent = {each: ticks + 1 for each, ticks in silent.items()}
            gone = {each for each, ticks in silent.items() if ticks >= timeouts[each]}
            expired = expiry.tick()
            assert len(expired) == len(gone)
            assert set(expired) == gone
            silent = {each: ticks for each, ticks in silent.items() if each not in gone}
        assert len(expiry) == len(silent)
