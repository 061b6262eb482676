"""Every scheduler under every fault: the runs that really happened must match the history.

Each fault begins while one run, the target, is in progress. The target waits until the test releases it, so
no result depends on the speed of the machine.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest

from coord.recipes import RunRecord
from tests.robustness.scheduler_faults import job
from tests.robustness.scheduler_faults.comparison import (
    Attempt,
    Record,
    attempts_in,
    differences,
    due_of,
    records_of,
    without_outcome,
)
from tests.robustness.scheduler_faults.deployment import (
    APSCHEDULER,
    CELERY,
    COPIES,
    JOB,
    ONCE,
    SCHEDULERS,
    TIMETABLE,
    Deployment,
    deployed,
)
from tests.robustness.scheduler_soak.notes import Note
from tests.support.waiting import WAIT_SECONDS

# -- faults ---------------------------------------------------------------------------------------------
# Each one returns the scheduled times during which no scheduler was able to start a run.


def let_times_pass(deployment: Deployment, count: int = 2) -> range:
    first = (int(time.time()) // deployment.period + 1) * deployment.period
    times = range(first, first + count * deployment.period, deployment.period)
    deployment.wait(lambda: time.time() > times[-1], "the scheduled times have passed")
    return times


def finish_target(deployment: Deployment, target: Note) -> None:
    deployment.touch(job.RELEASED)
    deployment.wait(lambda: target.due in [note.due for note in deployment.noted("end")], "the target ends")


def sigterm(deployment: Deployment, target: Note) -> None:
    process = deployment.process(target.who)
    process.terminate()
    let_times_pass(deployment)
    finish_target(deployment, target)
    assert process.wait(WAIT_SECONDS) == 0, deployment.describe()


def sigkill(deployment: Deployment, target: Note) -> range:
    session, process = deployment.active_session(), deployment.process(target.who)
    process.kill()
    process.wait(WAIT_SECONDS)
    blocked = let_times_pass(deployment)
    deployment.server.expire(session)
    return blocked


def failing_job(deployment: Deployment, target: Note) -> None:
    deployment.touch(job.RELEASED)


def hung_job(deployment: Deployment, target: Note) -> None:
    """The target is never released."""


def coord_outage(deployment: Deployment, target: Note) -> range:
    deployment.server.kill()
    finish_target(deployment, target)
    blocked = let_times_pass(deployment, 3)[1:]  # the scheduler may have seen the end after the first one
    deployment.server.start()
    return blocked


def broker_outage(deployment: Deployment, target: Note) -> None:
    away = deployment.broker.rename(deployment.directory / "away")
    finish_target(deployment, target)
    deployment.wait(lambda: deployment.noted("failed"), "a message is refused")
    let_times_pass(deployment)
    away.rename(deployment.broker)


def backend_outage(deployment: Deployment, target: Note) -> None:
    deployment.touch(job.OUTAGE)
    finish_target(deployment, target)
    deployment.wait(lambda: deployment.noted("refused"), "the backend fails")
    let_times_pass(deployment)
    (deployment.directory / job.OUTAGE).unlink()


def new_schedule(deployment: Deployment, target: Note) -> None:
    if deployment.scheduler in (CELERY, APSCHEDULER):
        deployment.touch(job.RESCHEDULED)
        deployment.wait(lambda: len(deployment.noted("rescheduled")) == COPIES, "the schedule has changed")
        finish_target(deployment, target)
        deployment.period = job.NEW_PERIOD
    else:  # these have no way to change a schedule, other than new processes or a new crontab
        finish_target(deployment, target)
        deployment.stop()
        deployment.period = job.NEW_PERIOD
        deployment.start()


Fault = Callable[[Deployment, Note], range | None]

OUTCOMES: dict[Fault, list[str]] = {
    sigterm: ["done"],
    sigkill: ["interrupted", "done"],
    failing_job: ["failed"],
    hung_job: ["failed"],
    coord_outage: ["done"],
    broker_outage: ["done"],
    backend_outage: ["done"],
    new_schedule: ["done"],
}
"""what the history has to say about the target"""

NOT_APPLICABLE = {
    (CELERY, hung_job): "beat only sends a task, and Celery's own time limits apply in the worker",
    (TIMETABLE, broker_outage): "it calls the job directly",
    (ONCE, broker_outage): "it starts the command directly",
    (APSCHEDULER, broker_outage): "it calls the job directly",
    (TIMETABLE, backend_outage): "its only backend is coord, which coord_outage covers",
    (ONCE, backend_outage): "its only backend is coord, which coord_outage covers",
}
IN_MAKE_TEST = {(TIMETABLE, sigterm), (CELERY, sigkill)}
CELLS = [
    pytest.param(*cell, marks=[] if cell in IN_MAKE_TEST else [pytest.mark.nightly])
    for cell in product(SCHEDULERS, OUTCOMES)
    if cell not in NOT_APPLICABLE
]

# -- one cell -------------------------------------------------------------------------------------------


class Result(NamedTuple):
    target: Note
    blocked: range
    times: list[int]
    """the scheduled times that need an outcome"""


def wait_for_run(deployment: Deployment, accept: Callable[[int], object] = lambda due: True) -> int:
    """Wait until a scheduled time that is still in the future is done, and return it."""
    after = math.ceil(time.time())

    def find() -> int:
        done = [record["due_s"] for record in deployment.history() if record["outcome"] == "done"]
        return max((due for due in done if due >= after and accept(due)), default=0)

    return deployment.wait(find, "another run is recorded as done")


def run_fault(deployment: Deployment, fault: Fault) -> Result:
    period = deployment.period
    first = wait_for_run(deployment)  # from this time on, both schedulers have the job
    if fault is failing_job:
        deployment.touch(job.FAILING)
    deployment.touch(job.ARMED)
    (target,) = deployment.wait(lambda: deployment.noted("held"), "the target has begun")
    blocked = fault(deployment, target) or range(0)
    if fault is new_schedule:
        # The times around the change may follow either schedule.
        resumed = wait_for_run(deployment, lambda due: due % period)
        times = [*range(first, due_of(target, deployment.history()) + 1, period)]
        times += range(resumed, wait_for_run(deployment) + 1, job.NEW_PERIOD)
    else:
        times = [*range(first, wait_for_run(deployment) + 1, period)]
    deployment.wait(lambda: not without_outcome(times, deployment.history()), f"{times} have an outcome")
    return Result(target, blocked, times)


def observe(deployment: Deployment) -> tuple[list[Attempt], list[Record]]:
    """The notes are read first. The history then knows the id of each task that they mention."""
    notes, history = deployment.noted("begin", "end", "failed"), deployment.history()
    return attempts_in(notes, history), history


@pytest.mark.slow
@pytest.mark.parametrize(("scheduler", "fault"), CELLS)
def test_the_history_matches_the_runs(scheduler: str, fault: Fault, tmp_path: Path) -> None:
    period = 2 if scheduler == ONCE or fault is new_schedule else 1
    with deployed(scheduler, tmp_path, period, time_limit=5 if fault is hung_job else 0) as deployment:
        target, blocked, times = run_fault(deployment, fault)
        attempts, history = observe(deployment)
    print(deployment.describe(), *history, sep="\n")

    assert differences(times, attempts, history) == []
    due = due_of(target, history)
    assert [record["outcome"] for record in records_of(due, history)] == OUTCOMES[fault]
    executions = Counter(attempt.due for attempt in attempts if attempt.result != "failed")
    assert executions - Counter(set(executions)) == ({due: 1} if fault is sigkill else {})
    if fault is hung_job:
        assert "time limit" in records_of(due, history)[0]["error"]
    if fault is new_schedule:
        assert [run for run in attempts if run.due > times[-2] and run.due % job.NEW_PERIOD] == []
    if scheduler in (TIMETABLE, APSCHEDULER):  # cron and beat run only the latest of the overdue times
        assert [time for time in blocked if time not in executions] == []


# -- the comparison can fail ----------------------------------------------------------------------------


@pytest.mark.nightly
def test_a_repetition_that_the_history_omits_is_found(tmp_path: Path) -> None:
    with deployed(TIMETABLE, tmp_path, period=1) as deployment:
        target, _, times = run_fault(deployment, sigkill)
        number = records_of(int(target.due), deployment.history())[0]["number"]
        troubles = deployment.server.do(lambda zk: zk.children(f"{JOB}/timetable/troubles"))
        for name in (f"runs/{number}", *(f"troubles/{child}" for child in troubles)):
            deployment.server.do(lambda zk, name=name: zk.delete(f"{JOB}/timetable/{name}"))
        found = differences(times, *observe(deployment))
    assert f"{target.due}: repeated, but the attempt of {target.who} is not recorded as interrupted" in found


def record(outcome: str, **fields: object) -> Record:
    return RunRecord(0, 10, worker="a", outcome=outcome)._replace(**fields)._asdict()


ENDED, FAILED, UNFINISHED = (Attempt("a", 10, result) for result in ("end", "failed", "unfinished"))
SKIPPED = record("skipped", due_s=8, last_due_s=12, error="no worker was available")


@pytest.mark.parametrize(
    ("attempts", "history", "difference"),
    [
        ([], [], "expected one outcome, found []"),
        ([ENDED], [], "expected one outcome, found []"),
        ([ENDED], [record("done"), record("failed")], "expected one outcome, found ['done', 'failed']"),
        ([UNFINISHED], [record("interrupted")], "expected one outcome, found []"),
        ([], [record("done")], "recorded as done by a, but"),
        ([FAILED], [record("done")], "recorded as done by a, but"),
        ([ENDED], [record("failed")], "recorded as failed by a, but"),
        ([ENDED], [record("done", worker="b")], "recorded as done by b, but"),
        ([ENDED], [SKIPPED], "recorded as skipped, but a ran it"),
        ([], [record("skipped")], "recorded as skipped without a reason"),
        ([FAILED, ENDED], [record("done")], "ran 2 times, but the history counts 1"),
        ([ENDED, ENDED], [record("done", attempt=2)], "repeated, but the attempt of a is not recorded"),
    ],
)
def test_each_kind_of_difference_is_found(
    attempts: list[Attempt], history: list[Record], difference: str
) -> None:
    (found,) = differences([10], attempts, history)
    assert found.startswith(f"10: {difference}")
