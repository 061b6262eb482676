"""The trio task behind a `with` block whose body runs in another thread or in an asyncio task.

When a thread or an asyncio task enters a recipe, a `Block` starts one task in the background trio thread,
the *portal*. The task enters the real context manager, waits until the body has ended, and exits the manager.

- The same task enters and exits, so the manager's cancel scopes nest as they would around a trio body.
- If the manager cancels its body, for example because the lock is lost, `on_lost` notifies the caller once.
  The manager is exited only after the body has ended, so nothing is released while the body may rely on it.
- A thread cannot be cancelled, so an error of the manager's background task is also logged when it occurs.
- The caller may wake up long after the manager was entered, so before the body it calls `ensure_grants`,
  which checks that the *grant* (the handle of what was acquired) is still valid.
- The manager receives the body's own exception object, so that a transaction, for example, is not committed.
- Entering and exiting can be cancelled or have a deadline. In between, only the body can end the block.
- There is one exception: when the portal closes, `abandon` exits the manager without waiting for the body.
- A finalizer does not wait for the exit, so an error from the exit is logged instead of raised.

Synopsis::

    block = Block(portal, lambda: Lock(zk, "/jobs"), on_lost=lambda: ...)
    grant = block.enter().result()
    handled = block.exit(None).result()  # or pass the body's exception
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import partial
from math import inf
from types import CodeType, FrameType
from typing import Any, Final, Generic, NamedTuple, TypeVar
from weakref import ref

import trio

from coord import Client
from coord.bridge.calls import CallFuture, TaskCall
from coord.bridge.portal import Portal
from coord.errors import ClientClosed
from coord.internal.api.proxy_markers import can_be_lost
from coord.internal.tasks import on_background_failure
from coord.recipes.base.background_errors import log_delayed_error, serves_thread
from coord.recipes.base.grant import SHUTDOWN
from coord.recipes.base.reentrancy import Caller, acting_for

T = TypeVar("T")

ContextManager = AbstractAsyncContextManager[T] | AbstractContextManager[T]

_last_in_background: Final = trio.lowlevel.RunVar[Callable[[], "Block[Any] | None"]]("block", lambda: None)
"""A weak reference to the block whose `exit_in_background` was called last."""


def ensure_grants(value: Any) -> None:
    """Raise if `value` is a lost grant, queue item or job run, or a tuple with one. Thread-safe."""
    if isinstance(value, tuple):
        for part in value:
            ensure_grants(part)
    elif can_be_lost.of(type(value)) and value.lost:
        value.ensure()


class Block(Generic[T]):
    """One `with` block: a use of the context manager that `open_manager` creates in the trio thread.

    `owner` is the thread or task that will hold what the block acquires. `on_lost` is called in the trio
    thread.
    """

    def __init__(
        self,
        portal: Portal,
        open_manager: Callable[[], ContextManager[T]],
        *,
        owner: object = None,
        on_lost: Callable[[], None] = lambda: None,
    ) -> None:
        self._portal = portal
        self._open_manager = open_manager
        self.caller: Final = Caller(owner, partial(_refuse_soon, ref(self)))
        """Identifies the owner for the recipes' deadlock detection."""
        self.refusal: RuntimeError | None = None
        self._on_lost = on_lost
        self._body_ended = trio.Event()
        self.ended = trio.Event()
        self._error: BaseException | None = None
        self._abandoned = False
        self._value: T | None = None
        self.task: Final[TaskCall[bool]] = TaskCall(portal, self._run)
        """The block's trio task. Its result is whether the manager suppressed the body's exception."""
        self.enter_future: Final[EnterFuture[T]] = EnterFuture(self)

    # -- in the caller's thread -----------------------------------------------------------------------

    def enter(self, deadline: float = inf) -> EnterFuture[T]:
        """Start entering the manager. The future's result is the value for the `as` clause."""
        self.task.set_deadline(deadline)
        self.task.add_done_callback(self.enter_future.on_task_done)
        self._portal.start_call(self.task)
        return self.enter_future

    def exit(self, error: BaseException | None, deadline: float = inf) -> TaskCall[bool]:
        """Start exiting the manager. `error` is the exception that the body raised, if any."""
        self.caller.has_ended = True  # at once, because the exit does not need the caller's event loop
        self._portal.post(self._end_body, error, deadline)
        return self.task

    def exit_in_background(self, error: BaseException | None) -> None:
        """Like `exit`, for a caller that does not wait for the result."""
        self.caller.has_ended = True  # at once, so that the thread cannot reenter what is being released
        self._portal.post(self._end_body_in_order, error)
        self.task.detach(expected=error)

    # -- in the trio thread ---------------------------------------------------------------------------

    def lose_grants(self) -> None:
        """If the manager returned a `Client`, end that client's session locally, which marks its grants as
        lost. Called when the portal closes."""
        if isinstance(self._value, Client):
            self._value.session.end(SHUTDOWN)

    def abandon(self) -> None:
        """End the block without waiting for its body. Called when the portal closes."""
        self._abandoned = True
        self._end_body(ClientClosed(), inf)

    def _refuse(self, error: RuntimeError) -> None:
        if self not in self._portal.blocks and not self.enter_future.done():
            self.refusal = error
            self.task.scope.cancel()

    def _end_body_in_order(self, error: BaseException | None) -> None:
        """A finalizer ends nested blocks from the inside out. Each must wait for the one before it, or a
        client could be closed before its transaction is committed."""
        previous = _last_in_background.get()()
        _last_in_background.set(ref(self))
        if previous is not None and self.caller in previous.caller.outer_callers:
            previous.task.add_done_callback(lambda _: self._end_body(error, inf))
        else:
            self._end_body(error, inf)

    def _end_body(self, error: BaseException | None, deadline: float) -> None:
        if not self._body_ended.is_set():
            self._error = error
            self.task.set_deadline(deadline)
            self._body_ended.set()

    async def _run(self) -> bool:
        with acting_for(self.caller):
            manager = self._open_manager()
            if isinstance(manager, AbstractAsyncContextManager):
                value = await manager.__aenter__()
            else:
                value = manager.__enter__()
        if self.task.scope.cancel_called:
            self.enter_future.body_skipped = True  # the cancellation came too late to prevent entering
        self.task.set_deadline(inf)
        self._portal.blocks[self], self._value = None, value  # adds it to the ordered set `blocks`
        try:
            with on_background_failure(self._log_if_thread):
                error = await self._wait_for_body(value)
            handled = await _exit_manager(manager, error)
        finally:
            self._error = None  # only the garbage collector frees this object
            del self._portal.blocks[self]
            self.caller.has_ended = True
            self.ended.set()
        if isinstance(error, trio.Cancelled) and not handled:
            raise error
        if self._abandoned:
            raise ClientClosed
        return handled

    def _log_if_thread(self, error: Exception) -> None:
        if serves_thread(self.caller):
            log_delayed_error(error)

    async def _wait_for_body(self, value: T) -> BaseException | None:
        """Pass `value` to the caller, wait for the body to end, and return the exception for the manager."""
        self.enter_future.deliver(value)
        try:
            await self._body_ended.wait()
        except trio.Cancelled as cancelled:
            cancellation = cancelled
        else:
            return self._error
        if not self.enter_future.body_skipped:
            self._on_lost()
            with trio.CancelScope(shield=True):
                await self._body_ended.wait()
        return self._error or cancellation


def _refuse_soon(reference: ref[Block[Any]], error: RuntimeError) -> None:
    """The reference is weak, because contexts keep a `Caller` long after its block has ended."""
    if (block := reference()) is not None:
        block._portal.post(block._refuse, error)


async def _exit_manager(manager: ContextManager[Any], error: BaseException | None) -> bool:
    kind, trace = (None, None) if error is None else (type(error), error.__traceback__)
    if isinstance(manager, AbstractAsyncContextManager):
        handled = await manager.__aexit__(kind, error, trace)
    else:
        handled = manager.__exit__(kind, error, trace)
    return bool(handled)


class EnterFuture(CallFuture[T], Generic[T]):
    """The result of entering a block. Cancelling it exits the manager, if entered, and ends `Block.task`."""

    def __init__(self, block: Block[T]) -> None:
        super().__init__()
        self._block = block
        self.body_skipped = False
        """Whether the body will never run."""

    def cancel(self) -> bool:
        """Cancel without waiting, even if the manager is entered and the caller has not read its value."""
        self.body_skipped = True
        cancelled = self._block.task.cancel()
        if cancelled:
            self._block.exit(None)  # if the grant was lost, the task waits for the body in a shielded scope
        return cancelled

    def interrupt(self, kind: type[BaseException]) -> None:
        self._block.task.interrupt(kind)

    def cancel_and_wait(self) -> None:
        self.cancel()
        self._block.task.cancel_and_wait()

    def deliver(self, value: T) -> None:
        if not self.body_skipped:
            self.set_result(value)

    def on_task_done(self, task: TaskCall[bool]) -> None:
        """Fail this future if the block's task has ended without delivering a value."""
        if not self.done():
            self.set_error(self._block.refusal or task.exception() or CancelledError())


FrameKey = tuple[int, CodeType]


def key_of(frame: FrameType) -> FrameKey:
    """Identify a stack frame without keeping it alive. The id alone could be reused by another function."""
    return id(frame), frame.f_code


class OpenBlock(NamedTuple):
    """A block that has been entered and not yet exited, as recorded by a blocking or asyncio wrapper."""

    owner: Any
    """The thread that entered the block, or a weak reference to the asyncio task."""
    block: Any
    frame: FrameKey
    """The stack frame that entered the block."""


def find_exiting_block(
    blocks: Sequence[OpenBlock], frame: FrameKey, *predicates: Callable[[OpenBlock], bool]
) -> OpenBlock:
    """Choose the block that is being exited, if the same object has been entered several times.

    A `with` statement enters and exits in the same frame, even if its generator continues in another thread,
    or is finalized by a thread that has a block of its own. The blocks of `frame` therefore come first. Next
    come those that match each of the predicates in turn, and then all blocks. The newest match wins.
    """
    for predicate in (lambda block: block.frame == frame, *predicates):
        matches = [block for block in blocks if predicate(block)]
        if matches:
            return matches[-1]
    return blocks[-1]
