"""Runs a user callback of `coord.blocking`, such as the function passed to `Election.run`, in its own thread.

The recipe in the background trio thread waits for the callback. A thread cannot be cancelled, so the callback
is stopped in stages when it loses its lock or leadership, or when its caller is cancelled:

- It is notified once. Either it sees that `lost` is true, or the coord call in which it blocks is cancelled.
- While its grant is still held, it may finish its piece of work: a `GracePeriod` delays that cancellation,
  and a `ThreadGate` gives it no new work. The loss of the grant or a second Ctrl-C ends that period.
- If only another thread has seen that `lost` is true, that thread may or may not have told the callback. The
  callback's calls therefore get `CLEANUP_SECONDS` before one of them is cancelled.
- A scheduled job should finish during a shutdown. Unless its run is lost, the call in which it blocks is
  cancelled only after `JOB_CALL_SECONDS`.
- After a second Ctrl-C in the caller, or when the process exits, the same exception is raised in the
  callback's thread. A callback that is inside a system call may not end at once, but it cannot run more
  Python code without receiving the exception. Its locks can therefore be released.
"""

from __future__ import annotations

import ctypes
import inspect
import threading
from collections.abc import Callable
from contextvars import Context
from functools import partial
from math import inf
from typing import Any, Final, NoReturn

import trio

from coord.bridge.block import EnterFuture
from coord.bridge.callback import AwaitedCallback
from coord.bridge.calls import CallFuture, TaskCall
from coord.bridge.grace_period import GracePeriod, ThreadGate
from coord.bridge.portal import Portal
from coord.bridge.proxy import Proxy
from coord.bridge.thread_deadlines import Cancelled
from coord.internal.callbacks import not_synchronous
from coord.internal.proxy_markers import is_job_run
from coord.recipes.base.exit_status import in_job
from coord.recipes.base.grant import Grant
from coord.recipes.base.stopping import warn_of_cut_work

_Call = TaskCall[Any] | EnterFuture[Any]

JOB_CALL_SECONDS: Final = 3.0
"""How long a scheduled job's call may block during a shutdown. This is long enough for a leader election."""

CLEANUP_SECONDS: Final = 10.0
"""How long a function may continue to make calls after only another thread has seen the request to stop."""


class ThreadCallback(AwaitedCallback):
    """One call of a user's function, which runs in its own thread while trio waits for it."""

    def __init__(self, portal: Portal, fn: Callable[..., Any], context: Context, args: list[Any]) -> None:
        super().__init__(portal, fn)
        self.stop_requested = trio.Event()
        self.notified = False
        """Whether the function has seen the request to stop in its own thread."""
        self.may_be_incomplete = False
        """Whether the function may have returned early because of that request."""
        self.cancelled_call: CallFuture[Any] | None = None
        """The call that was cancelled to notify the function."""
        self._fn = fn
        self._context = context.copy()
        self._args = args
        self._interrupted = False
        self._seen_by_another_thread = False
        self._cleanup_deadline = inf
        self._pending_call: _Call | None = None
        self._result: Any = None
        self._error: BaseException | None = None
        self._job_run: Any = None  # set if the function is a scheduled job
        self._grant: Grant | None = None  # set while the function can have a grace period
        self._has_cut_work = False  # whether the end of the grace period has cancelled a call
        self._timer = trio.CancelScope()  # cancels the pending call at its deadline
        for argument in args:
            if isinstance(argument, Proxy):
                argument._callback = self
                if is_job_run(argument._real):
                    self._job_run = argument._real
                elif isinstance(argument._real, Grant) and not in_job.get():
                    self._grant = argument._real
        self._grace_period = GracePeriod(None if self._grant is None else self._grant.stop_request.grace)
        self._warning_seconds = max(self._warning_seconds, self._grace_period.seconds)
        self._thread_gate = ThreadGate(self._cancel_idle_call)
        if self._grant is not None:
            self._grant.stop_request.is_for_thread = True
            self.stop_requested = self._grant.stop_request.made  # so that `lost` and `ensure` always agree
            self._gate = self._thread_gate

    # -- in the trio thread ---------------------------------------------------------------------------

    async def run(self) -> Any:
        name = f"coord {self.name}"
        target = partial(self._context.run, self._run_in_thread)
        self._thread = threading.Thread(target=target, name=name, daemon=True)
        self._thread.start()
        cancelled = await self.wait_until_ended()
        # An error that the function raised by itself takes precedence over the cancellation. So does the
        # result of a job that ran to completion, so that the recipe can record it.
        own_error = None if self._was_stopped_by(self._error) else self._error
        cut_short = self.may_be_incomplete or self._interrupted or self._error is not None
        is_completed_job = in_job.get() and self.ended.is_set() and not cut_short
        if cancelled is not None and own_error is None and not is_completed_job:
            raise cancelled
        if self._error is not None:
            raise self._error
        return self._result

    def _was_stopped_by(self, error: BaseException | None) -> bool:
        if self._interrupted or isinstance(error, Cancelled):
            return True
        return error is not None and self._thread_gate.has_caused(error)

    def stop(self) -> None:
        self.stop_requested.set()
        if self._grant is not None and not self._grant.lost:
            self._thread_gate.close()
            self._grace_period.note_request(trio.current_time())
            trio.lowlevel.spawn_system_task(self._notify_of_loss, self._grant)
        self._notify()

    def note_interruption(self) -> None:
        self._grace_period.note_signal(trio.current_time())
        self._notify()

    def end_grace_period(self) -> None:
        self._grant = None
        self._notify()

    def interrupt(self, kind: type[BaseException]) -> None:
        """Raise `kind` in the function's thread, and limit the remaining wait for it."""
        super().interrupt(kind)
        self.end_grace_period()
        if self._pending_call is not None:
            self._pending_call.interrupt(kind)
        if not self.ended.is_set():
            self._interrupted = True
            thread = ctypes.c_ulong(self._thread.ident or 0)
            ctypes.pythonapi.PyThreadState_SetAsyncExc(thread, ctypes.py_object(kind))

    def register_wait(self, call: _Call) -> None:
        """Register the call that the function is blocked in, so that a stop request can cancel it."""
        self._pending_call = call
        if self.stop_requested.is_set():
            self._grace_period.note_call(trio.current_time())
            self._notify()

    def _notify(self) -> None:
        """If the function has to stop, cancel its pending call, or set the time at which that happens."""
        call = self._pending_call
        if call is None or call.done() or self.notified or not self.stop_requested.is_set():
            return
        now = trio.current_time()
        deadline = now
        if self._seen_by_another_thread:
            self._cleanup_deadline = min(self._cleanup_deadline, now + CLEANUP_SECONDS)
            deadline = self._cleanup_deadline
        if self._job_run is not None and not self._job_run.lost:
            deadline = max(deadline, now + JOB_CALL_SECONDS)
        if self._has_grace:
            deadline = max(deadline, self._grace_period.deadline)
        self._timer.cancel()
        if deadline <= now and not self._has_grace:
            self._cancel(call)
        else:
            self._timer = trio.CancelScope()
            trio.lowlevel.spawn_system_task(self._cancel_at, deadline, call, self._timer)

    @property
    def _has_grace(self) -> bool:
        return self._grant is not None and not self._grant.lost

    async def _notify_of_loss(self, grant: Grant) -> None:
        if await grant.wait_lost():
            self._notify()

    async def _cancel_at(self, deadline: float, call: _Call, timer: trio.CancelScope) -> None:
        with timer:
            with trio.move_on_at(deadline):
                await self.ended.wait()  # even if the deadline has passed, a `take` reaches the gate first
            if not (self._has_grace and self._thread_gate.is_ending_call):
                self._cancel(call)

    def _cancel(self, call: _Call) -> None:
        if not self._has_grace and isinstance(call, TaskCall):
            call.end_grace_periods()
        if not (self.notified or call.done()):
            self.cancelled_call = call
            self._has_cut_work = self._has_grace
            call.cancel()  # if this comes too late, the next call is cancelled

    def _cancel_idle_call(self) -> NoReturn:
        self.notified = True  # so that the calls of its cleanup are not cancelled
        raise Cancelled(self, "take")

    # -- in any thread --------------------------------------------------------------------------------

    def record_notification(self, *, continues: bool = False, may_take: bool = False) -> None:
        """Record that the current thread has seen the request to stop. Unless `continues` is set, also record
        that the function may return early. With `may_take`, the function can take queue items again."""
        if thread_state.callback is self:
            self.notified = True
            self._thread_gate.is_bypassed |= may_take
            if not (may_take or continues):  # it has seen `stopping`, and a loss leaves the gate open
                self._portal.post(self._thread_gate.close)
        else:
            self._seen_by_another_thread = True
        if not continues:
            self.may_be_incomplete = True

    # -- in the function's thread ---------------------------------------------------------------------

    def record_cancellation(self, call_name: str) -> None:
        """Record that `cancelled_call` has notified the function."""
        self.notified = True
        self.may_be_incomplete = True
        if self._has_cut_work and (grant := self._grant) is not None:
            warn_of_cut_work(grant, f"a call of {self.name} ({call_name})", self._grace_period.call_seconds)

    def _run_in_thread(self) -> None:
        thread_state.callback = self
        try:
            self.on_start(self._args, threading.current_thread())
            self._result = self._fn(*self._args)
            if inspect.iscoroutine(self._result):  # nothing would await it, and the job would count as done
                self._result.close()
                raise not_synchronous(self._fn, "coord.blocking")
        except BaseException as error:
            self._error = error
        self.notify_ended()


class _ThreadState(threading.local):
    def __init__(self) -> None:
        self.callback: ThreadCallback | None = None
        """The callback that the current thread runs, if any."""


thread_state = _ThreadState()
