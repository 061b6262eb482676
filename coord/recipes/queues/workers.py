"""The loop of `Queue.run`, which takes items and passes them to the user's function.

- Each *slot* is a task that repeats `Queue.take` without a timeout, inside its own `GracefulScope`. A request
  to stop cancels an idle slot at once, and gives a busy one its grace period.
- When the function has returned, its item is consumed despite a cancellation, so that nobody repeats it.
- If one slot cannot take items at all, the others finish their items, and `run` then raises the error.

docs/design/stop_requests.md gives the reasons for the rules.
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Final

import trio

from coord import CoordError, NoAuth, errors
from coord.internal.backoff import ConflictBackoff
from coord.internal.callbacks import AsyncFunction
from coord.internal.tasks import background_task, unwrap_group
from coord.internal.urgent_warning import warn
from coord.recipes.base.background_errors import log_delayed_error, serves_thread
from coord.recipes.base.exit_status import RECORD_SECONDS, is_deliberate_exit, is_successful_exit
from coord.recipes.base.stopping import GracefulScope, current_gate, running_queue
from coord.recipes.errors import ItemLost
from coord.recipes.queues.item import Item

logger = logging.getLogger("recipes")

LOGGED_FAILURES: Final = 10
"""After this many failures of one item, it is logged at most once in `QUIET_SECONDS`."""
QUIET_SECONDS: Final = 60.0
FAILING_ITEMS_MAX: Final = 10_000
"""For how many items the failures are counted."""

_TEMPORARY_REFUSALS: Final = (
    errors.NotReadOnly,
    errors.OperationTimeout,
    errors.QuotaExceeded,
    errors.RequestTimeout,
    errors.SessionMoved,
    errors.SystemFailure,
    errors.ThrottledOp,
    errors.UnknownSession,
)
"""The errors that `take` raises, but that end without a change of the program."""


@dataclass(slots=True)
class _Slot:
    scope: GracefulScope
    item_scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Surrounds one `take` and its block. It is shielded once the function has returned."""
    item: Item | None = None


class Workers:
    """One call of `Queue.run` on the queue at `path`."""

    def __init__(
        self,
        path: str,
        take: Callable[[], AbstractAsyncContextManager[Item]],
        fn: Callable[[Item], Awaitable[object]],
        concurrency: int,
        grace: float,
    ) -> None:
        self._fn = AsyncFunction(fn, "Queue.run")
        _check_parameters(fn)
        if not isinstance(concurrency, int) or concurrency < 1:
            raise ValueError(
                f"concurrency must be an integer of at least 1, got {concurrency!r} (queue {path})"
            )
        self._path = path
        self._take = take
        self._slots = [_Slot(GracefulScope(grace)) for _ in range(concurrency)]
        self._failures = _FailureLog(path)
        self._ending = trio.Event()
        self._is_refused = False  # whether the last claim has met a temporary refusal
        self._error: Exception | None = None

    async def run(self) -> None:
        failure: BaseException | None
        try:
            with running_queue() as outer_request:
                supervise = partial(self._supervise, outer_request)
                async with background_task(supervise), trio.open_nursery() as nursery:
                    for slot in self._slots:
                        nursery.start_soon(self._serve, slot)
            failure = self._error
        except BaseExceptionGroup as group:
            failure = unwrap_group(group)
        if failure is not None:
            raise failure  # outside the `except` clause, to preserve its exception chain

    def stop(self, reason: str) -> None:
        self._ending.set()
        for slot in self._slots:
            slot.scope.stop(reason)

    async def _supervise(self, outer_request: trio.Event | None) -> None:
        """Pass on a request to stop the function that has called `run`, and notice a cancellation."""
        try:
            if outer_request is not None:
                await outer_request.wait()
                self.stop("the function that runs the queue was asked to stop")
            await trio.sleep_forever()
        finally:
            self._ending.set()
            for slot in self._slots:
                # For a thread, the cancellation is only a request to stop.
                if slot.item is not None and not serves_thread(slot.item._grant):
                    slot.item_scope.deadline = trio.current_time() + RECORD_SECONDS

    async def _serve(self, slot: _Slot) -> None:
        current_gate.set(None)  # a `take` inside the function belongs to its piece of work
        backoff = ConflictBackoff()
        with slot.scope:
            while True:
                try:
                    await self._process_next(slot)
                    backoff = ConflictBackoff()
                except _TEMPORARY_REFUSALS as refusal:
                    if not self._is_refused:
                        warn(logger, "cannot take an item from %s, still trying: %r", self._path, refusal)
                    self._is_refused = True
                    await backoff.after_conflict()
                except Exception as error:
                    self._end_with(error)
                    return

    async def _process_next(self, slot: _Slot) -> None:
        """Take one item and process it. Raises only errors that concern the whole queue."""
        slot.item_scope = trio.CancelScope()
        try:
            with slot.item_scope:
                async with self._take() as slot.item:
                    self._is_refused = False
                    await self._call(slot, slot.item)
        except Exception as error:
            item = slot.item
            cannot_consume = isinstance(error, NoAuth) and slot.item_scope.shield
            if cannot_consume or error is self._fn.refusal or isinstance(error, _WorkNotRun):
                raise
            if item is not None:
                self._failures.note(item, error)
            elif not isinstance(error, ItemLost):
                raise
        finally:
            slot.item = None

    async def _call(self, slot: _Slot, item: Item) -> None:
        item._grant.stop_request.loop_ending = self._ending
        async with slot.scope.working(item._grant):
            try:
                _check_result(await self._fn(item))
            except SystemExit as system_exit:
                if not is_deliberate_exit(system_exit):
                    raise
                if not is_successful_exit(system_exit):
                    raise RuntimeError(f"exit status {system_exit.code}") from system_exit
            slot.item_scope.shield = True

    def _end_with(self, error: Exception) -> None:
        if self._error is not None:
            return
        self._error = error
        self.stop("the queue has failed")
        if any(slot.item is not None for slot in self._slots):
            log_delayed_error(error)


def _check_parameters(fn: Callable[..., object]) -> None:
    """Reject a function that would fail for every item, and so turn the whole queue into dead letters."""
    try:
        inspect.signature(fn, follow_wrapped=False).bind(None)
    except ValueError:
        pass  # a function written in C may have no signature
    except TypeError as error:
        name = getattr(fn, "__name__", fn)
        raise TypeError(
            f"Queue.run requires a function that takes one item, got {name} ({error}): bind other "
            "arguments with `functools.partial`"
        ) from None


class _WorkNotRun(TypeError):
    """The function has returned an object that would do the work later."""


def _check_result(result: object) -> None:
    if inspect.iscoroutine(result):
        result.close()
    elif not (inspect.isgenerator(result) or inspect.isasyncgen(result)):
        return
    raise _WorkNotRun(
        f"Queue.run requires a function that does its work before it returns, but it returned {result!r}: "
        "run or await that inside the function"
    )


@dataclass(slots=True)
class _Failures:
    count: int = 0
    logged_at: float = -inf


class _FailureLog:
    """Logs the failures of one queue's items, without flooding the log if an item fails in a tight loop."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._by_name: dict[str, _Failures] = {}

    def note(self, item: Item, error: Exception) -> None:
        if item.lost and isinstance(error, CoordError):
            return  # the grant has logged the loss
        if len(self._by_name) >= FAILING_ITEMS_MAX:
            self._by_name.clear()
        failures = self._by_name.setdefault(item.name, _Failures())
        failures.count += 1
        now = trio.current_time()
        if failures.count > LOGGED_FAILURES and now < failures.logged_at + QUIET_SECONDS:
            return
        failures.logged_at = now
        remark = "; this item is logged at most once a minute" if failures.count >= LOGGED_FAILURES else ""
        text = "item %s of %s failed in try %d%s"
        warn(logger, text, item.name, self._path, item.tries, remark, error=error, level=logging.ERROR)
