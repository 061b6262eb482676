"""Runs a user callback of `coord.blocking`, such as the function passed to `Election.run`, in its own thread.

The recipe in the background trio thread waits for the callback. A thread cannot be cancelled, so the callback
is stopped in stages when it loses its lock or leadership, or when its caller is cancelled:

- It is notified once. Either it sees that `lost` is true, or the coord call in which it blocks is cancelled.
- While its grant is still held, it may finish its piece of work: its calls share one grace period of
  `GRACE_SECONDS`. The loss of the grant ends that period, and so does Ctrl-C in the caller.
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
from typing import Any, Final

import trio

from coord.bridge.block import EnterFuture
from coord.bridge.callback import AwaitedCallback
from coord.bridge.calls import CallFuture, TaskCall
from coord.bridge.portal import Portal
from coord.bridge.proxy import Proxy
from coord.bridge.thread_deadlines import Cancelled
from coord.internal.callbacks import not_synchronous
from coord.internal.proxy_markers import is_job_run
from coord.recipes.base.exit_status import in_job
from coord.recipes.base.grant import Grant

GRACE_SECONDS: Final = 3.0
"""How long a function that has to stop, but still holds its grant, may make calls. The time starts at the
first call that is pending after the request to stop."""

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
        self._pending_call: TaskCall[Any] | EnterFuture[Any] | None = None
        self._result: Any = None
        self._error: BaseException | None = None
        self._job_run: Any = None  # set if the function is a scheduled job
        self._grant: Grant | None = None  # set if the function gets a grace period
        self._grace_period = trio.CancelScope()  # has a deadline once it has started
        for argument in args:
            if isinstance(argument, Proxy):
                argument._callback = self
                if is_job_run(argument._real):
                    self._job_run = argument._real
                elif isinstance(argument._real, Grant) and not in_job.get():
                    self._grant = argument._real

    # -- in the trio thread ---------------------------------------------------------------------------

    async def run(self) -> Any:
        name = f"coord {self.name}"
        target = partial(self._context.run, self._run_in_thread)
        self._thread = threading.Thread(target=target, name=name, daemon=True)
        self._thread.start()
        cancelled = await self.wait_until_ended()
        # An error that the function raised by itself takes precedence over the cancellation. So does the
        # result of a job that ran to completion, so that the recipe can record it.
        own_error = None if self._interrupted or isinstance(self._error, Cancelled) else self._error
        cut_short = self.may_be_incomplete or self._interrupted or self._error is not None
        is_completed_job = in_job.get() and self.ended.is_set() and not cut_short
        if cancelled is not None and own_error is None and not is_completed_job:
            raise cancelled
        if self._error is not None:
            raise self._error
        return self._result

    def stop(self) -> None:
        self.stop_requested.set()
        self._notify()

    def end_grace_period(self) -> None:
        self._grace_period.cancel()

    def interrupt(self, kind: type[BaseException]) -> None:
        """Raise `kind` in the function's thread, and limit the remaining wait for it."""
        super().interrupt(kind)
        if self._pending_call is not None:
            self._pending_call.interrupt(kind)
        if not self.ended.is_set():
            self._interrupted = True
            thread = ctypes.c_ulong(self._thread.ident or 0)
            ctypes.pythonapi.PyThreadState_SetAsyncExc(thread, ctypes.py_object(kind))

    def register_wait(self, call: TaskCall[Any] | EnterFuture[Any]) -> None:
        """Register the call that the function is blocked in, so that a stop request can cancel it."""
        self._pending_call = call
        if self.stop_requested.is_set():
            self._notify()

    def _notify(self) -> None:
        call = self._pending_call
        if call is None or call.done() or self.notified:
            return
        now = trio.current_time()
        deadline = now
        if self._seen_by_another_thread:
            self._cleanup_deadline = min(self._cleanup_deadline, now + CLEANUP_SECONDS)
            deadline = self._cleanup_deadline
        if self._job_run is not None and not self._job_run.lost:
            deadline = max(deadline, now + JOB_CALL_SECONDS)
        if self._grant is not None and not (self._grant.lost or self._grace_period.cancel_called):
            if self._grace_period.deadline == inf:
                self._grace_period.deadline = now + GRACE_SECONDS
                trio.lowlevel.spawn_system_task(self._notify_after_grace_period, self._grant)
        elif deadline <= now:
            self._cancel(call)
        else:
            trio.lowlevel.spawn_system_task(self._cancel_at, deadline, call)

    async def _notify_after_grace_period(self, grant: Grant) -> None:
        with self._grace_period:
            await grant.wait_lost()
        self.end_grace_period()
        self._notify()

    async def _cancel_at(self, deadline: float, call: TaskCall[Any] | EnterFuture[Any]) -> None:
        with trio.move_on_at(deadline):
            await self.ended.wait()
        self._cancel(call)

    def _cancel(self, call: TaskCall[Any] | EnterFuture[Any]) -> None:
        if not (self.notified or call.done()):
            self.cancelled_call = call
            call.cancel()  # if this comes too late, the next call is cancelled

    # -- in any thread --------------------------------------------------------------------------------

    def record_notification(self, *, continues: bool = False) -> None:
        """Record that the current thread has seen the request to stop. Unless `continues` is set, also record
        that the function may return early."""
        if thread_state.callback is self:
            self.notified = True
        else:
            self._seen_by_another_thread = True
        if not continues:
            self.may_be_incomplete = True

    # -- in the function's thread ---------------------------------------------------------------------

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
