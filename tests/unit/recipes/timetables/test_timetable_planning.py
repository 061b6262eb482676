"""The pure functions that decide which due time of a `Timetable` job runs next."""

from __future__ import annotations

import itertools
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from coord.recipes.timetables.layout import Command, Cursor, JobState, Replacement, RunRecord
from coord.recipes.timetables.planning import (
    BACKLOG_MAX,
    Idle,
    Job,
    Step,
    begin_run,
    end_run,
    is_run_by_coord_once,
    is_settled,
    mark_written,
    next_step,
    pause_job,
    request_run,
    resume_job,
    skip_run,
)
from coord.recipes.timetables.schedules import latest_due_times, schedule_from
from tests.support.extent import extent

NOON = 1798027200
EVERY_MINUTE = schedule_from(every=60)


def order(server: Server) -> Command:
    return Command("ann", server.now_ms)


def job(**options: Any) -> Job:
    return Job("report", options.pop("schedule", EVERY_MINUTE), **options)


class Server:
    """A job's state and the time, with a worker that does what is due."""

    def __init__(self, mine: Job | None = None) -> None:
        self.mine = mine or job()
        self.state = JobState()
        self.now = float(NOON)
        self.history: list[RunRecord] = []
        self.look()

    def look(self, by: Job | None = None) -> RunRecord | None:
        """Begin what is due, and return it."""
        while isinstance(step := next_step(self.state, by or self.mine, self.now_ms), Step):
            self.history += [step.ended] if step.ended else []
            self.state = JobState.decode(step.state.encode(), "/jobs/report")
            if step.run is not None:
                self.state = begin_run(self.state, "me", self.now_ms)
                return self.state.run
        return None

    @property
    def now_ms(self) -> int:
        return int(self.now * 1000)

    def end(self, error: str | None = None) -> None:
        step = end_run(self.state, self.mine, self.now_ms, error)
        assert step.ended is not None
        self.history.append(step.ended)
        self.state = step.state

    def do_all(self, by: Job | None = None) -> list[int]:
        """The due times that are done at once, in minutes since noon."""
        done = []
        while (run := self.look(by)) is not None:
            done.append((run.due_s - NOON) // 60)
            self.end()
        return done

    def resume(self) -> None:
        step = resume_job(self.state, order(self))
        self.history += [step.ended] if step.ended else []
        self.state = step.state

    def skips(self) -> list[tuple[int, int, str]]:
        """The skipped ranges, in seconds since noon."""
        return [
            (entry.due_s - NOON, entry.last_due_s - NOON, entry.error)
            for entry in self.history
            if entry.last_due_s
        ]


def test_a_run_by_an_older_worker_outdates_the_mark_of_coord_once() -> None:
    """An older worker preserves `once_run` as an unknown field."""
    marked = JobState(runs=1, last=RunRecord(0, 60), once_run=0)
    assert is_run_by_coord_once(JobState.decode(marked.encode(), "/job"))
    assert not is_run_by_coord_once(marked._replace(runs=2, run=RunRecord(1, 120)))
    assert not is_run_by_coord_once(JobState.decode(marked._replace(once_run=None).encode(), "/job"))


def test_each_due_time_is_done_once() -> None:
    server, done = Server(), []
    for _ in range(100):
        server.now += 7
        done += server.do_all()
    assert done == list(range(1, 12))


def test_a_new_job_has_missed_nothing() -> None:
    assert Server().do_all() == []
    run = Server(job(since=NOON - 1)).state.run
    assert run is not None
    assert run.due_s == NOON


@pytest.mark.parametrize("missed", [0, 1, 9])
@pytest.mark.parametrize(
    ("overrun", "followers"), [(0, [6]), (1, [5, 6]), (3, [3, 4, 5, 6]), (9, [2, 3, 4, 5, 6])]
)
def test_a_run_that_outlasts_its_interval(overrun: int, missed: int, followers: list[int]) -> None:
    server = Server(job(overrun=overrun, missed=missed))
    server.now += 60
    assert server.look()
    server.now += 4 * 60 + 30
    server.end()
    done = server.do_all()
    server.now += 30
    assert done + server.do_all() == followers


@pytest.mark.parametrize(("missed", "made_up"), [(0, []), (1, [9]), (3, [7, 8, 9]), (99, list(range(1, 10)))])
def test_due_times_missed_while_no_worker_ran(missed: int, made_up: list[int]) -> None:
    server = Server(job(missed=missed, schedule=schedule_from(every=180)))
    server.now += 3 * 60
    assert server.do_all() == [3]
    server.now += 28 * 60
    assert server.do_all() == [3 * index + 3 for index in made_up]


def test_a_slightly_late_due_time_is_not_missed() -> None:
    """Else a server that restarts would skip what is due every second."""
    server = Server(job(missed=0, schedule=schedule_from(every=10)))
    for seconds, times in ((10, 1), (50, 5), (601, 1)):
        server.now += seconds
        assert len(server.do_all()) == times


def test_a_long_outage_is_made_up_for_by_overrun_and_missed() -> None:
    """Whenever somebody looks: in between, or only at the end."""
    for looks in (1, 10):
        server = Server(job(overrun=0, missed=2, schedule=schedule_from(every=3600)))
        server.now += 3600
        server.look()
        server.now += 2 * 3600 + 600
        server.end()
        for _ in range(looks):
            assert server.look() is None
            server.now += 3000 / looks
        assert server.do_all() == [4 * 60]


@pytest.mark.slow
def test_a_job_that_always_takes_too_long_has_no_endless_queue() -> None:
    server = Server(job(overrun=3))
    server.now += 60
    for _ in range(300):
        assert server.look()
        server.now += 330
        server.end()
    (place,) = server.state.schedules.values()
    assert len(place.backlog) <= 100
    assert len(server.state.encode()) < 3000


def test_the_oldest_due_times_are_dropped_from_a_full_backlog() -> None:
    server = Server(job(overrun=BACKLOG_MAX))
    server.now += 60
    for _ in range(2):  # each run takes so long that its due times alone fill the backlog
        assert server.look()
        server.now += BACKLOG_MAX * 60
        server.end()
    newest = 1 + 2 * BACKLOG_MAX
    assert server.do_all() == list(range(newest - BACKLOG_MAX + 1, newest + 1))
    assert server.skips() == [(3 * 60, (newest - BACKLOG_MAX) * 60, "more than 100 runs were waiting")]


def test_skipped_times_are_recorded_with_the_reason() -> None:
    server = Server()
    server.now += 60
    assert server.look()
    server.now += 3 * 60
    server.end()
    server.now += 5 * 60
    assert server.do_all() == [4, 9]
    server.state = pause_job(server.state, order(server)).state
    server.now += 2 * 60
    server.resume()
    server.resume()
    assert server.skips() == [
        (120, 180, "the previous run was still in progress"),
        (300, 480, "no worker was available"),
        (600, 660, "paused by ann"),
    ]
    assert [entry.number for entry in server.history] == list(range(6))
    assert server.state.last is not None
    assert server.state.last.outcome == "done"


def test_a_pause_is_recorded_by_a_client_that_cannot_evaluate_the_schedule() -> None:
    server = Server()
    server.state = JobState(schedules={"at full moon": Cursor(NOON)}, paused=order(server))
    server.now += 100
    server.resume()
    assert server.skips() == [(1, 100, "paused by ann")]


@pytest.mark.parametrize(("crashed_after", "first"), [(1, 4), (3600, 3554)])
def test_waiting_for_a_dead_worker_is_not_an_overrun(crashed_after: int, first: int) -> None:
    server = Server(job(schedule=schedule_from(every=2), overrun=0, missed=0))
    server.now += 2
    assert server.look()
    server.now += crashed_after + 10
    server.do_all()
    done = [entry.due_s - NOON for entry in server.history if entry.outcome == "done"]
    assert done == [2, *range(first, crashed_after + 13, 2)]
    assert server.skips() == ([] if first == 4 else [(4, first - 2, "no worker was available")])


def test_failed_attempts_count_as_an_overrun() -> None:
    """Otherwise a job that always fails would accumulate a backlog."""
    server = Server(job(schedule=schedule_from(every=1), tries=2))
    server.now += 1
    for _ in range(2):
        assert server.look()
        server.end("no disk")
        server.now += 5
    assert server.look()
    assert server.skips() == [(2, 5, "the previous run was still in progress")]


def test_a_due_time_has_settled_only_after_its_run() -> None:
    """`coord once` exits when its due time has settled. After a long run, that due time may be owed."""
    server = Server(job(overrun=2))

    def settled() -> list[int]:
        return [minute for minute in range(1, 5) if is_settled(server.state, server.mine, NOON + 60 * minute)]

    server.now += 60
    assert server.look()
    assert settled() == []
    server.now += 2 * 60
    server.end()
    assert server.look()
    assert settled() == [1], "minute 2 is running, and minute 3 is owed"
    server.end()
    assert settled() == [1, 2]
    assert server.do_all() == [3]
    assert settled() == [1, 2, 3]


def test_a_run_that_nobody_is_at_is_done_again_and_named() -> None:
    server = Server()
    server.now += 60
    first = server.look()
    assert first is not None
    assert next_step(server.state, server.mine, server.now_ms) == Idle(server.now_ms + 1000)
    server.now += 10
    second = server.look()
    assert second is not None
    assert (second.due_s, second.attempt, second.number) == (first.due_s, 2, 1)
    server.end()
    assert [record.outcome for record in server.history] == ["interrupted", "done"]


def test_a_job_that_kills_its_workers_does_not_kill_them_in_a_row() -> None:
    server, times = Server(), []
    server.now += 60
    for _ in range(14):
        while server.look() is None:
            server.now += 0.5
        times.append(server.now)
    pauses = [after - before for before, after in itertools.pairwise(times)]
    assert pauses == [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600, 600]


def test_a_run_with_a_committed_transaction_is_not_repeated() -> None:
    server = Server(job(tries=3))
    server.now += 60
    server.look()
    server.state = mark_written(server.state)
    assert server.do_all() == []
    assert [(record.outcome, record.seconds) for record in server.history] == [("done", None)]
    server.now += 60
    server.look()
    server.state = mark_written(server.state)
    server.end("it has failed after its transaction")
    assert server.do_all() == []
    assert server.history[-1].outcome == "failed"


def test_a_failure_counts_as_done_unless_there_are_tries() -> None:
    for tries in (1, 3):
        server = Server(job(tries=tries))
        server.now += 60
        for _ in range(tries):
            assert server.look()
            server.end("no disk")
            server.now += 5
        assert server.look() is None
        assert [(record.attempt, record.outcome, record.error) for record in server.history] == [
            (index + 1, "failed", "no disk") for index in range(tries)
        ]


def test_an_interruption_is_no_failure() -> None:
    server = Server(job(tries=2))
    server.now += 60
    for _ in range(3):
        assert server.look()
        server.now += 10
    assert server.look()
    server.end("no disk")
    server.now += 10
    assert server.look()


def test_manual_runs_and_commands() -> None:
    server = Server()
    server.now += 30
    server.state = request_run(server.state, order(server)).state
    run = server.look()
    assert run is not None
    assert (run.by, run.due_s) == ("ann", NOON + 30)
    server.end()
    server.now += 30
    assert server.do_all() == [1]


def test_a_paused_job_misses_nothing_and_can_run_manually() -> None:
    server = Server(job(missed=9))
    server.state = pause_job(server.state, order(server)).state
    server.now += 600
    assert server.do_all() == []
    server.state = request_run(server.state, order(server)).state
    assert server.do_all() == [10]
    server.state = resume_job(server.state, order(server)).state
    assert server.do_all() == []
    server.now += 60
    assert server.do_all() == [11]


def test_an_interrupted_run_waits_while_the_job_is_paused() -> None:
    server = Server()
    server.now += 60
    assert server.look()
    server.state = pause_job(server.state, order(server)).state
    server.now += 600
    assert server.look() is None
    server.state = request_run(server.state, order(server)).state
    assert server.do_all() == [1]
    assert server.state.asked is None


def test_a_clock_that_is_put_back_doubles_nothing() -> None:
    server = Server()
    server.now += 3600
    assert server.do_all() == [60]
    server.now -= 1800
    assert server.do_all() == []
    server.now += 1860
    assert server.do_all() == [61]
    assert server.look() is None
    server.now += 60
    server.look()
    server.now -= 86400
    assert server.do_all() == [62], "an interrupted run does not wait for tomorrow"


def test_a_clock_that_is_put_back_while_due_times_wait() -> None:
    server, done = Server(job(overrun=9)), []
    server.now += 60
    assert server.look()
    server.now += 5 * 60
    server.end()
    server.now -= 4 * 60
    for _ in range(10):
        done += server.do_all()
        server.now += 60
    assert done == list(range(2, 12))


def test_a_clock_that_is_set_back_to_before_the_backlog() -> None:
    server = Server(job(missed=9))
    server.now += 6 * 60
    run = server.look()
    assert run is not None
    server.end()
    server.now -= 4 * 60
    done = [(run.due_s - NOON) // 60]
    for _ in range(10):
        done += server.do_all()
        server.now += 60
    assert done == list(range(1, 12))


def test_a_clock_that_was_years_ahead() -> None:
    server = Server()
    server.now += 1e9
    server.do_all()
    server.now -= 1e9
    server.now += 60
    assert server.do_all() == []
    server.state = resume_job(server.state, order(server)).state
    assert server.do_all() == []
    server.now += 60
    assert server.do_all() == [2]


def test_a_manual_run_is_repeated_although_the_job_is_paused() -> None:
    server = Server()
    server.state = pause_job(server.state, order(server)).state
    server.state = request_run(server.state, order(server)).state
    assert server.look()
    server.now += 10
    run = server.look()
    assert run is not None
    assert (run.by, run.attempt) == ("ann", 2)


def test_resuming_counts_from_the_order() -> None:
    server = Server(job(schedule=schedule_from(every=3600)))
    server.now += 3600
    server.look()
    server.state = pause_job(server.state, order(server)).state
    server.now += 600
    server.state = resume_job(server.state, order(server)).state
    server.now += 2 * 3600
    server.end()
    assert server.do_all() == [3 * 60]


def test_a_run_that_is_given_up_is_not_repeated() -> None:
    server = Server()
    server.now += 60
    assert server.look()
    step = skip_run(server.state, order(server))
    assert step.ended is not None
    assert (step.ended.outcome, step.ended.error) == ("skipped", "skipped by ann")
    server.state = step.state
    assert server.do_all() == []
    assert skip_run(server.state, order(server)) == Step(server.state)


# -- two lists ------------------------------------------------------------------------------------------

OLD, NEW = job(), job(schedule=schedule_from(every=90))


def test_a_due_time_of_two_schedules_runs_once() -> None:
    server, done = Server(OLD), []
    server.look(NEW)
    for _ in range(60):
        server.now += 10
        for job in (NEW, OLD, NEW):
            while (run := server.look(job)) is not None:
                done.append(run.due_s - NOON)
                server.end()
    assert sorted(done) == sorted({*range(60, 601, 60), *range(90, 601, 90)})


def test_an_old_worker_need_not_understand_the_new_schedule() -> None:
    server = Server(OLD)
    server.now += 60
    assert server.do_all(OLD) == [1]
    place = server.state.schedules["every 60"]
    server.state = server.state._replace(
        schedules={"every 60": place._replace(evaluated_s=NOON), "at each minute": place}
    )
    assert server.do_all(OLD) == []


def test_the_old_schedule_does_not_make_a_late_new_worker_skip() -> None:
    server = Server(OLD)
    server.look(NEW)
    server.now += 121
    assert server.do_all(OLD) == [2]
    run = server.look(NEW)
    assert run is not None
    assert run.due_s == NOON + 90


def test_a_new_schedule_does_not_cover_earlier_due_times() -> None:
    server = Server(OLD)
    server.now += 180  # both schedules have this moment
    server.look(NEW)
    assert server.do_all(OLD) == [3]
    assert server.do_all(NEW) == []


def test_a_schedule_that_returns_by_a_rollback_is_new() -> None:
    server = Server(OLD)
    server.now += 60
    assert server.do_all(OLD) == [1]
    server.look(NEW)
    for _ in range(100):
        server.now += 90
        server.do_all(NEW)
    assert list(server.state.schedules) == ["every 90"]
    assert server.do_all(OLD) == []
    server.now += 60
    assert len(server.do_all(OLD)) == 1


def test_the_backlog_of_a_replaced_schedule_is_recorded() -> None:
    server = Server(job(missed=3))
    server.look(NEW)
    server.now += 3 * 60
    assert server.look()
    server.end()
    for _ in range(100):
        server.now += 90
        server.do_all(NEW)
    assert server.skips()[-1] == (120, 180, "the schedule was replaced")


def test_a_time_in_the_backlog_does_not_run_again_once_its_schedule_is_forgotten() -> None:
    old = job(schedule=schedule_from(every=1200))
    hourly = job(schedule=schedule_from(every=3600))
    server = Server(old)
    server.look(hourly)
    for _ in range(4):
        server.now += 1200
        server.do_all(old)
    server.now = NOON + 3.5 * 3600
    assert server.do_all(hourly) == [180]


def test_a_rollback_leaves_a_time_in_the_other_backlog_to_run() -> None:
    old = job(schedule=schedule_from(every=3600))
    new = job(schedule=schedule_from(every=1200), overrun=3)
    server = Server(old)
    server.now += 60
    server.look(new)
    server.now = NOON + 1200
    assert server.look(new)
    server.now = NOON + 3900
    server.end()
    assert server.look(new)
    server.end()
    server.now += 300
    assert server.do_all(old._replace(started_s=int(server.now))) == [60]


def test_an_idle_worker_records_a_frequent_schedule_less_and_less_often() -> None:
    server = Server(OLD)
    yearly = job(schedule=schedule_from(every=365 * 86400))
    states = set()
    for _ in range(1440):
        server.now += 60
        assert server.look(yearly) is None
        states.add(server.state.encode())
    assert 20 < len(states) < 120


def test_times_that_another_schedule_has_run_are_not_recorded_as_skipped() -> None:
    server, same = Server(OLD), job(schedule=schedule_from(cron="* * * * *"))
    server.look(same)
    for _ in range(10):
        server.now += 60
        server.do_all(OLD)
    assert server.do_all(same) == []
    assert server.skips() == []


def test_a_schedule_of_a_later_version_is_kept_for_an_hour() -> None:
    server = Server(OLD)
    server.state = server.state._replace(
        schedules={**server.state.schedules, "at full moon": server.state.schedules["every 60"]}
    )
    for minutes, kept in ((59, True), (2, False)):
        server.now += minutes * 60
        server.do_all()
        assert ("at full moon" in server.state.schedules) == kept


# -- whatever happens -----------------------------------------------------------------------------------


@pytest.mark.slow
@settings(max_examples=extent(500), deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from(["work", "work", "crash", "fail"]), st.integers(1, 400)), max_size=40),
    st.integers(0, 3),
    st.integers(0, 3),
)
def test_scheduled_times_run_in_order_and_have_one_outcome_each(
    steps: list[tuple[str, int]], overrun: int, missed: int
) -> None:
    server = Server(job(overrun=overrun, missed=missed))
    done: list[int] = []
    for action, seconds in steps:
        run = server.look()
        if run is not None and action != "crash":
            done.append(run.due_s)
            server.now += seconds / 3
            server.end("x" if action == "fail" else None)
        server.now += seconds
    assert done == sorted(set(done))
    assert all(due % 60 == 0 and due <= server.now for due in done)
    server.now += 600
    server.do_all()
    final = [entry for entry in server.history if entry.outcome != "interrupted"]
    recorded = [
        due for entry in final for due in range(entry.due_s, (entry.last_due_s or entry.due_s) + 1, 60)
    ]
    assert sorted(recorded) == list(range(NOON + 60, int(server.now) + 1, 60))


SCHEDULES = [
    *(schedule_from(every=seconds) for seconds in (60, 3600, 86400)),
    *(schedule_from(at="02:30", zone=zone) for zone in ("UTC", "Europe/Berlin", "Asia/Tokyo")),
    *(schedule_from(cron=line) for line in ("*/20 * * * *", "0 9 * * *", "0 3 * * 1", "@monthly")),
    schedule_from(cron="0 9 * * *", zone="America/New_York"),
]


def job_at(now: int, schedule: int, is_coord_once: bool) -> Job:
    if not is_coord_once:
        return job(schedule=SCHEDULES[schedule])
    (due,) = latest_due_times(SCHEDULES[schedule], 0, now, 1)
    return job(schedule=SCHEDULES[schedule], late=0, since=due - 1, is_coord_once=True)


def work_until_idle(server: Server, workers: list[Job]) -> None:
    """Let the workers take turns, each for as long as it would keep the claim, until all are idle."""
    steps = 0

    def has_work(worker: Job) -> bool:
        return isinstance(next_step(server.state, worker, server.now_ms), Step)

    while busy := list(filter(has_work, workers)):
        while isinstance(step := next_step(server.state, busy[0], server.now_ms), Step):
            assert (steps := steps + 1) < 300, f"planning does not end: {server.state}"
            server.state = step.state
            if step.run is not None:
                server.state = begin_run(server.state, "me", server.now_ms)
                server.end()


@pytest.mark.slow
@settings(max_examples=extent(1000), deadline=None)
@given(
    st.booleans(),
    st.lists(
        st.tuples(
            st.integers(-86400, 3 * 86400),  # the clock can be set back
            st.lists(st.integers(0, len(SCHEDULES) - 1), min_size=1, max_size=3),
        ),
        max_size=6,
    ),
)
@example(True, [(60, [0]), (1, [7])])
@example(False, [(60, [0]), (-7200, [6, 0, 1])])
def test_planning_reaches_a_fixed_point_after_any_change_of_the_schedule(
    is_coord_once: bool, deployments: list[tuple[int, list[int]]]
) -> None:
    server = Server()
    for seconds, schedules in deployments:
        server.now += seconds
        workers = [job_at(int(server.now), schedule, is_coord_once) for schedule in schedules]
        work_until_idle(server, workers)
        for worker in workers:
            if worker.since is not None:
                assert is_settled(server.state, worker, worker.since + 1)


def test_coord_once_runs_the_latest_time_of_a_new_schedule_once() -> None:
    server = Server()
    server.now += 60
    assert server.do_all() == [1]
    daily = job_at(int(server.now), 7, is_coord_once=True)
    work_until_idle(server, [daily, server.mine, daily])
    assert [run.due_s - NOON for run in server.history] == [60, -3 * 3600]


# -- the format -----------------------------------------------------------------------------------------


def test_fields_of_later_versions_are_kept() -> None:
    data = JobState().encode()[:-1] + b', "colour": "red"}'
    assert b'"colour": "red"' in JobState.decode(data, "/jobs/report")._replace(runs=2).encode()


def test_cursors_of_other_versions_are_read() -> None:
    data = JobState(schedules={"every 60": Cursor(9, (8,), since_s=7)}).encode()
    assert b"[9, [8], 7]" in data
    for stored, since in ((b"[9, [8]]", 0), (b'[9, [8], 7, "later"]', 7)):
        found = JobState.decode(data.replace(b"[9, [8], 7]", stored), "/jobs/report")
        assert found.schedules == {"every 60": Cursor(9, (8,), since)}


def test_a_replacement_is_a_fourth_element() -> None:
    state = JobState(schedules={"every 60": Cursor(9, (8,), 7, Replacement("every 90", 10, ((10, 70),)))})
    assert b'[9, [8], 7, ["every 90", 10, [[10, 70]]]]' in state.encode()
    assert JobState.decode(state.encode(), "/jobs/report") == state
    damaged = JobState.decode(state.encode().replace(b"10, 70", b"10"), "/jobs/report")
    assert damaged.schedules == {"every 60": Cursor(9, (8,), 7)}


@pytest.mark.parametrize(
    "data",
    [b"x", b"{}", b"[]", b'{"done": []}', b'{"runs": "1"}', JobState().encode().replace(b"0", b"true")],
)
def test_other_data_are_an_error(data: bytes) -> None:
    with pytest.raises(ValueError, match="/jobs/report does not contain a job's state:"):
        JobState.decode(data, "/jobs/report")
    with pytest.raises(ValueError, match="/x does not contain a run record:"):
        RunRecord.decode(data, "/x")
