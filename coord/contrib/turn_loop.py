"""The thread and the event loop in which the runs of an APScheduler executor wait for their turns.

A waiting run needs no thread of its own, and can be cancelled. Each start of the scheduler creates a new
`TurnThread`, whose methods any thread may call. `_TurnLoop` and `_Histories` run only in the event loop.
`_TurnLoop._serve_run` has the steps of a run, and docs/design/plugins.md ("APScheduler") has the rules.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from weakref import WeakValueDictionary

from apscheduler import events
from apscheduler.util import iscoroutinefunction_partial

from coord import CoordError, Loss, aio
from coord.client.retry import idempotent, is_transient
from coord.contrib.due_times import DueTime, JobTimes, interval_of
from coord.contrib.job_runs import (
    OVERRUN,
    RECORD_SECONDS,
    Attempt,
    Events,
    JobRuns,
    Verdict,
    skipped_record,
    tolerance_ms,
)
from coord.internal.guest.safe_logger import SafeLogger
from coord.recipes.job_records.run_history import DATES, SHORT_DELAY_SECONDS, Record
from coord.recipes.job_records.run_outcomes import INTERRUPTED

_DATE_REQUESTS_MAX: Final = 10
"""How many date jobs of one scheduler request their turns at the same time."""

job_grant: Final = ContextVar[aio.Grant]("grant")
"""The grant of the job that runs in the current context."""


class JobState:
    """The executor's state for one job, from the moment the job is added."""

    def __init__(self, job: Any) -> None:
        self.times = JobTimes(job)
        self.trigger = job.trigger
        """The trigger with which the job was added."""
        self.order_lock = asyncio.Lock()
        """Keeps the job's runs in order while they wait for the server."""
        self.slots = asyncio.Semaphore(job.max_instances)
        self.max_instances: int = job.max_instances
        self.delay = 0.0
        """The delay of the previous run in seconds, or 0 if another scheduler ran it."""

    def renew_locks(self) -> None:
        """Replace the locks, which belong to the event loop of the previous start."""
        self.order_lock = asyncio.Lock()
        self.slots = asyncio.Semaphore(self.max_instances)


class Run:
    """One scheduled time that APScheduler has submitted."""

    def __init__(self, job: Any, jobstore: str, state: JobState, run_time: datetime) -> None:
        self.job = job
        self.jobstore = jobstore
        self.state = state
        self.run_time = run_time
        self.due = state.times.due_time(job, run_time)
        self.misfired = self.is_later_than(0)
        self.attempt: Attempt | None = None
        """The call of the job's function, from its start until its outcome is recorded."""
        self.events: Events = []
        self.until_start = ExitStack()
        """What the run holds until its job starts."""

    @property
    def delay(self) -> float:
        return time.time() - self.run_time.timestamp()

    @property
    def is_running(self) -> bool:
        attempt = self.attempt
        return attempt is not None and not attempt.result.done()

    def is_later_than(self, seconds: float) -> bool:
        """Whether the run is later than both `seconds` and its job's `misfire_grace_time`."""
        grace = self.job.misfire_grace_time
        return grace is not None and self.delay > max(grace, seconds)

    def log_missed(self, logger: SafeLogger, reason: str) -> Any:
        """Log that the run was missed, and return the event for the listeners."""
        logger.warning("skipped the run of %s at %s: %s", self.job.name, self.run_time, reason)
        return events.JobExecutionEvent(events.EVENT_JOB_MISSED, self.job.id, self.jobstore, self.run_time)


@dataclass(frozen=True, kw_only=True)
class ExecutorLink:
    """The settings and the callbacks that an executor gives to its `TurnThread`."""

    path: str
    max_workers: int
    remember: float
    time_limit: float | None
    lock: AbstractContextManager[object]
    """The executor's reentrant lock. It keeps a job from being submitted or started during `stop`."""
    logger_name: Callable[[], str]
    scheduler_loop: Callable[[], asyncio.AbstractEventLoop | None]
    """Returns the event loop in which coroutine functions run."""
    abandon: Callable[[Run], None]
    """Reports a run that does not request its turn again because of a shutdown."""
    finish: Callable[[Run, asyncio.Task[None]], None]
    """Is called once for each submitted run, with its finished task."""

    @property
    def logger(self) -> SafeLogger:
        return SafeLogger(self.logger_name())


class TurnThread:
    """Starts the thread of the event loop, which connects `client`, and owns the threads of the jobs."""

    def __init__(self, client: aio.Client, executor: ExecutorLink) -> None:
        self._executor = executor
        self._ended: Future[None] | None = None
        self.pool: Final = ThreadPoolExecutor(executor.max_workers, "coord job")
        ready: Future[_TurnLoop] = Future()
        self.thread: Final = threading.Thread(
            target=self._run, args=[client, ready], name="coord turns", daemon=True
        )
        self.thread.start()
        self._turns = ready.result()

    def _run(self, client: aio.Client, ready: Future[_TurnLoop]) -> None:
        async def main() -> None:
            turns = _TurnLoop(self._executor, self)
            ready.set_result(turns)
            await turns.serve(client)

        with suppress(asyncio.CancelledError):
            asyncio.run(main())

    @property
    def runs(self) -> list[Run]:
        """The runs that wait or are in progress."""
        return list(self._turns.tasks)

    @property
    def is_stopping(self) -> bool:
        return self._ended is not None

    def submit(self, run: Run) -> None:
        self._turns.loop.call_soon_threadsafe(self._turns.start_run, run)

    def skip(self, run: Run, reason: str) -> None:
        """Record in the history that a run was not submitted."""
        self._turns.loop.call_soon_threadsafe(self._turns.histories.skip, run.due, reason)

    def start_attempt(self, run: Run, grant: aio.Grant) -> None:
        """Call the job's function. Raises `CancelledError` instead if `stop` has been called."""
        executor = self._executor
        attempt = Attempt(run.job, grant, (run.jobstore, [run.run_time], executor.logger_name()))
        with executor.lock:
            if self.is_stopping:
                raise asyncio.CancelledError
            if not iscoroutinefunction_partial(run.job.func):
                attempt.start_in_thread(self.pool)
            else:
                scheduler_loop = executor.scheduler_loop()
                assert scheduler_loop is not None
                attempt.start_in_loop(scheduler_loop, executor.time_limit)
            run.attempt = attempt

    def stop(self) -> Future[None]:
        """Start no more jobs. The returned future is done when the started jobs have ended."""
        with self._executor.lock:
            if self._ended is None:
                self._ended = asyncio.run_coroutine_threadsafe(self._turns.end(), self._turns.loop)
            return self._ended


class _LeaveTurn(Exception):
    """Ends the block of a turn without recording the turn as done."""


class _TurnLoop:
    """Serves each run in a task. It must be created in the task that calls `serve`."""

    def __init__(self, executor: ExecutorLink, thread: TurnThread) -> None:
        self._executor = executor
        self._thread = thread
        self.loop: Final = asyncio.get_running_loop()
        self._serving = asyncio.current_task()
        self._client: asyncio.Future[aio.Client] = self.loop.create_future()
        self._date_requests = asyncio.Semaphore(_DATE_REQUESTS_MAX)
        self.histories: Final = _Histories(executor, self._client)
        self.tasks: Final[dict[Run, asyncio.Task[None]]] = {}

    async def serve(self, client: aio.Client) -> None:
        """Keep the client open until `end` cancels this task."""
        try:
            async with client as zk:
                await zk.ensure_chroot()
                self._client.set_result(zk)
                await asyncio.Event().wait()
        except CoordError as error:
            if not self._client.done():  # otherwise the process is exiting and has closed the client
                self._client.set_exception(error)  # every run will report it
            await asyncio.Event().wait()

    async def end(self) -> None:
        """Cancel the waiting runs, and wait for the started runs. A lost connection adds a bounded delay."""
        assert self._serving is not None
        await asyncio.sleep(0)  # let newly created tasks start
        for run, task in self.tasks.items():
            if run.attempt is None:
                task.cancel()
        for attempt in [run.attempt for run in self.tasks if run.attempt is not None]:
            await attempt.wait()
        if tasks := {*self.tasks.values(), *self.histories.writers}:
            await asyncio.wait(tasks, timeout=RECORD_SECONDS)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        self._serving.cancel()

    def start_run(self, run: Run) -> None:
        def finish(task: asyncio.Task[None]) -> None:
            del self.tasks[run]
            self._executor.finish(run, task)

        self.tasks[run] = self.loop.create_task(self._serve_run(run))
        self.tasks[run].add_done_callback(finish)

    async def _serve_run(self, run: Run) -> None:
        """Run the job for one scheduled time, unless another scheduler does, or it is too late."""
        state, job = run.state, run.job
        if run.misfired:
            return self._miss(run, "the scheduler was later than misfire_grace_time")
        async with state.order_lock:
            zk = await asyncio.shield(self._client)
            await _wait_for_server(zk)
        if run.is_later_than(max(SHORT_DELAY_SECONDS, 2 * zk.session.timeout)):
            return self._miss(run, "coord was unavailable")
        if writers := self.histories.writers:  # so that the history has the reasons for earlier skips first
            await asyncio.wait(writers)
        if state.max_instances != job.max_instances:
            state.max_instances = job.max_instances
            state.slots = asyncio.Semaphore(job.max_instances)
        async with state.slots:
            delay_before = state.delay
            state.delay = 0.0
            try_turn = self._try_date_turn if run.due.znode == DATES else self._try_turn
            while not await try_turn(zk, run, delay_before):
                if self._thread.is_stopping:
                    return self._executor.abandon(run)
        return None

    async def _try_date_turn(self, zk: aio.Client, run: Run, delay_before: float) -> bool:
        """Like `_try_turn`, for a date job. These jobs share one queue, which every request lists, so only a
        few request their turns at a time. A job that runs or waits for another scheduler does not count."""
        await self._date_requests.acquire()
        with run.until_start, suppress(TimeoutError):  # the turn is taken, or the server does not answer
            run.until_start.callback(self._date_requests.release)
            return await self._try_turn(zk, run, delay_before, timeout=0)
        return await self._try_turn(zk, run, delay_before)

    async def _try_turn(
        self, zk: aio.Client, run: Run, delay_before: float, timeout: float | None = None
    ) -> bool:
        """Request the run's turn. Returns False if that has to be repeated, because the turn was lost."""
        job, due = run.job, run.due
        runs = self.histories.of(zk, due.znode)
        once = aio.Once(
            zk,
            f"{self._executor.path}/{due.znode}",
            # `Once` merges requests less than `within` apart, so subtract the previous request's delay.
            within=due.within and max(0.0, due.within - delay_before),
            policy=Loss.DEADLINE if iscoroutinefunction_partial(job.func) else Loss.EXPIRED,
            remember=self._executor.remember,
            parallel=due.znode == DATES or job.max_instances > 1,  # one-time jobs share one znode
        )
        delay = run.delay
        grant = None
        try:
            async with once.turn(due.name, timeout=timeout) as grant:
                if grant is not None:
                    await self._use_turn(run, runs, grant, delay)
        except _LeaveTurn:
            pass
        except CoordError as error:
            if not (isinstance(error, aio.LockLost) or is_transient(error)):
                raise
            if grant is not None and (attempt := run.attempt) is not None:
                attempt.cancel()
                await self._record_end(run, runs, grant)
                self._executor.logger.error("Error running job %s", job.id, exc_info=error)
            return False
        finally:
            if run.attempt is not None:
                run.attempt.recorded.set()
                run.attempt = None
        return True

    async def _use_turn(self, run: Run, runs: JobRuns, grant: aio.Grant, delay: float) -> None:
        """Run the job in a granted turn. Raises `_LeaveTurn` if `Once` must not record the turn as done."""
        job, due = run.job, run.due
        verdict = await runs.begin(due, run.run_time, grant, job.max_instances)
        if verdict is Verdict.OVERRUN:
            self._executor.logger.warning("skipped the run of %s at %s: %s", job.name, run.run_time, OVERRUN)
            arguments = events.EVENT_JOB_MAX_INSTANCES, job.id, run.jobstore, [run.run_time]
            run.events.append(events.JobSubmissionEvent(*arguments))
            raise _LeaveTurn
        if verdict is Verdict.RUN:
            grant.ensure()
            job_grant.set(grant)
            self._thread.start_attempt(run, grant)
            run.until_start.close()
            run.state.delay = max(0.0, delay)
            if await self._record_end(run, runs, grant) == INTERRUPTED:
                grant.ensure()
                raise _LeaveTurn
        elif due.name is None:  # it has run; recording an unnamed turn now would shift the interval
            raise _LeaveTurn
        if due.manual and interval_of(due.trigger) is not None:
            raise _LeaveTurn  # Once would count the next interval from this run

    async def _record_end(self, run: Run, runs: JobRuns, grant: aio.Grant) -> str:
        """Wait until the job's function has ended, then record and return its outcome."""
        attempt = run.attempt
        assert attempt is not None
        await attempt.wait()
        run.events += [event for event in attempt.result.result() if event not in run.events]
        outcome, error = attempt.outcome(lost=grant.lost)
        await runs.end(run.due, grant, outcome, error)
        return outcome

    def _miss(self, run: Run, reason: str) -> None:
        run.events.append(run.log_missed(self._executor.logger, reason))
        self.histories.skip(run.due, reason)


class _Histories:
    """The histories of an executor's jobs, and the skipped times that still have to be written to them."""

    def __init__(self, executor: ExecutorLink, client: asyncio.Future[aio.Client]) -> None:
        self._executor = executor
        self._client = client
        self._updating = WeakValueDictionary[str, asyncio.Lock]()
        self._skips: dict[str, list[tuple[Record, float]]] = {}
        """By znode: the skipped ranges that are not recorded yet, with their tolerances."""
        self.writers: Final[set[asyncio.Task[None]]] = set()
        """The tasks that record these ranges."""

    def of(self, zk: aio.Client, znode: str) -> JobRuns:
        return JobRuns(zk, f"{self._executor.path}/{znode}", self._updating.setdefault(znode, asyncio.Lock()))

    def skip(self, due: DueTime, reason: str) -> None:
        """Record a skipped time in the background. During an outage, consecutive skips share one record."""
        record = skipped_record(due, reason)
        is_first = due.znode not in self._skips
        ranges = self._skips.setdefault(due.znode, [])
        if ranges and ranges[-1][0].error == reason and due.znode != DATES:
            ranges[-1][0].last_due_ms = record.due_ms
        else:
            ranges.append((record, tolerance_ms(due)))
        if is_first:
            task = asyncio.get_running_loop().create_task(self._write_skips(due.znode))
            self.writers.add(task)
            task.add_done_callback(self.writers.discard)

    async def _write_skips(self, znode: str) -> None:
        try:
            runs = self.of(await asyncio.shield(self._client), znode)
            while ranges := self._skips[znode]:
                self._skips[znode] = []
                await runs.skip(ranges)
        except CoordError as error:
            self._executor.logger.error("cannot record the skipped runs of %s: %s", znode, error)
        finally:
            del self._skips[znode]


@idempotent()
async def _wait_for_server(zk: aio.Client) -> None:
    await zk.sync()
