"""Runs an async generator in one trio task, while a thread or an asyncio task asks for its values.

Each call into the portal has its own task. A generator that yields inside a lock or a nursery keeps cancel
scopes open between its steps, and these belong to the task that entered them.

- The generator runs only while a caller waits for its next value.
- If one of its own scopes was cancelled between two steps, for example because its lock was lost, the next
  step raises that cancellation at the `yield`. The generator thus produces no value without its lock.
- A cancelled step ends the generator, as in trio, so that nothing continues in the background. Later steps
  raise `ClosedResourceError`, because the values are incomplete.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Any, Final

import trio

from coord.bridge.calls import TaskCall
from coord.bridge.portal import Portal
from coord.internal.api.proxy_markers import internal_members


@internal_members("abandon", "ended", "generator", "lose_grants", "task")
class GeneratorTask:
    """An iterator over the values of an async generator. Closing it releases what the generator holds."""

    task: TaskCall[None]
    """The first step starts it, so that the generator sees the context of that step's caller."""

    def __init__(self, portal: Portal, generator: AsyncGenerator[Any, None]) -> None:
        self.generator: Final = generator
        self.ended = trio.Event()
        self._portal = portal
        self._scope = trio.CancelScope()
        self._wakeup = trio.Event()  # set to request a step, or to close the generator
        self._step_done: trio.Event | None = None  # exists while a caller waits for a step
        self._has_started = False
        self._closed = False
        self._value: Any = None
        self._error: BaseException | None = None  # kept until a caller has received it

    def __repr__(self) -> str:
        return repr(self.generator)

    def __aiter__(self) -> GeneratorTask:
        return self

    async def __anext__(self) -> Any:
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._step_done is not None:
            raise RuntimeError(f"{self!r} is already running: use it in one thread or task at a time")
        if not (self.ended.is_set() or self._closed):
            await self._step()
        if not (self.ended.is_set() or self._closed):
            value, self._value = self._value, None
            return value
        self._raise_error()
        if self._scope.cancel_called:
            raise trio.ClosedResourceError(
                f"{self!r} cannot continue, because a wait for its next value was cancelled or timed out: "
                "call its method again"
            )
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """End the generator, and wait until it has released what it holds."""
        self.abandon()
        if self._has_started:
            await self._wait_or_cancel(self.ended)
            self._raise_error()

    def abandon(self) -> None:
        """Begin to close the generator. The portal also calls this when it closes."""
        self._closed = True
        self._wakeup.set()
        if self._step_done is not None:
            self._scope.cancel(reason="the generator is closed")

    def lose_grants(self) -> None:
        """Do nothing: a closing portal marks the generator's grants as lost through their client."""

    # -- in the caller's trio task --------------------------------------------------------------------

    async def _step(self) -> None:
        if not self._has_started:
            self._start()
        self._step_done = trio.Event()
        self._wakeup.set()
        try:
            await self._wait_or_cancel(self._step_done)
        finally:
            self._step_done = None

    def _start(self) -> None:
        if self._portal.closing:
            raise self._portal.closed_error()
        self._has_started = True
        self.task = TaskCall(self._portal, self._run)
        self._portal.blocks[self] = None
        self._portal.spawn_task(self.task)

    async def _wait_or_cancel(self, event: trio.Event) -> None:
        """Wait for `event`. If the caller is cancelled first, cancel the generator and wait for its end."""
        try:
            await event.wait()
        except trio.Cancelled:
            if event.is_set():
                return  # the cancellation came too late, and the value must not be lost
            self._scope.cancel(reason="the caller has given up")
            with trio.CancelScope(shield=True):
                await self.ended.wait()
            self._raise_error()
            raise

    def _raise_error(self) -> None:
        error, self._error = self._error, None
        if error is not None:
            raise error

    # -- in the generator's task ----------------------------------------------------------------------

    async def _run(self) -> None:
        try:
            with self._scope:
                try:
                    await self._serve_steps()
                finally:
                    await self._close_generator()
        except StopAsyncIteration:
            pass
        except BaseException as error:
            self._error = error
        finally:
            del self._portal.blocks[self]
            self.ended.set()
            if self._step_done is not None:
                self._step_done.set()

    async def _serve_steps(self) -> None:
        while True:
            with trio.CancelScope(shield=True):  # the caller may still rely on what the generator holds
                await self._wakeup.wait()
            self._wakeup = trio.Event()
            if self._closed or self._scope.cancel_called:
                return
            self._value = await self._advance()
            if self._scope.cancel_called:
                return
            assert self._step_done is not None
            self._step_done.set()

    async def _advance(self) -> Any:
        try:
            await trio.lowlevel.checkpoint_if_cancelled()
        except trio.Cancelled as cancelled:
            cancellation = cancelled
        else:
            return await anext(self.generator)
        return await self.generator.athrow(cancellation)

    async def _close_generator(self) -> None:
        try:
            await self.generator.aclose()
        except* GeneratorExit:  # a nursery in the generator wraps it in a group
            pass
