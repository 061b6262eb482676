"""`coord once`: cron starts the same command on several hosts, and only one of them runs it.

Each invocation is a worker of coord's scheduler recipe, `Timetable`, for the most recent scheduled time that
has passed on this host's clock (`due`, in Unix seconds). `JobWorker` takes the job's lock and records the
run. `GuardedCommand` runs the process, and stops it before the held lock (the *grant*) can be lost.

- If another host is running the command, this one waits, and takes over if the other one dies. It stops
  waiting at the next scheduled time, when cron starts a new invocation.
- The command's exit status is the outcome of the run. A failed run is not retried.
- The run is left to another host if the lock is lost, or if `coord` gets a signal and the command fails.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC
from math import inf
from typing import Final

import trio

from coord import Client, CoordError
from coord.cli.job import ExitWith
from coord.cli.locks.run_locked import (
    FAILED,
    HOLDER_LOOKUP_SECONDS,
    LOST,
    GuardedCommand,
    LockOptions,
    check_program,
    describe_outage,
)
from coord.cli.output import print_error
from coord.client.compound_operations import owner_names
from coord.client.protocol.requests import check_path
from coord.client.retry import Retry
from coord.internal.formatting import local_time
from coord.internal.system.supervision import SIGNALLED, CommandExit
from coord.internal.system.supervisors import TERMINATION_SIGNALS
from coord.internal.tasks import background_task
from coord.recipes import Run
from coord.recipes.timetables.layout import JobState
from coord.recipes.timetables.planning import Job, is_settled
from coord.recipes.timetables.schedules import Schedule, latest_due_times
from coord.recipes.timetables.worker import ClockSkewError, JobWorker, Worker, WorkerClock, time_limit_error
from coord.tools.command_io import Output
from coord.tools.formats import printable

TIMED_OUT: Final = 124
"""The exit code after `--time-limit`, as in timeout(1)."""

POLL_SECONDS: Final = 0.5
"""How often a waiting invocation checks the job, so that it exits soon after another host finishes."""
SIGNAL_SECONDS: Final = 0.25
"""After a signal kills the command, `coord` waits this long in case it gets the signal too, because a service
manager signals all processes."""


async def once(
    zk: Client,
    out: Output,
    path: str,
    argv: Sequence[str],
    schedule: Schedule,
    options: LockOptions,
    *,
    quiet: bool = False,
    time_limit: float | None = None,
) -> int:
    """Run the command unless another host does. Return its exit status, `LOST`, `TIMED_OUT`, or 0 if it
    did not run here. Raises `ExitWith` like `run_locked.lock`."""
    check_path(path, "once")
    check_program(argv[0])
    clock = WorkerClock()
    (due,) = latest_due_times(schedule, 0, clock.own_ms() // 1000, 1)
    waiting = trio.move_on_at(trio.current_time() + schedule.after(due) - clock.own_ms() / 1000)
    command = _ScheduledCommand(zk, path, argv, options, time_limit or inf, waiting)
    # The schedule starts just before `due`. With `late=0`, a run counts as missed after two session timeouts.
    job = Job(path.rpartition("/")[2], schedule, late=0, since=due - 1, is_coord_once=True)
    identity = Worker(  # the name and settings; without `runs_backlog`, each step makes at most one run
        options.data.decode(errors="replace"), clock, poll_seconds=POLL_SECONDS, runs_backlog=False
    )
    worker = JobWorker(zk, path, job, command.run, identity)
    async with background_task(command.guarded.forward_signals):
        with waiting:
            try:
                await _work_until_settled(worker, job, due, command)
            except ClockSkewError as error:
                raise ExitWith(FAILED, f"cannot start {path}: {error}") from None
    if waiting.cancelled_caught and (outage := describe_outage(zk)):
        if command.status is None:
            raise ExitWith(FAILED, f"{path}: stopped waiting at the next scheduled time: {outage}")
        print_error(f"{path}: the result may not have been recorded, so the run may be repeated: {outage}")
    if command.status is None and not quiet:
        owner = await _owner_of_claim(zk, worker)
        print_error(f"{path}: {printable(_why_not_run(worker.znode.state, due, owner))}")
    return command.status or 0


async def _work_until_settled(worker: JobWorker, job: Job, due: int, command: _ScheduledCommand) -> None:
    """Work until the run for `due` has a final outcome or the job is paused. If the session expires, for
    example during a system suspend, continue in a new one."""
    while True:
        with Retry():  # suppresses a connection loss or session expiry, so that the loop repeats
            await worker.compare_clocks()
            break
    while not command.must_exit:
        with Retry():
            await worker.znode.read()
            if worker.znode.state.paused is not None or is_settled(worker.znode.state, job, due):
                return
            await worker.step()


class _ScheduledCommand:
    """Runs the child command for `JobWorker`, which may first repeat an earlier, unfinished run."""

    def __init__(
        self,
        zk: Client,
        path: str,
        argv: Sequence[str],
        options: LockOptions,
        time_limit: float,
        waiting: trio.CancelScope,
    ) -> None:
        """The deadline of `waiting` is suspended while the command runs."""
        self._zk = zk
        self._path = path
        self._time_limit = time_limit
        self._waiting = waiting
        self._variables = {"COORD_JOB_PATH": path}
        self.guarded: Final = GuardedCommand(zk, argv, options, self._variables)
        self.status: int | None = None
        """The exit code of the last run, or None if the command has not run."""
        self.must_exit = False
        """Whether a signal or the loss of the lock prevents further runs."""

    async def run(self, run: Run) -> None:
        """Run the command, and report its outcome to `JobWorker` as an exception. `SystemExit` carries the
        exit status, and `LockLost` (which ``grant.loss`` creates) leaves the run to another worker."""
        self._variables["COORD_SCHEDULED_TIME"] = f"{run.due.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        deadline, self._waiting.deadline = self._waiting.deadline, inf
        stop_at = trio.current_time() + self._time_limit
        try:
            result = await self._execute(run, stop_at)
        except BaseException:
            if run.lost:
                self._report_loss(run)
            raise
        finally:
            # Leave time to record the outcome across a short outage.
            self._waiting.deadline = max(deadline, trio.current_time() + 2 * self._zk.session.timeout)
        # The lock is lost, or was at risk: `coord` stopped the command before `stop_at`.
        if run.lost or not (result.ended_by_itself or trio.current_time() >= stop_at):
            self._report_loss(run)
            raise run.grant.loss("the command was stopped")
        self.status, self.must_exit = result.status, result.signalled
        if not result.ended_by_itself:
            self.status = TIMED_OUT
            print_error(f"{self._path}: {time_limit_error(self._time_limit)}; the command was stopped")
            raise time_limit_error(self._time_limit)
        if result.signalled and result.status:
            print_error(f"{self._path}: a signal interrupted the command; the run will be repeated")
            raise run.grant.loss("a signal interrupted the command")
        raise SystemExit(result.status)

    async def _execute(self, run: Run, stop_at: float) -> CommandExit:
        try:
            result = await self.guarded.run_under(run.grant, stop_at)
        except ExitWith as not_executable:
            print_error(str(not_executable))
            return CommandExit(not_executable.code, ended_by_itself=True)
        # A signal killed the command (`SIGNALLED` is 128), but `coord` has not received one (`signalled`).
        if (
            result.ended_by_itself
            and not result.signalled
            and result.status - SIGNALLED in TERMINATION_SIGNALS
        ):
            await trio.sleep(SIGNAL_SECONDS)
        return result

    def _report_loss(self, run: Run) -> None:
        self.status, self.must_exit = LOST, True
        loss = run.grant.loss("" if run.lost else "its lock could no longer be guaranteed")
        print_error(f"{loss.detail}; the command was stopped")


async def _owner_of_claim(zk: Client, worker: JobWorker) -> str:
    """Return the name of the client that runs the job, or "" if the server does not name one soon."""
    if worker.znode.state.run is not None:
        with trio.move_on_after(HOLDER_LOOKUP_SECONDS), suppress(CoordError):
            (owner,) = await owner_names(zk, [worker.znode.claim])
            return owner
    return ""


def _why_not_run(state: JobState, due: int, owner: str) -> str:
    """`owner` is the client that runs the job. It is omitted if it equals the worker's name."""
    if state.paused is not None:
        return f"paused by {state.paused.by}"
    if state.run is not None:
        worker = state.run.worker
        if owner not in ("", worker):
            worker += f" ({owner})"
        return f"running on {worker} since {local_time(state.run.began_ms)}"
    last = state.last
    if last is None or last.due_s < due:
        return f"no run is scheduled for {local_time(due * 1000)}"
    failure = f", and failed: {last.error}" if last.error else ""
    return f"ran on {last.worker} at {local_time(last.began_ms)}{failure}"
