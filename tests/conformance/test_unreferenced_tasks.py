"""The garbage collector never destroys an asyncio task that waits in `coord.aio`.

Each check starts a task that the program does not store, and runs the collector while the task waits.
"""

from __future__ import annotations

import asyncio
import gc
import threading
import weakref
from contextlib import AsyncExitStack, nullcontext

import pytest

from coord import aio
from coord.recipes import Queue
from tests.conformance import adapters
from tests.conformance.scene import Scene, open_world
from tests.conformance.test_finalizers import BLOCKS
from tests.conformance.waiting_calls import WAITING_CALLS
from tests.support.waiting import WAIT_SECONDS

SYNCHRONOUS_BLOCKS = ("LiveSession.guard", "Client.watch")
"""These blocks use a plain `with`, which never suspends the task."""


@pytest.fixture(scope="module")
def world():
    with open_world() as world:
        yield world


@pytest.fixture(autouse=True)
def _keep_objects_young():
    """Disable automatic collections, so that a quick collection of generation 0 covers a check's objects."""
    gc.disable()
    yield
    gc.enable()


@pytest.mark.sampled
@pytest.mark.parametrize("call", WAITING_CALLS, ids=lambda call: call.name)
def test_a_task_survives_in_a_waiting_call(world, call):
    with Scene(world, call.adapter, "asyncio") as scene:
        peers = [scene.occupy()] if call.occupy else []
        actor = scene.start_waiting("make_call", call=call, args=(), keywords={})
        assert not actor.entries
        actor.collect_without_reference()
        assert not actor.done, actor
        scene.stop(*peers)
        scene.peer(call.allow)
        scene.run_until(lambda: actor.entries, "the result of the call")


def _collect_at_next_wait(scene):
    """Block the trio thread, and so every call, until the current task waits and the collector has run."""
    collected = threading.Event()
    scene.portal.post(lambda: collected.wait(WAIT_SECONDS))
    loop = asyncio.get_running_loop()
    # The second iteration lets a cancelled task begin its next wait.
    loop.call_soon(loop.call_soon, lambda: (gc.collect(0), collected.set()))


def _assert_finishes(scene, program):
    finished, zk = [], scene.client.zk

    def start():
        task = scene.flavor.loop.create_task(program(zk))
        task.add_done_callback(finished.append)
        weakref.finalize(task, finished.append, None)

    scene.flavor.loop.call_soon_threadsafe(start)
    scene.run_until(lambda: finished, "the end of the task")
    assert finished[0] is not None, "the garbage collector has destroyed the task"
    finished.pop().result()


@pytest.mark.sampled
@pytest.mark.parametrize("moment", ["entering", "leaving"])
@pytest.mark.parametrize("name", [name for name in BLOCKS if name not in SYNCHRONOUS_BLOCKS])
def test_a_task_survives_at_both_ends_of_a_block(world, name, moment):
    async def use(value):
        *outer_steps, last_step = BLOCKS[name]
        async with AsyncExitStack() as stack:
            for step in outer_steps:
                value = await stack.enter_async_context(step(aio, value, scene.path))
            manager = last_step(aio, value, scene.path)
            if moment == "entering":
                _collect_at_next_wait(scene)
            async with manager:
                if moment == "leaving":
                    _collect_at_next_wait(scene)

    with Scene(world, adapters.Lock, "asyncio") as scene:
        if name in ("Queue.take", "Item.consume"):
            scene.portal.call(Queue(world.zk, scene.path).put, b"job")
        _assert_finishes(scene, use)


@pytest.mark.parametrize("is_cancelled", [False, True], ids=["pending", "cancelled"])
@pytest.mark.parametrize("kind", ["request", "event", "recipe"])
def test_a_task_survives_in_other_calls(world, kind, is_cancelled):
    """Requests and events use the fast path. A cancelled task waits again, until its call has ended."""

    async def use(zk):
        async with zk.add_watch(scene.path) as events:
            calls = {
                "request": lambda: zk.exists(scene.path),
                "event": lambda: anext(events),
                "recipe": aio.Counter(zk, f"{scene.root}/counter").value,
            }
            if is_cancelled:
                asyncio.current_task().cancel()
            _collect_at_next_wait(scene)
            scene.portal.submit(world.zk.create, scene.path)
            with pytest.raises(asyncio.CancelledError) if is_cancelled else nullcontext():
                await calls[kind]()

    with Scene(world, adapters.Lock, "asyncio") as scene:
        _assert_finishes(scene, use)
