"""A finalizer can exit or close everything in `coord.blocking` and `coord.aio`, without waiting.

Each check abandons a generator, a coroutine or an object with `__del__`, and runs the garbage collector at a
place where a wait for the trio thread would never end. What was held must then be released, although no
virtual time passes.
"""

from __future__ import annotations

import ast
import asyncio
import gc
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

import coord
from coord import aio, blocking
from tests.conformance import adapters
from tests.conformance.scene import Scene, open_world
from tests.support.waiting import WAIT_SECONDS, wait_until


def _lock(api, zk, path):
    return api.Lock(zk, path)


def _multi_lock(api, zk, path):
    return api.MultiLock(api.Lock(zk, path), api.Lock(zk, f"{path}-second"))


def _cache(api, zk, path):
    return api.Cache(zk, path)


def _config(api, zk, path):
    return api.watch_config(zk, path, default=0)


def _take(api, zk, path):
    return api.Queue(zk, path).take()


def _register(api, zk, path):
    return api.Discovery(zk, path).register(api.ServiceInstance("web", "host"))


def _connect(api, zk, path):
    return api.connect(zk.hosts)


def _lazy_client(api, zk, path):
    return api.LazyClient(zk.hosts)


def _own_lock(api, client, path):
    return api.Lock(client, path)


BLOCKS = {
    "connect": [_connect, _own_lock],
    "Client": [_connect],
    "LazyClient": [_lazy_client, _own_lock],
    "LiveSession.guard": [lambda api, zk, path: zk.session.guard()],
    "Client.watch": [lambda api, zk, path: zk.watch()],
    "Client.add_watch": [lambda api, zk, path: zk.add_watch(path)],
    "Client.watch_data": [lambda api, zk, path: zk.watch_data(path)],
    "Client.watch_children": [lambda api, zk, path: zk.watch_children(path)],
    "Client.transaction": [lambda api, zk, path: zk.transaction()],
    "Lock": [_lock],
    "Lock.acquire": [lambda api, zk, path: api.Lock(zk, path).acquire(timeout=5)],
    "Lock.watch_holders": [lambda api, zk, path: api.Lock(zk, path).watch_holders()],
    "Grant.transaction": [_lock, lambda api, grant, path: grant.transaction()],
    "MultiLock": [_multi_lock],
    "MultiLock.acquire": [lambda api, zk, path: _multi_lock(api, zk, path).acquire()],
    "ReadWriteLock.read": [lambda api, zk, path: api.ReadWriteLock(zk, path).read],
    "ReadWriteLock.write": [lambda api, zk, path: api.ReadWriteLock(zk, path).write],
    "Semaphore": [lambda api, zk, path: api.Semaphore(zk, path, 2)],
    "Semaphore.acquire": [lambda api, zk, path: api.Semaphore(zk, path, 2).acquire(2)],
    "Election.lead": [lambda api, zk, path: api.Election(zk, path).lead()],
    "Election.observe": [lambda api, zk, path: api.Election(zk, path).observe()],
    "Once.turn": [lambda api, zk, path: api.Once(zk, path).turn("monday")],
    "DoubleBarrier": [lambda api, zk, path: api.DoubleBarrier(zk, path, 1, layout=api.KAZOO)],
    "DoubleBarrier.enter": [lambda api, zk, path: api.DoubleBarrier(zk, path, 1, layout=api.KAZOO).enter()],
    "CyclicBarrier": [lambda api, zk, path: api.CyclicBarrier(zk, path, 1)],
    "CyclicBarrier.enter": [lambda api, zk, path: api.CyclicBarrier(zk, path, 1).enter()],
    "Queue.take": [_take],
    "Item.consume": [_take, lambda api, item, path: item.consume()],
    "Party.join": [lambda api, zk, path: api.Party(zk, path).join()],
    "Party.watch": [lambda api, zk, path: api.Party(zk, path).watch()],
    "Discovery.register": [_register],
    "Discovery.watch": [lambda api, zk, path: api.Discovery(zk, path).watch("web")],
    "ServiceProvider": [lambda api, zk, path: api.ServiceProvider(zk, path, "web")],
    "Cache": [_cache],
    "CachedTree.events": [_cache, lambda api, tree, path: tree.events()],
    "Counter.watch": [lambda api, zk, path: api.Counter(zk, path).watch()],
    "BrokerRegistry.register": [
        lambda api, zk, path: api.BrokerRegistry(zk, path).register(api.BrokerInfo(1))
    ],
    "BrokerRegistry.watch": [lambda api, zk, path: api.BrokerRegistry(zk, path).watch()],
    "Topics.watch": [lambda api, zk, path: api.Topics(zk, path).watch()],
    "Topics.router": [lambda api, zk, path: api.Topics(zk, path).router("orders")],
    "Controller.standby": [lambda api, zk, path: api.Controller(zk, path).standby()],
    "EphemeralNode.keep": [lambda api, zk, path: api.EphemeralNode(zk, path).keep()],
    "ContenderQueue.acquire": [lambda api, zk, path: api.ContenderQueue(zk, path).acquire()],
    "watch_config": [_config],
}
"""Nested blocks, by the name of what they check. Each function gets the value of the block around it."""

ACQUISITIONS = [name for name in BLOCKS if name.endswith((".acquire", ".lead", ".enter"))]
"""In threads, these return a grant that has `release`."""

CLOSEABLE = {
    "Client.close": "Client",
    "LazyClient.close": "LazyClient",
    "Watch.close": "Client.watch",
    "Events.close": "Client.add_watch",
    "States.close": "Client.watch_data",
    "Guard.close": "LiveSession.guard",
}
"""For each method that closes an object, the outermost block that yields such an object."""


# -- where the collector runs ---------------------------------------------------------------------------


def _collect():
    gc.collect(0)  # the collector is disabled, so everything that a check has created is still young


def in_the_trio_thread(scene):
    collected = threading.Event()
    scene.portal.post(lambda: (_collect(), collected.set()))
    assert collected.wait(WAIT_SECONDS), "the trio thread waits for itself"


@contextmanager
def _trio_thread_waits_for_us(scene):
    """The trio thread waits for a lock that the caller holds, as it may for the lock of a log handler."""
    lock, outcome = threading.Lock(), []
    with lock:
        scene.portal.post(lambda: outcome.append(lock.acquire(timeout=WAIT_SECONDS)))
        yield
    assert wait_until(lambda: outcome) == [True], "the finalizer has waited for the trio thread"


def under_a_lock(scene):
    with _trio_thread_waits_for_us(scene):
        _collect()


def in_an_unrelated_task(scene):
    async def collect():
        _collect()

    with _trio_thread_waits_for_us(scene):
        asyncio.run_coroutine_threadsafe(collect(), scene.world.flavors["asyncio"].loop).result()


everywhere = pytest.mark.parametrize("collect", [in_the_trio_thread, under_a_lock, in_an_unrelated_task])


# -- what is abandoned ----------------------------------------------------------------------------------


class Garbage:
    """Only the collector frees this object, and with it the `payload`. It then calls `finalize`."""

    def __init__(self, payload=None, finalize=lambda: None):
        self.cycle = self
        self.payload = payload
        self.finalize = finalize

    def __del__(self):
        self.finalize()


def _hold_in_generator(steps, value, path):
    first, *rest = steps
    with first(blocking, value, path) as inner:
        yield from _hold_in_generator(rest, inner, path) if rest else [inner]


async def _hold_in_coroutine(steps, value, path, body):
    if not steps:
        return await body(value)
    manager = steps[0](aio, value, path)
    if hasattr(type(manager), "__enter__") and not hasattr(type(manager), "__aenter__"):
        with manager as inner:
            return await _hold_in_coroutine(steps[1:], inner, path, body)
    async with manager as inner:
        return await _hold_in_coroutine(steps[1:], inner, path, body)


def _abandon_task(scene, steps, cleanup=None, owner=None):
    """Start a task that enters the blocks, and then waits for a future that nothing else refers to."""
    entered = threading.Event()
    owner = owner or scene.client.zk

    async def body(value):
        asyncio.current_task()._log_destroy_pending = False
        try:
            entered.set()
            await asyncio.Future()
        finally:
            if cleanup is not None:
                await cleanup(value)

    loop = scene.flavor.loop
    loop.call_soon_threadsafe(lambda: loop.create_task(_hold_in_coroutine(steps, owner, scene.path, body)))
    scene.wait(entered.is_set, "the start of the body")
    scene.settle()


def _abandon_blocks(scene, steps, owner=None):
    """The first step gets `owner`, which is the client by default."""
    if scene.flavor.api is aio:
        _abandon_task(scene, steps, owner=owner)
    else:
        generator = _hold_in_generator(steps, owner or scene.client.zk, scene.path)
        next(generator)
        Garbage(generator)


# -- the checks -----------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def world():
    with open_world() as world:
        yield world


@contextmanager
def _scene(world, flavor, caplog):
    """Yield a scene, and check that no finalizer has failed and that the client still works."""
    errors = []
    with Scene(world, adapters.Lock, flavor) as scene, pytest.MonkeyPatch.context() as patch:
        assert scene.client.zk is not None
        patch.setattr(sys, "unraisablehook", lambda unraisable: errors.append(repr(unraisable.exc_value)))
        _collect()
        gc.disable()
        try:
            yield scene
        finally:
            gc.enable()
        assert errors == []
        assert [record.getMessage() for record in caplog.records] == []
        scene.entered(scene.start(path=f"{scene.root}/other"))


def _held(scene):
    """What the process holds: open blocks, sessions, and the ephemeral znodes of the scene."""
    ephemerals = [path for path, stat in scene.znodes().items() if stat.ephemeral_owner]
    blocks = scene.call(lambda: [block for block in scene.portal.blocks if not _is_lazy_client(block)])
    return len(blocks), len(scene.call(scene.server.sessions)), ephemerals


def _is_lazy_client(block):
    """The portal keeps a block without an owner for each `LazyClient`, even for a closed one."""
    return block.caller.runner is None


@pytest.mark.sampled
@everywhere
@pytest.mark.parametrize("name", BLOCKS)
@pytest.mark.parametrize("flavor", ["asyncio", "threads"])
def test_an_abandoned_block_ends(world, flavor, name, collect, caplog):
    with _scene(world, flavor, caplog) as scene:
        if _take in BLOCKS[name]:
            scene.portal.call(coord.recipes.Queue(world.zk, scene.path).put, b"job")
        before = _held(scene)
        _abandon_blocks(scene, BLOCKS[name])
        assert _held(scene) != before or name == "Client.watch"  # a watch's block has no task
        collect(scene)
        scene.wait(lambda: _held(scene) == before, "the release")


@pytest.mark.sampled
@everywhere
@pytest.mark.parametrize("flavor", ["asyncio", "threads"])
def test_an_abandoned_tracker_ends(world, flavor, collect, caplog):
    with _scene(world, flavor, caplog) as scene, Scene(world, adapters.PartitionLeader, flavor) as leader:
        broker = leader.start_waiting()
        leader.peer("allow")
        grant = leader.entered(broker).handle
        leader.stop_peers()  # the controller would warn when the broker leaves
        before = _held(leader)
        _abandon_blocks(scene, [lambda api, grant, path: grant.track_followers(0)], grant)
        assert grant._real._is_tracking
        collect(scene)
        scene.wait(lambda: not grant._real._is_tracking and _held(leader) == before, "the end of the tracker")
        assert not grant.lost


@pytest.mark.sampled
@everywhere
@pytest.mark.parametrize("name", ACQUISITIONS)
def test_a_finalizer_releases_a_grant(world, name, collect, caplog):
    with _scene(world, "threads", caplog) as scene:
        before = _held(scene)
        garbage = Garbage()  # it is older than the grant, so its finalizer runs before the grant's
        garbage.finalize = BLOCKS[name][0](blocking, scene.client.zk, scene.path).release
        del garbage
        assert _held(scene) != before
        collect(scene)
        scene.wait(lambda: _held(scene) == before, "the release")


def _is_closed(real):
    if isinstance(real, coord.Client):
        return real._connector.closed
    return real.over if isinstance(real, coord.Guard) else real._closed


@pytest.mark.sampled
@everywhere
@pytest.mark.parametrize(
    ("flavor", "name"),
    [
        *(("threads", name) for name in CLOSEABLE),
        *(("asyncio", name) for name in CLOSEABLE if name != "Client.close"),  # only its block closes it
    ],
)
def test_a_finalizer_closes_an_object(world, flavor, name, collect, caplog):
    """The object's block stays open, so only its method can close it."""

    async def close_in_asyncio(value):
        if hasattr(value, "aclose"):
            await value.aclose()
        else:
            value.close()

    with _scene(world, flavor, caplog) as scene:
        steps = BLOCKS[CLOSEABLE[name]][:1]
        if flavor == "threads":
            generator = _hold_in_generator(steps, scene.client.zk, scene.path)
            value, leave = next(generator), generator.close
            Garbage(finalize=value.close)
        else:
            values, may_leave = [], asyncio.Event()
            block = _hold_in_coroutine(
                steps, scene.client.zk, scene.path, lambda v: values.append(v) or may_leave.wait()
            )
            task = asyncio.run_coroutine_threadsafe(block, scene.flavor.loop)
            (value,) = wait_until(lambda: values)
            _abandon_task(scene, [], lambda _: close_in_asyncio(value))

            def leave():
                scene.flavor.set(may_leave)
                task.result(WAIT_SECONDS)

        assert not scene.call(_is_closed, value._real)
        collect(scene)
        scene.wait(lambda: scene.call(_is_closed, value._real), "the closed object")
        leave()


OTHER_NAMES = {
    "It is the base class of `States` and `Events`.": "_Channel",
    "`ACQUISITIONS` checks it.": "Grant _Grants",
    "`test_an_abandoned_tracker_ends` checks it with a leader's grant.": "PartitionGrant.track_followers",
    "It is the block of another name.": "Watch Events Transaction _CollectedWrites _Consumption",
    "It writes to the server like any other call, and ends nothing in this process.": """Barrier.close
        Lease.release MultiLease.release""",
    "tests/unit/bridge/test_finalizers.py checks the one implementation that all recipes share.": """
        Lock.release MultiLock.release ReadWriteLock.release Semaphore.release Election.release
        CyclicBarrier.release DoubleBarrier.release ContenderQueue.release _ReadLock.release
        _WriteLock.release""",
}
"""What else can be exited, closed or released, with the reason why it needs no check of its own here."""


@pytest.mark.slow
def test_everything_that_can_be_exited_or_closed_is_checked():
    stub = ast.parse(Path(blocking.__file__).with_suffix(".pyi").read_text())
    found = set()
    for owner in stub.body:
        prefix = f"{owner.name}." if isinstance(owner, ast.ClassDef) else ""
        for function in owner.body if prefix else [owner]:
            if not isinstance(function, ast.FunctionDef):
                continue
            if function.name == "__exit__":
                found.add(owner.name)
            elif function.name in ("close", "release") or "ContextManager" in ast.unparse(function.returns):
                found.add(prefix + function.name)
    explained = {name for names in OTHER_NAMES.values() for name in names.split()}
    unchecked = {
        name for name in found - {*BLOCKS, *CLOSEABLE} if not {name, name.partition(".")[0]} & explained
    }
    assert unchecked == set(), "add these to BLOCKS or CLOSEABLE"
    assert explained <= found
