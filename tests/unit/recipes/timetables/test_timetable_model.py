"""The rules for changed schedules, in every small history of starts and stops.

A history is a series of *phases*. In each of them, some of the schedules have a worker. The model knows when
each worker was really running, and judges the planner's runs and records by that alone. It accepts only
the three exceptions in docs/design/jobs.md ("Limits of schedule changes"), and counts them.
"""

from __future__ import annotations

from collections import Counter
from copy import copy
from functools import cache
from itertools import combinations
from math import inf
from typing import NamedTuple

import pytest

from coord.recipes.timetables.layout import JobState
from coord.recipes.timetables.planning import (
    LATE_SECONDS,
    Idle,
    Job,
    advance_idle_cursor,
    begin_run,
    end_run,
    next_step,
)
from coord.recipes.timetables.schedules import TimesOfDay, schedule_from

MIDNIGHT = 1797984000
MINUTE = 60
HOUR = 3600
GRID = 20 * MINUTE
"""All scheduled times are multiples of this."""
DURATIONS = (20 * MINUTE, 50 * MINUTE, 80 * MINUTE)
"""Without or with an hourly time, and on both sides of the limits of half an hour and an hour."""
OFFSETS = {"just after a time": 30, "between two times": 5 * MINUTE}
"""When the phases begin: on both sides of the short delay, and of a worker's next poll."""
STEPS_MAX = 50
REPLACED = "another schedule was in use"


def at(*minutes):
    return schedule_from(at=[f"{minute // 60:02}:{minute % 60:02}" for minute in minutes])


SCHEDULES = {
    "hourly": [schedule_from(every=HOUR), at(*range(20, 500, 60))],
    "shared times": [schedule_from(every=HOUR), schedule_from(every=GRID)],
    "daily": [at(60), at(100)],
    "three": [schedule_from(every=HOUR), at(80), schedule_from(every=2 * GRID)],
}

THREE_SCHEDULES = "a time is skipped among three schedules"
NO_RECORD = "a time after an outage has no record"
SECOND_ROLLBACK = "a second rollback catches up"
EXCEPTIONS_MAX = {
    ("shared times", "just after a time", 1, 4): {NO_RECORD: 5},
    ("shared times", "just after a time", 100, 4): {NO_RECORD: 10, SECOND_ROLLBACK: 7},
    ("shared times", "between two times", 1, 4): {NO_RECORD: 5},
    ("shared times", "between two times", 100, 4): {NO_RECORD: 10},
    ("three", "just after a time", 1, 3): {THREE_SCHEDULES: 36},
    ("three", "just after a time", 100, 3): {THREE_SCHEDULES: 36},
    ("three", "between two times", 1, 3): {THREE_SCHEDULES: 44},
    ("three", "between two times", 100, 3): {THREE_SCHEDULES: 44},
}
"""How many histories may have each exception, by the arguments of `check_all_histories`. The default is 0."""


class Stay(NamedTuple):
    """The time for which one worker was running."""

    schedule: int
    start: int
    stop: float = inf


class History:
    def __init__(self, schedules, missed, now):
        self.schedules = schedules
        self.missed = missed
        self.now = now
        self.state = JobState()
        self.stays = ()
        self.runs = {}
        """For each scheduled time that has run: the schedule, and when it ran."""
        self.skips = {}
        """The reason for each scheduled time that was skipped."""
        self.are_lasting = False
        """Whether all schedules have had workers together for an hour, and none can have been forgotten."""
        self.exceptions = frozenset()
        """The documented exceptions to the rules that have occurred."""

    def __repr__(self):
        stays = [
            (stay.schedule, (stay.start - MIDNIGHT) / 60, (stay.stop - MIDNIGHT) / 60) for stay in self.stays
        ]
        return f"<stays {stays}, in minutes, at {(self.now - MIDNIGHT) / 60}: {self.state}>"

    def branch(self):
        branch = copy(self)
        branch.runs = dict(self.runs)
        branch.skips = dict(self.skips)
        return branch

    @property
    def workers(self):
        return [stay for stay in self.stays if stay.stop == inf]

    def times(self, schedule, after, until):
        grid = range((int(after) // GRID + 1) * GRID, int(until) + 1, GRID)
        return list(filter(self.schedules[schedule].has, grid))

    # -- the workers ------------------------------------------------------------------------------------

    def change_workers(self, schedules):
        self.stays = tuple(
            stay if stay.schedule in schedules else stay._replace(stop=min(stay.stop, self.now))
            for stay in self.stays
        )
        for schedule in sorted(set(schedules) - {worker.schedule for worker in self.workers}):
            self.now += 1
            self.start(schedule)

    def pass_time(self, end):
        """A worker wakes at its own times, and polls within a minute after all others."""
        for due in range((self.now // GRID + 1) * GRID, end, GRID):
            self.now = due
            for worker in self.workers:
                if self.schedules[worker.schedule].has(due):
                    assert not self.work(worker), f"a running worker has skipped a time: {self}"
                    assert due in self.runs, f"a running worker has lost a time: {self}"
            if due + MINUTE < end:
                self.now = due + MINUTE
                self.poll()
        self.now = end - 2 * MINUTE if end % GRID > 2 * MINUTE else self.now
        self.poll()
        self.now = end
        together = end - max((worker.start for worker in self.workers), default=end)
        self.are_lasting |= len(self.workers) == len(self.schedules) and together > HOUR + GRID / 2

    def poll(self):
        before = self.state
        for worker in self.workers:
            assert not self.work(worker), f"an idle worker has added a record: {self}"
        if len({stay.schedule for stay in self.stays}) == 1:
            assert self.state == before, f"an idle worker of the only schedule has written: {self}"

    def work(self, worker, *, is_starting=False):
        """Do what `JobWorker` does until it is idle, and return the times that it has skipped."""
        schedule = self.schedules[worker.schedule]
        job = Job("report", schedule, missed=self.missed, started_s=worker.start, connected_s=worker.start)
        now_ms = self.now * 1000
        skips = {}
        for _ in range(STEPS_MAX):
            step = next_step(self.state, job, now_ms)
            if isinstance(step, Idle):
                step = advance_idle_cursor(self.state, job, now_ms, is_starting=is_starting)
            if step is None:
                skips = {due: reason for due, reason in skips.items() if due not in self.runs}
                self.skips.update(skips)
                return skips
            self.state = step.state
            if step.run is not None:
                assert step.run.due_s not in self.runs, f"a time has run twice: {self}"
                self.runs[step.run.due_s] = worker.schedule, self.now
                self.state = end_run(begin_run(self.state, "me", now_ms), job, now_ms, None).state
            elif (record := step.ended) is not None:
                times = self.times(worker.schedule, record.due_s - 1, record.last_due_s)
                skips.update(dict.fromkeys(times, record.error))
        raise AssertionError(f"planning does not end: {self}")

    # -- the properties ---------------------------------------------------------------------------------

    def start(self, schedule):
        earlier = [stay for stay in self.stays if stay.schedule == schedule]
        others = [stay for stay in self.stays if stay.schedule != schedule]
        before = self.branch()
        self.stays += (Stay(schedule, self.now),)
        skips = self.work(self.stays[-1], is_starting=True)
        if not earlier:
            assert not skips, f"a deployment has added a record: {self}"
            assert self.runs == before.runs, f"a new schedule has caught up: {self}"
            return
        stop = earlier[-1].stop
        missed = self.times(schedule, stop, self.now)
        unhandled = [due for due in missed if due not in before.runs and due not in before.skips]
        for due, reason in skips.items():
            if reason == REPLACED:
                if not self.was_served(others, due, due):
                    assert before.has_third_schedule_run(schedule, due), f"{due} was wrongly skipped: {self}"
                    self.exceptions |= {THREE_SCHEDULES}
                assert not self.are_lasting, f"a lasting schedule was replaced: {self}"
        for due in self.replaced_times(stop, unhandled, before):
            if due in self.runs:
                assert before.has_rollback_kept_shared_time(), f"a rollback has caught up on {due}: {self}"
                self.exceptions |= {SECOND_ROLLBACK}
        if self.have_outlasted(others, stop):
            self.are_lasting = False
            return  # the schedule may have been forgotten
        for due in unhandled:
            if due not in self.runs and due not in self.skips:
                assert before.was_forgotten_after_outage(earlier[-1]), f"{due} has no outcome: {self}"
                self.exceptions |= {NO_RECORD}
            elif due in missed[-self.missed :]:
                assert due in self.runs or self.skips[due] == REPLACED, f"{due} has not run: {self}"

    def have_outlasted(self, stays, stop):
        """Whether these workers were there for an hour without a schedule whose worker had gone at `stop`."""
        unused_from = stop - HOUR / 2  # its cursor may lag behind a time that another schedule has run
        late = [stay for stay in stays if min(stay.stop, self.now) > unused_from + HOUR]
        begin = max(unused_from, min((stay.start for stay in late), default=inf))
        return any(min(stay.stop, self.now) - begin > HOUR for stay in late)

    def was_served(self, stays, begin, end):
        """Whether one of these workers was running in that period, and its schedule has run the job."""
        have_run = {schedule for schedule, _ in self.runs.values()}
        return any(stay.start <= begin and end < stay.stop and stay.schedule in have_run for stay in stays)

    def replaced_times(self, stop, times, before):
        """Return those of `times` that certainly must not run, because two schedules have taken turns."""
        in_turns = all(first.stop < second.start for first, second in combinations(self.stays, 2))
        if not in_turns or len({stay.schedule for stay in self.stays}) != 2:
            return []
        last_run = max((ran_at for _, ran_at in before.runs.values()), default=0)
        if not stop < last_run < self.now - LATE_SECONDS:  # otherwise the worker may have waited for that run
            return []
        since = [stay for stay in self.stays[:-1] if stay.start > stop]
        late = [due for due in times if due < self.now - LATE_SECONDS]
        return [due for due in late if self.was_served(since, due, due + MINUTE)]

    # -- the exceptions, which are judged just before a worker starts -----------------------------------

    def has_third_schedule_run(self, schedule, due):
        """Whether a second schedule had a worker at `due`, and shares the last run's time with a third."""
        last_due = self.state.last.due_s
        third, _ = self.runs[last_due]
        present = {stay.schedule for stay in self.stays if stay.start <= due < stay.stop} - {schedule, third}
        return third != schedule and any(self.schedules[second].has(last_due) for second in present)

    def was_forgotten_after_outage(self, stay):
        """Whether the schedule of `stay` was forgotten when an unused one returned first from an outage."""
        *earlier, returned = self.stays
        stops = [other.stop for other in earlier if other.schedule == returned.schedule]
        was_unused = max(stops, default=inf) + HOUR < stay.stop
        was_outage = max((other.stop for other in earlier), default=inf) + HOUR < returned.start
        return was_unused and was_outage and self.schedules[stay.schedule].text not in self.state.schedules

    def has_rollback_kept_shared_time(self):
        """Whether the last start was a rollback just after a shared time, which is still in its backlog."""
        *earlier, returned = self.stays
        is_rollback = any(stay.schedule == returned.schedule for stay in earlier)
        backlog = self.state.schedules[self.schedules[returned.schedule].text].backlog
        recent = self.times(returned.schedule, returned.start - LATE_SECONDS, returned.start)
        return is_rollback and any(due in backlog and due in self.runs for due in recent)


def explore(history, phases):
    """Check and yield every continuation with this many phases and one further start."""
    numbers = range(len(history.schedules))
    for size in range(0 if history.stays else 1, len(numbers) + 1):
        for schedules in combinations(numbers, size):
            begun = history.branch()
            begun.change_workers(schedules)
            if not phases:
                yield begun
            for seconds in DURATIONS if phases else ():
                ended = begun.branch()
                ended.pass_time(history.now + seconds)
                yield from explore(ended, phases - 1)


def check_all_histories(name, offset, missed, phases):
    schedules = SCHEDULES[name]
    cases = 0
    exceptions = Counter()
    for history in explore(History(schedules, missed, MIDNIGHT + OFFSETS[offset]), phases):
        cases += 1
        exceptions.update(history.exceptions)
    assert exceptions <= Counter(EXCEPTIONS_MAX.get((name, offset, missed, phases), {}))
    choices = 2 ** len(schedules)
    assert cases == (choices - 1) * choices**phases * len(DURATIONS) ** phases


def test_short_histories():
    check_all_histories("hourly", "between two times", 1, phases=1)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "depth", [pytest.param(0, marks=pytest.mark.slow), pytest.param(1, marks=pytest.mark.nightly)]
)
@pytest.mark.parametrize("missed", [1, 100])
@pytest.mark.parametrize("offset", OFFSETS)
@pytest.mark.parametrize("name", SCHEDULES)
def test_all_histories(name, offset, missed, depth, monkeypatch):
    # Without a cache, this pure function takes most of the test's time.
    monkeypatch.setattr(TimesOfDay, "after", cache(TimesOfDay.after))
    check_all_histories(name, offset, missed, phases=5 - len(SCHEDULES[name]) + depth)
