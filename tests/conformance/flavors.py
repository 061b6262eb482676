"""One driver for each API flavor: trio, asyncio and threads.

A driver runs a program as an `Actor`: a trio task, an asyncio task or a thread. The checks run in the test's
own thread. They observe and steer an actor through the methods that all three have in common.

Synopsis::

    actor = flavor.start(adapters.Lock, "use", zk, "/lock", {})
    wait_until(lambda: actor.entries)
    actor.leave()
"""

from __future__ import annotations

import asyncio
import gc
import re
import sys
import threading
from contextlib import asynccontextmanager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any
from weakref import ref

import trio

import coord
import recipes
from coord import aio, blocking
from coord.testing.scene import TIMEOUT_SECONDS
from tests.conformance import adapters, base_adapters, readers
from tests.support.waiting import WAIT_SECONDS

current_actor = ContextVar("current_actor", default=None)
"""The actor that the current code works for."""


@dataclass
class Entry:
    """One execution of a block's body, or of the function that a recipe calls."""

    handle: Any
    """What the recipe passed to the body, such as a grant."""
    was_lost: bool
    """Whether the handle was already lost when the body started."""
    release: Any
    """The event that ends the body."""
    running: bool = True


class Actor:
    """A running program, and a record of what has happened to it."""

    def __init__(self, flavor):
        self.flavor = flavor
        self.entries = []
        self.states = []
        """For each state that a watch has delivered, whether it shows the change."""
        self.done = False
        self.error = None
        self.fault_at_request = None

    def __repr__(self):
        state = f"ended with {self.error!r}" if self.done else "running"
        fault = f", fault at request {self.fault_at_request}" if self.fault_at_request else ""
        return (
            f"<{self.flavor.name} actor, {state}, {len(self.entries)} entries, states {self.states}{fault}>"
        )

    def record(self, handle):
        """Called by the program at the start of a body."""
        entry = Entry(handle, getattr(handle, "lost", False), self.flavor.Event())
        self.entries.append(entry)
        return entry

    def leave(self):
        """Let the bodies that are running return."""
        for entry in list(self.entries):
            self.flavor.set(entry.release)

    def stop(self):
        """Cancel the program. Call it repeatedly until the actor is `done`, because a thread may be between
        two calls to coord."""
        raise NotImplementedError  # each flavor's actor overrides this

    @contextmanager
    def _running(self):
        current_actor.set(self)
        try:
            yield
        except BaseException as error:
            self.error = error
        finally:
            self.done = True


class Flavor:
    """The defaults for a driver. Actors of all flavors use the trio loop and the clock of `portal`."""

    adapters = adapters

    def __init__(self, portal):
        self.portal = portal

    def start(self, adapter, program, zk, path, options):
        """Run the method with the name `program` of the class `adapter`, in this flavor."""
        own = self.translated(adapter)
        return self.Actor(self, lambda actor: getattr(own(self.api, zk, path, actor, options), program)())

    def translated(self, adapter):
        """Return this flavor's version of the class `adapter`."""
        return adapter

    def settle(self):
        """Let the actors react to everything that has reached them, as far as this can be observed."""

    def stallable(self):
        """The block in which actors must start if they are going to be stalled."""
        return nullcontext()

    def close(self):
        """Release the driver's own resources."""


# -- trio -----------------------------------------------------------------------------------------------


class TrioActor(Actor):
    def __init__(self, flavor, program):
        super().__init__(flavor)
        self._scope = trio.CancelScope()
        flavor.portal.submit(self._run, program)

    async def _run(self, program):
        with self._running(), self._scope:
            await program(self)

    @asynccontextmanager
    async def timeout(self, seconds=TIMEOUT_SECONDS):
        with trio.move_on_after(seconds):
            yield

    def expire_timeout(self):
        """Nothing to do: the timeout expires when virtual time passes."""

    def stop(self):
        self.flavor.portal.post(self._scope.cancel)


class Trio(Flavor):
    name = "trio"
    api = SimpleNamespace(
        connect=coord.connect,
        LazyClient=coord.LazyClient,
        **{name: getattr(recipes, name) for name in recipes.__all__},
    )
    Actor = TrioActor
    Event = trio.Event

    def set(self, event):
        self.portal.post(event.set)


# -- asyncio --------------------------------------------------------------------------------------------


class AsyncioActor(Actor):
    def __init__(self, flavor, program):
        super().__init__(flavor)
        self._timeout = None
        flavor.loop.call_soon_threadsafe(self._start, program)

    def _start(self, program):
        self._task = self.flavor.loop.create_task(self._run(program))
        self._task.add_done_callback(lambda _: setattr(self, "done", True))  # if it is cancelled early

    async def _run(self, program):
        with self._running():
            await program(self)

    @asynccontextmanager
    async def timeout(self, seconds=TIMEOUT_SECONDS):
        try:
            async with asyncio.timeout(None) as self._timeout:
                yield
        except TimeoutError:
            if not self._timeout.expired():
                raise
        finally:
            self._timeout = None

    def expire_timeout(self):
        """Asyncio's timeouts use real time, so the check decides when one expires."""
        self.flavor.loop.call_soon_threadsafe(lambda: self._timeout and self._timeout.reschedule(0))

    def stop(self):
        self.flavor.loop.call_soon_threadsafe(lambda: self._task.cancel())  # `_start` runs before this

    def collect_without_reference(self):
        """Collect the youngest generation while this actor does not refer to its task."""
        task = ref(self._task)
        del self._task
        gc.collect(0)
        self._task = task()


class Asyncio(Flavor):
    name = "asyncio"
    api = aio
    Actor = AsyncioActor
    Event = asyncio.Event

    def __init__(self, portal):
        super().__init__(portal)
        self.loop = asyncio.new_event_loop()
        self._stalled = False
        self._thread = threading.Thread(target=self.loop.run_forever, name="conformance loop", daemon=True)
        self._thread.start()

    def set(self, event):
        self.loop.call_soon_threadsafe(event.set)

    def settle(self):
        async def iterate():
            for _ in range(8):  # a result or a cancellation needs up to four iterations to reach its task
                await asyncio.sleep(0)

        if not self._stalled:
            asyncio.run_coroutine_threadsafe(iterate(), self.loop).result(WAIT_SECONDS)

    @contextmanager
    def stalled(self):
        """Block the event loop, as a busy task does."""
        blocked, resumed = threading.Event(), threading.Event()
        self.loop.call_soon_threadsafe(lambda: (blocked.set(), resumed.wait()))
        self._stalled = True
        try:
            assert blocked.wait(WAIT_SECONDS), "the event loop did not run the blocking callback"
            yield
        finally:
            self._stalled = False
            resumed.set()

    def close(self):
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(WAIT_SECONDS)
        self.loop.close()


# -- threads --------------------------------------------------------------------------------------------


def without_async(source):
    return re.sub(r"\b(async |await |a(?=next\()|async(?=contextmanager\b))", "", source)


@cache
def _blocking_adapters():
    """The adapters as a user would write them for threads: the same source without `async` and `await`."""
    module = ModuleType(f"{adapters.__name__}_for_threads")
    for file in (base_adapters.__file__, adapters.__file__, readers.__file__):
        source = Path(file).read_text(encoding="utf-8")
        source = re.sub(rf"from {base_adapters.__name__} import .*", "", source)  # they share one namespace
        exec(compile(without_async(source), file, "exec", dont_inherit=True), vars(module))
    return module


class ThreadActor(Actor):
    def __init__(self, flavor, program):
        super().__init__(flavor)
        threading.Thread(target=self._run, args=(program,), name="conformance actor", daemon=True).start()

    def _run(self, program):
        with self._running():
            program(self)

    def timeout(self, seconds=TIMEOUT_SECONDS):
        return blocking.move_on_after(seconds)

    def expire_timeout(self):
        """Nothing to do: the timeout expires when virtual time passes."""

    def stop(self):
        """A thread cannot be cancelled, so this ends its bodies and cancels its calls, as Ctrl-C would."""
        self.leave()
        self.flavor.portal.post(self._cancel_calls)

    def _cancel_calls(self):
        for call in list(self.flavor.portal._task_calls):
            if call.context.get(current_actor) is self:
                call.cancel_in_trio()


class Threads(Flavor):
    name = "threads"
    api = blocking
    Actor = ThreadActor
    Event = threading.Event

    def __init__(self, portal):
        super().__init__(portal)
        self.adapters = _blocking_adapters()
        self._resumed = None

    def translated(self, adapter):
        return getattr(self.adapters, adapter.__name__)

    def set(self, event):
        event.set()

    @contextmanager
    def stallable(self):
        """Threads that start in this block can be `stalled`. They run slowly, so this is not the default."""
        before = threading.getprofile()
        threading.setprofile(self._wait_while_stalled)
        try:
            yield
        finally:
            threading.setprofile(before)

    @contextmanager
    def stalled(self):
        """Suspend the `stallable` threads at their next function call, as a slow signal handler does."""
        self._resumed = threading.Event()
        try:
            yield
        finally:
            self._resumed.set()
            self._resumed = None

    def _wait_while_stalled(self, frame, event, argument):
        if (resumed := self._resumed) is not None:
            sys.setprofile(None)
            resumed.wait()


FLAVORS = {flavor.name: flavor for flavor in (Trio, Asyncio, Threads)}
