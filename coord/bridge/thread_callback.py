"""Runs a user callback of `coord.blocking`, such as the function passed to `Election.run`, in its own thread.

The recipe in the background trio thread waits for the callback. A thread cannot be cancelled, so the callback
is stopped in stages when it loses its lock or leadership, or when its caller is cancelled:

- It is notified once. Either it sees that `lost` is true, or the coord call in which it blocks is cancelled.
  A `GracePeriod` decides when, and a `ThreadGate` gives it no new work meanwhile.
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
from typing import Any, NoReturn

import trio

from coord.bridge.block import EnterFuture
from coord.bridge.callback import AwaitedCallback, grant_of_item
from coord.bridge.calls import CallFuture, TaskCall
from coord.bridge.django_state import close_redis_connections
from coord.bridge.grace_period import GracePeriod, Seen
from coord.bridge.latches import wake_thread
from coord.bridge.portal import Portal
from coord.bridge.proxy import Proxy
from coord.bridge.thread_deadlines import Cancelled
from coord.bridge.thread_gate import ThreadGate
from coord.bridge.thread_pool import ThreadPool
from coord.internal.api.callbacks import NotStarted, not_synchronous
from coord.internal.api.proxy_markers import outlasts_stop_requests
from coord.internal.guest.thread_context import copy_for_thread
from coord.internal.tasks import move_on_when
from coord.recipes.base.exit_status import as_interruption, in_job, is_successful_exit
from coord.recipes.base.grant import Grant
from coord.recipes.base.stopping import warn_of_cut_work

_Call = TaskCall[Any] | EnterFuture[Any]


class ThreadCallback(AwaitedCallback):
    """One call of a user's function, which runs in its own thread while trio waits for it."""

    def __init__(
        self, portal: Portal, fn: Callable[..., Any], context: Context, pool: ThreadPool, args: list[Any]
    ) -> None:
        super().__init__(portal, fn)
        self.stop_requested = trio.Event()
        self.cancelled_call: CallFuture[Any] | None = None
        """The call that was cancelled to notify the function."""
        self._fn = fn
        self._context = copy_for_thread(context)
        self._pool = pool
        self._args = args
        self._interrupted = False
        self._pending_call: _Call | None = None
        self._result: Any = None
        self._error: BaseException | None = None
        self._job_run: Any = None  # set if the function is a scheduled job
        self._grant = grant_of_item(args)  # set if the function has a grace period
        self._has_item = self._grant is not None
        self._timer = trio.CancelScope()  # cancels the pending call at its deadline
        for argument in args:
            if isinstance(argument, Proxy):
                argument._callback = self
                if outlasts_stop_requests.of(type(argument._real)):
                    self._job_run = argument._real
                elif isinstance(argument._real, Grant) and not in_job.get():
                    self._grant = argument._real
        self._period = GracePeriod(
            None if self._grant is None else self._grant.stop_request.grace,
            has_grace=self._grant is not None,
            is_job=self._job_run is not None,
        )
        if self._grant is not None:
            self._grant.stop_request.is_for_thread = True
            self.stop_requested = self._grant.stop_request.made  # so that `lost` and `ensure` always agree
        self._thread_gate = ThreadGate(self.stop_requested, self._period, self._cancel_idle_call)
        if self._grant is not None and not self._has_item:
            self._gate = self._thread_gate

    # -- in the trio thread ---------------------------------------------------------------------------

    async def run(self) -> Any:
        try:
            self._thread = self._pool.take(f"coord {self.name}")
        except RuntimeError as error:  # the process has reached its limit of threads or memory
            if self._has_item:
                raise NotStarted(str(error)) from error
            raise
        self._thread_gate.thread = self._thread
        self._thread.submit(partial(self._context.run, self._run_in_thread))
        del self._context  # so that the call's connections are freed when it ends
        cancelled = await self.wait_until_ended()
        # After an error, the thread may have a broken connection, which would fail all later items.
        if self._has_item and cancelled is None and not self._has_failed:
            self._pool.put_back(self._thread)
        else:
            self._thread.close()
        try:
            return self._outcome(cancelled)
        finally:
            self._error = None  # its traceback refers to this object, and keeps the function's variables
            if self.ended.is_set():
                self._pending_call = None  # it has a copy of the function's context

    def _outcome(self, cancelled: trio.Cancelled | None) -> Any:
        # An error that the function raised by itself takes precedence over the cancellation. So does the
        # result of a job or an item that ran to completion, so that the recipe can record it.
        has_own_error = self._error is not None and not self._was_stopped_by(self._error)
        cut_short = self._period.may_be_incomplete or self._interrupted or self._error is not None
        is_completed_job = (in_job.get() or self._has_item) and self.ended.is_set() and not cut_short
        if cancelled is not None and not has_own_error and not is_completed_job:
            raise cancelled
        if self._error is not None:
            raise self._error
        return self._result

    @property
    def _has_failed(self) -> bool:
        return self._interrupted or not (self._error is None or is_successful_exit(self._error))

    def _was_stopped_by(self, error: BaseException | None) -> bool:
        if self._interrupted or isinstance(error, Cancelled):
            return True
        return error is not None and self._thread_gate.has_caused(error)

    def stop(self) -> None:
        self.stop_requested.set()
        self._update_period()
        if self._grant is not None and self._period.has_grace:
            self._warning_seconds = max(self._warning_seconds, self._period.seconds)
            self._thread_gate.close()
            self._pass_on_period()
            trio.lowlevel.spawn_system_task(self._notify_of_loss, self._grant)
        if self._grant is not None and (loop_ending := self._grant.stop_request.loop_ending) is not None:
            trio.lowlevel.spawn_system_task(self._abandon_after_loss, self._grant, loop_ending)
        self._notify()

    def _pass_on_period(self) -> None:
        """If the function waits for `Queue.run`, apply its period to the threads that work on the items."""
        if self._thread_gate.runs_queue and isinstance(self._pending_call, TaskCall):
            for callback in self._pending_call.callbacks:
                callback.limit_grace_period(self._period.seconds)

    def limit_grace_period(self, seconds: float) -> None:
        self._period.note_limit(trio.current_time(), seconds)
        self._notify()

    def note_interruption(self) -> None:
        in_item = self._has_item or self._thread_gate.holds_item
        self._period.note_signal(trio.current_time(), in_item=in_item)
        self._notify()

    def end_grace_period(self) -> None:
        self._period.note_end_of_grace()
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
            ctypes.pythonapi.PyThreadState_SetAsyncExc(thread, ctypes.py_object(as_interruption(kind)))
            wake_thread(thread.value)

    def register_wait(self, call: _Call) -> None:
        """Register the call that the function is blocked in, so that a stop request can cancel it."""
        self._pending_call = call
        if self.stop_requested.is_set():
            self._update_period()
            self._period.note_call(trio.current_time())
            self._notify()

    def _update_period(self) -> None:
        """Pass on the two inputs that can occur before this object is told of them."""
        if self.stop_requested.is_set():
            self._period.note_request(trio.current_time())
        if any(held is not None and held.lost for held in (self._grant, self._job_run)):
            self._period.note_loss()

    def _notify(self) -> None:
        """If the function has to stop, cancel its pending call, or set the time at which that happens."""
        call = self._pending_call
        if call is None or call.done():
            return
        self._update_period()
        now = trio.current_time()
        self._timer.cancel()
        if self._period.must_cancel_at_once(now):
            self._cancel(call)
        elif (deadline := self._period.cancel_time(now)) < inf:
            self._timer = trio.CancelScope()
            trio.lowlevel.spawn_system_task(self._cancel_at, deadline, call, self._timer)

    async def _notify_of_loss(self, grant: Grant) -> None:
        if await grant.wait_lost():
            self._notify()

    async def _abandon_after_loss(self, grant: Grant, loop_ending: trio.Event) -> None:
        """Keep a hung thread from delaying the end of `Queue.run` once another consumer can have its item."""
        async with move_on_when(self.ended.wait):
            await loop_ending.wait()
            if await grant.wait_lost():
                self._limit_wait()

    async def _cancel_at(self, deadline: float, call: _Call, timer: trio.CancelScope) -> None:
        with timer:
            with trio.move_on_at(deadline):
                await self.ended.wait()  # even if the deadline has passed, a `take` reaches the gate first
            self._update_period()
            if self._period.must_cancel(ends_by_itself=self._thread_gate.is_ending_call):
                self._cancel(call)

    def _cancel(self, call: _Call) -> None:
        if not self._period.has_grace and isinstance(call, TaskCall):
            call.end_grace_periods()
        if not (self._period.is_notified or call.done()):
            self.cancelled_call = call
            self._period.note_attempt_to_cancel()
            call.cancel()  # if this comes too late, the next call is cancelled

    def _cancel_idle_call(self) -> NoReturn:
        self._period.note_cancellation()
        raise Cancelled(self, "take")

    # -- in any thread --------------------------------------------------------------------------------

    def record_notification(self, seen: Seen) -> None:
        """Record that the current thread has seen the request to stop."""
        in_own_thread = thread_state.callback is self
        self._period.note_seen(seen, in_own_thread=in_own_thread)
        if in_own_thread and seen is Seen.STOPPING:
            self._portal.post(self._thread_gate.close)  # a loss has left the gate open

    def mark_as_stop(self, error: Exception) -> Exception:
        """Return `error`. If the function ends with it, the function counts as cancelled, not as failed."""
        return self._thread_gate.mark(error)

    def record_cancellation(self, call_name: str) -> None:
        """Record that a cancelled call has notified the function."""
        self._period.note_cancellation()
        if self._grant is not None and (cut := self._period.cut_work()) is not None:
            cancelled = f"a call of {self.name} ({call_name})"
            warn_of_cut_work(self._grant, cancelled, cut.seconds, after_signal=cut.after_signal)

    # -- in the function's thread ---------------------------------------------------------------------

    def _run_in_thread(self) -> bool:
        """Call the function, and return whether its thread waits for another call or for `close`.

        Other threads keep their connections open: a forked child shares them with its parent, and the result
        that a recipe such as `Election.run` returns may be a cursor.
        """
        thread_state.callback = self
        try:
            self.on_start(self._args, threading.current_thread())
            self._result = self._fn(*self._args)
            # Nothing would await a coroutine, and the job would count as done. `Queue.run` checks for itself.
            if inspect.iscoroutine(self._result) and not self._has_item:
                self._result.close()
                raise not_synchronous(self._fn, "coord.blocking")
        except BaseException as error:
            self._error = error
        is_worker = (self._has_item or self._job_run is not None) and not self._portal.is_forked
        self.notify_ended()
        if is_worker:
            close_redis_connections()
        return is_worker


class _ThreadState(threading.local):
    def __init__(self) -> None:
        self.callback: ThreadCallback | None = None
        """The callback that the current thread runs, if any."""


thread_state = _ThreadState()
