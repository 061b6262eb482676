"""Implements `coord.aio`: awaitable calls, `async with` blocks and async iterators over trio objects.

The real client and recipes run in a background trio thread, the *portal*, which any number of event loops can
share. This module forwards calls on their wrappers (*proxies*) and propagates cancellation both ways:

- If a waiting asyncio task is cancelled, its trio task is cancelled, too. The asyncio task continues only
  after the trio task has ended.
- If an `async with` block loses its *grant* (its lock or leadership), its task is cancelled as by
  `asyncio.timeout`, but repeatedly. At the end of the block, these cancellations are withdrawn, and an error
  such as `LockLost` is raised instead. Cancellations from other sources always propagate.
- If a coroutine is discarded by the garbage collector or because its loop was closed, its pending call is
  cancelled and its grants are released, without waiting. To make that possible, only the event loop keeps a
  task alive while its call is pending.
- A user's async callback, as in `Election.run`, runs as a task in the caller's loop and context. When trio
  cancels it, the task is cancelled, repeatedly if its grant was lost, and trio waits for it to end.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import sys
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Generic, TypeVar
from weakref import ref

from coord import Client, Events
from coord.bridge import asyncio_calls
from coord.bridge.asyncio_calls import Mailbox, mailbox_of
from coord.bridge.asyncio_cancel import RepeatedCancel, Stopped, check_entered_in_body_task
from coord.bridge.block import (
    Block,
    ContextManager,
    FrameKey,
    OpenBlock,
    ensure_grants,
    find_exiting_block,
    key_of,
)
from coord.bridge.callback import AwaitedCallback, grant_of_item
from coord.bridge.calls import CallFuture, TaskCall
from coord.bridge.docstrings import FOR_ASYNCIO
from coord.bridge.fast_path import keyword_checker
from coord.bridge.iterables import fetch_query_sets
from coord.bridge.portal import Portal
from coord.bridge.proxy import (
    END,
    NEXT_EVENT_METHODS,
    RECEIVE_METHODS,
    Proxy,
    Side,
    close_in_background,
    is_close_method,
    keep_unread,
    next_value,
    return_self,
    take_unread,
)
from coord.internal.api.callbacks import NotStarted, call_async, check_async
from coord.internal.api.proxy_markers import delivers_results_first, holds_grant, outlasts_stop_requests
from coord.internal.api.usage_hints import WITH_HINT
from coord.recipes.base.exit_status import in_job, is_deliberate_exit

T = TypeVar("T")


def _current_mailbox() -> Mailbox:
    return mailbox_of(asyncio.get_running_loop())


def _running_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # this thread runs no event loop
        return None


def _current_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    if task is None:
        raise RuntimeError("coord.aio can be used only inside an asyncio task")
    return task


# -- calls --------------------------------------------------------------------------------------------


async def wait_until_done(
    future: CallFuture[Any], cancel: Callable[[], object], was_withdrawn: Callable[[], bool] = lambda: False
) -> None:
    """Wait until `future` is done. This always yields to the event loop, so that a result does not overtake
    a cancellation that the trio thread has sent earlier.

    If this task is cancelled, call `cancel`, keep waiting, and raise the cancellation afterwards. A
    cancellation is ignored if `was_withdrawn` returns true.
    """
    mailbox = _current_mailbox()
    cancelled = None
    is_done = False
    while not is_done:
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        future.add_done_callback(_waker(mailbox, waiter))
        mailbox.retain(waiter)
        try:
            await waiter
        except asyncio.CancelledError as error:
            if not was_withdrawn():
                cancelled = error
                cancel()
        except GeneratorExit:
            cancel()
            raise
        finally:
            mailbox.discard(waiter)
        is_done = future.done()
    if cancelled is not None:
        raise cancelled


def _waker(mailbox: Mailbox, waiter: asyncio.Future[None]) -> Callable[[object], object]:
    waiter_ref = ref(waiter)

    def wake() -> None:
        alive = waiter_ref()
        if alive is not None and not alive.done():
            alive.set_result(None)

    return lambda _: mailbox.put(wake)


async def call(
    portal: Portal, fn: Callable[[], Awaitable[T]], call_name: str = "call", channel: Proxy | None = None
) -> T:
    """Await ``fn()`` in the trio thread. If `fn` receives a value from `channel` and this task is cancelled,
    the value is kept for the next receiver."""
    portal.check_may_block(call_name)
    task_call = portal.submit(fn)
    try:
        await wait_until_done(task_call, task_call.cancel)
    except asyncio.CancelledError:
        if channel is not None:
            keep_unread(channel, task_call)
        raise
    return task_call.result()


# -- blocks -------------------------------------------------------------------------------------------


class AsyncioBlock(Generic[T]):
    """An asyncio context manager around the trio context manager that `open_manager` creates."""

    def __init__(self, portal: Portal, open_manager: Callable[[], ContextManager[T]]) -> None:
        self._portal = portal
        task = _current_task()
        self._task = ref(task)
        self._mailbox = _current_mailbox()
        self._block: Block[T] = Block(portal, open_manager, owner=self._task, on_lost=self._notify_loss)
        self._cancels_before = task.cancelling()  # cancel requests that were pending before the block
        self._in_body = False
        self._lost = False
        self._repeated_cancel: RepeatedCancel | None = None  # set once the grant is lost

    # -- losing the grant -----------------------------------------------------------------------------

    def _notify_loss(self) -> None:
        """Runs in the trio thread."""
        if not self._mailbox.put(self._lose):
            self._block.exit(asyncio.CancelledError())  # the loop is closed, so no body is running

    def _lose(self) -> None:
        self._lost = True
        if self._in_body and delivers_results_first.of(type(self._block.enter_future.result())):
            asyncio.get_running_loop().call_soon(self._cancel_body)  # after a task that is already woken
        else:
            self._cancel_body()

    def _cancel_body(self) -> None:
        task = self._task()
        if self._in_body and self._lost and self._repeated_cancel is None and task is not None:
            self._repeated_cancel = RepeatedCancel(task, "the block's grant was lost")

    def _begin_body(self) -> None:
        self._in_body = True
        self._block.caller.mark_entered()  # for the recipes' deadlock detection
        self._cancel_body()  # in case the grant is already lost

    def _end_body(self, error: BaseException | None) -> BaseException | None:
        """Withdraw our cancellations. Return the body's exception, or None if only they caused it."""
        self._in_body = False
        if self._repeated_cancel is None:
            return error
        if isinstance(error, Stopped):
            error = asyncio.CancelledError(*error.args)
        # Another source has cancelled the task, too.
        if self._repeated_cancel.withdraw() > self._cancels_before:
            return error
        return None if isinstance(error, asyncio.CancelledError) else error

    def _cancellation_was_withdrawn(self) -> bool:
        task = self._task()
        return (
            self._repeated_cancel is not None
            and task is not None
            and task.cancelling() <= self._cancels_before
        )

    # -- entering and exiting with a wait -------------------------------------------------------------

    async def __aenter__(self) -> T:
        self._portal.check_may_block("entering a block")
        entering = self._block.enter()
        try:
            await wait_until_done(entering, entering.cancel)
            value = entering.result()
            ensure_grants(value)  # a busy event loop may have delayed this task
        except GeneratorExit:
            raise
        except BaseException as error:
            entering.cancel()
            # A cancellation during the next wait replaces an ordinary error, but not a BaseException.
            is_cancelled = not isinstance(error, Exception)
            await wait_until_done(self._block.task, entering.cancel, lambda: is_cancelled)
            raise
        self._begin_body()
        return value

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        body_error = self._end_body(error)
        if self._portal.is_forked:
            return False  # in a forked child: the block belongs to the parent
        if self._portal.caller_must_not_wait or _running_task() is None:  # the coroutine is being discarded
            self._block.exit_in_background(body_error)
            return False
        task_call = self._block.exit(body_error)
        await wait_until_done(task_call, task_call.cancel, self._cancellation_was_withdrawn)
        handled = _exit_result(task_call, error)
        if body_error is not None and isinstance(error, Stopped) and not handled:
            raise body_error
        return handled

    # -- entering and exiting without a wait ----------------------------------------------------------

    def __enter__(self) -> T:
        """Enter a synchronous context manager, which never waits."""
        self._portal.check_may_block("entering a block")
        value = self._block.enter().result()
        self._begin_body()
        return value

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        body_error = self._end_body(error)
        if self._portal.is_forked:
            return False
        if self._portal.caller_must_not_wait:
            self._block.exit_in_background(body_error)
            return False
        return _exit_result(self._block.exit(body_error), error)


def _exit_result(task_call: TaskCall[bool], error: BaseException | None) -> bool:
    """Return whether the trio context manager suppressed `error`, or raise the new error that it raised."""
    try:
        return task_call.result() and error is not None
    except BaseException as other:
        if other is error:
            return False
        raise


# -- proxy members ------------------------------------------------------------------------------------


class AsyncioSide(Side):
    name = "coord.aio"
    context_manager_type = "AbstractAsyncContextManager"
    reworded = FOR_ASYNCIO

    def wrap_async_method(self, name: str, original: Callable[..., Any]) -> Callable[..., Any]:
        # If the method is a single request or a wait for an event, one of these runs it without a trio task.
        make_request = Client.SINGLES.get(original)
        next_event = NEXT_EVENT_METHODS.get(original)
        accepts_keywords = keyword_checker(make_request)
        closes = is_close_method(original)

        async def method(self: Proxy, *args: Any, **kwargs: Any) -> Any:
            if closes and close_in_background(self):
                return None
            self._check_usable()
            channel = self if name in RECEIVE_METHODS else None
            if channel is not None and (unread := take_unread(channel)) is not END:
                return unread
            await fetch_query_sets(args, kwargs)
            real_args, real_kwargs = self._factory.unwrap_arguments(self._portal, original, args, kwargs)
            if make_request and accepts_keywords(kwargs):
                request = make_request(self._real, *real_args, **real_kwargs)
                return await asyncio_calls.run_fast_call(self._portal, request, name)
            if next_event:
                event = next_event(self._real, *real_args, **real_kwargs)
                return await asyncio_calls.receive_event(self._portal, event, name)
            fn = functools.partial(getattr(self._real, name), *real_args, **real_kwargs)
            return self._factory.wrap(self._portal, await call(self._portal, fn, name, channel))

        return method

    def mark_unentered(self, proxy: Proxy) -> None:
        if isinstance(proxy, AsyncioClientMixin):
            client_class: type = type(proxy)
            proxy.__class__ = _unentered_class(client_class)

    def block_members(self, *, is_async: bool) -> dict[str, Any]:
        if is_async:
            return {"__aenter__": _aenter, "__aexit__": _aexit, **WITH_HINT}
        return {"__enter__": _enter, "__exit__": _exit}

    def iterator_members(self) -> dict[str, Callable[..., Any]]:
        return {"__aiter__": return_self, "__anext__": _anext}

    def callback_factory(
        self, portal: Portal, fn: Callable[..., Any]
    ) -> Callable[[list[Any]], AwaitedCallback]:
        check_async(fn, self.name)
        return functools.partial(_AsyncioCallback, portal, fn, _current_mailbox(), contextvars.copy_context())


async def _aenter(self: Proxy) -> Any:
    self._refresh_binding()
    if holds_grant.of(type(self._real)):
        check_entered_in_body_task(sys._getframe(1))
    block: AsyncioBlock[Any] = AsyncioBlock(self._portal, lambda: self._real)
    frame = key_of(sys._getframe(1))
    return _register_block(self, block, await block.__aenter__(), frame)


async def _aexit(
    self: Proxy, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
) -> bool:
    return await _pop_exiting_block(self, key_of(sys._getframe(1))).__aexit__(kind, error, trace)


def _enter(self: Proxy) -> Any:
    self._refresh_binding()
    block: AsyncioBlock[Any] = AsyncioBlock(self._portal, lambda: self._real)
    return _register_block(self, block, block.__enter__(), key_of(sys._getframe(1)))


def _exit(
    self: Proxy, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
) -> bool:
    return _pop_exiting_block(self, key_of(sys._getframe(1))).__exit__(kind, error, trace)


def _register_block(self: Proxy, block: AsyncioBlock[Any], value: Any, frame: FrameKey) -> Any:
    self._blocks.append(OpenBlock(ref(_current_task()), block, frame))
    if not self._entered:
        self._entered = True
        self.__class__ = getattr(self, "_entered_class", type(self))  # see `_unentered_class`
    return self if value is self._real else self._factory.wrap(self._portal, value)


def _pop_exiting_block(self: Proxy, frame: FrameKey) -> AsyncioBlock[Any]:
    """Remove and return the proxy's block that is being exited. Another task may have entered it, for example
    if it is in an async generator that this task is closing."""
    if not self._blocks:
        raise RuntimeError(f"{self!r} was not entered")
    task = _running_task()
    blocks = self._blocks[:]  # a finalizer may exit another block at any moment
    open_block = find_exiting_block(blocks, frame, lambda candidate: candidate.owner() is task)
    self._blocks.remove(open_block)
    block: AsyncioBlock[Any] = open_block.block
    return block


async def _anext(self: Proxy) -> Any:
    self._refresh_binding()
    if isinstance(self._real, Events):
        return await asyncio_calls.receive_event(self._portal, self._real._next(), "anext()")
    if (unread := take_unread(self)) is not END:
        return unread
    value = await call(self._portal, functools.partial(next_value, self._real), "anext()", self)
    if value is END:
        raise StopAsyncIteration
    return self._factory.wrap(self._portal, value)


class AsyncioClientMixin(Proxy):
    __slots__ = ()

    def _check_usable(self) -> None:
        self._refresh_binding()
        if not self._entered:
            raise RuntimeError("the client is not connected yet: use `async with connect(…) as zk:`")


@functools.cache
def _unentered_class(client_class: Any) -> Any:
    """Return the class of a client until it is entered. Python's error for ``await connect(…)`` quotes its
    name. An `__await__` method cannot give that advice, because frameworks await whatever has one."""
    members = {
        "__slots__": (),
        "__module__": client_class.__module__,
        "__qualname__": client_class.__qualname__,
        "__doc__": client_class.__doc__,
        "_entered_class": client_class,
    }
    return type(f"{client_class.__name__} (use `async with connect(…) as zk:`)", (client_class,), members)


class _AsyncioCallback(AwaitedCallback):
    """One call of a user's async function, which runs as an asyncio task while trio waits for it."""

    def __init__(
        self,
        portal: Portal,
        fn: Callable[..., Any],
        mailbox: Mailbox,
        context: contextvars.Context,
        args: list[Any],
    ) -> None:
        super().__init__(portal, fn)
        self._fn = fn
        self._args = args
        self._mailbox = mailbox
        self._context = context
        self._task: asyncio.Task[Any] | None = None
        self._repeated_cancel: RepeatedCancel | None = None
        self._has_item = grant_of_item(args) is not None
        originals = (getattr(argument, "_real", None) for argument in args)
        self._has_job_run = any(outlasts_stop_requests.of(type(original)) for original in originals)
        self._was_cut = False  # whether the task was still running when it was cancelled
        self._exit: SystemExit | None = None

    async def run(self) -> Any:
        if not self._mailbox.put(self._start):
            kind = NotStarted if self._has_item else RuntimeError
            raise kind(f"{self._fn!r} cannot run: its event loop is closed")
        cancelled = await self.wait_until_ended()
        if cancelled is not None and (self._task is None or not self._task.done()):
            raise cancelled  # the loop is closed, or the process is exiting
        try:
            return self._outcome(cancelled)
        finally:
            # Their tracebacks refer to this object, and keep the function's variables.
            self._task = None
            self._exit = None

    def _outcome(self, cancelled: BaseException | None) -> Any:
        assert self._task is not None
        if cancelled is not None and (self._task.cancelled() or isinstance(self._task.exception(), Stopped)):
            raise cancelled
        result = self._outcome_of_item() if self._has_item else self._task.result()
        is_recorded = self._has_item or in_job.get()
        if cancelled is not None and self._was_cut and is_recorded:
            raise cancelled  # it has caught its cancellation, and may be incomplete
        if self._exit is not None:
            raise self._exit
        return result

    def _outcome_of_item(self) -> Any:
        assert self._task is not None
        try:
            return self._task.result()
        except asyncio.CancelledError as error:  # it would end `Queue.run` as if that had been cancelled
            raise RuntimeError(f"{self.name} was cancelled, but not by coord") from error

    def stop(self) -> None:
        if not self._mailbox.put(self._cancel):
            self.ended.set()  # the loop is closed, so the task no longer runs

    # -- in the event loop ----------------------------------------------------------------------------

    def _start(self) -> None:
        loop = asyncio.get_running_loop()
        self._task = loop.create_task(self._await_callback(), context=self._context.copy())
        self._task.add_done_callback(self._on_task_done)

    async def _await_callback(self) -> Any:
        self.on_start(self._args, ref(_current_task()))
        try:
            return await call_async(self._fn, *self._args)
        except SystemExit as system_exit:
            if not ((self._has_item or self._has_job_run) and is_deliberate_exit(system_exit)):
                raise
            self._exit = system_exit  # it is the outcome of the item or run, but would end the event loop
            return None

    def _cancel(self) -> None:
        task = self._task
        if task is None:  # it has ended, and trio has taken its outcome
            return
        self._was_cut = not task.done()
        if any(getattr(argument, "lost", False) for argument in self._args):
            self._repeated_cancel = RepeatedCancel(task, "the function's grant was lost")
        else:
            task.cancel("cancelled by trio")

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        if self._repeated_cancel is not None:
            self._repeated_cancel.withdraw()
        self.notify_ended()
