"""TTL znodes do not expire early, whatever the members' clocks show."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.server import log_ages
from coord.server.log_ages import LogAges
from coord.server.znode_expiry import ZnodeExpiry
from coord.wire.records import CreateTTLRequest, Op
from tests.unit.replica.member import Member
from tests.unit.state.applier import OPEN

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


def pass_time(member: Member, ages: LogAges, ms: int) -> bool:
    """Return whether /t still exists then."""
    for _ in range(10):
        member.replica.context.now_ms += ms // 10
        member.replica.context.wall_ms += ms // 10
        ages.checkpoint(member.replica.now_ms, member.replica.machine.zxid)
        expiry = ZnodeExpiry(member.replica, ages)
        assert expiry.start_scan()
        expiry.step()
        member.run_iteration()
    return "/t" in member.replica.machine.tree.nodes


def test_a_leader_whose_clock_is_ahead_deletes_nothing_early() -> None:
    member, ages = Member(), LogAges()
    member.open_client().send(Op.CREATE_TTL, CreateTTLRequest("/t", b"", OPEN, 5, 12 * HOUR_MS))
    assert pass_time(member, ages, HOUR_MS)
    member.replica.context.wall_ms += DAY_MS
    assert pass_time(member, ages, 10 * HOUR_MS)
    assert not pass_time(member, ages, 2 * HOUR_MS)


def test_ages_survive_a_restart(tmp_path: Path) -> None:
    """The downtime is measured with the machine's own wall clock, however wrong it is."""
    ages = LogAges.load(tmp_path, DAY_MS)
    ages.checkpoint(5, 10)
    ages.checkpoint(1005, 20)
    log_ages.save(tmp_path, ages.serialize(9 * DAY_MS))
    again = LogAges.load(tmp_path, 9 * DAY_MS + HOUR_MS)
    again.checkpoint(77, 20)
    again.checkpoint(80, 21)
    assert [again.age_ms(zxid) for zxid in (3, 10, 11, 20, 21, 22)] == [
        *[1000 + HOUR_MS + 3] * 2,
        *[HOUR_MS + 3] * 2,
        *[0] * 2,
    ]
    put_back = LogAges.load(tmp_path, DAY_MS)
    put_back.checkpoint(1, 20)
    assert put_back.age_ms(20) == 0


def test_an_unreadable_ages_file_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "ages").write_text("garbled")
    ages = LogAges.load(tmp_path, 0)
    ages.checkpoint(1, 1)
    ages.checkpoint(9, 1)
    assert ages.age_ms(1) == 8


@given(st.lists(st.tuples(st.integers(1, 100_000), st.integers(0, 3)), min_size=1, max_size=2000))
def test_an_age_is_never_too_large_and_hardly_too_small(steps: list[tuple[int, int]]) -> None:
    ages, applied = LogAges(), dict[int, int]()
    now = zxid = longest = 0
    ages.checkpoint(0, 0)
    for ms, entries in steps:
        longest = max(longest, ms)
        for _ in range(entries):
            zxid += 1
            applied[zxid] = now
        now += ms
        ages.checkpoint(now, zxid)
    for one, at in applied.items():
        age = now - at
        assert age * 15 / 16 - 2 * longest <= ages.age_ms(one) <= age


@pytest.mark.slow
def test_years_of_checkpoints_take_little_space() -> None:
    ages = LogAges()
    for minute in range(200_000):
        ages.checkpoint(minute * 60_000, minute)
    assert len(ages.serialize(0)) < 16_000
    assert ages.age_ms(0) == 199_999 * 60_000


@pytest.mark.slow
def test_the_checkpoints_of_many_short_runs_take_little_space(tmp_path: Path) -> None:
    runs = 120
    checkpoints_per_run = 20
    pause_ms = 300_000
    for run in range(runs):
        ages = LogAges.load(tmp_path, run * pause_ms)
        for number in range(checkpoints_per_run):
            ages.checkpoint(0, run * checkpoints_per_run + number)
        log_ages.save(tmp_path, ages.serialize(run * pause_ms))
    assert (tmp_path / "ages").stat().st_size < 16_000
    for run in range(runs):
        age_ms = (runs - 1 - run) * pause_ms
        assert age_ms * 15 / 16 <= ages.age_ms(run * checkpoints_per_run) <= age_ms
