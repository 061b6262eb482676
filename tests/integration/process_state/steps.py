"""The uses of coord after which `program` reads the process-wide state."""

import asyncio
from functools import partial

import trio

import coord
import recipes
from coord import testing
from tests.conformance.adapters import ADAPTERS, CyclicBarrierWait
from tests.conformance.flavors import FLAVORS
from tests.conformance.scene import Scene, open_world

# -- clients in the main thread -------------------------------------------------------------------------


def use_main_thread(recorder, flavor, directory):
    """Only the main thread can change a signal handler, and the adapters run in other threads."""
    _hold_lock(recorder, flavor, "the local: client", f"local:{directory / 'local'}")
    with testing.server_in_thread() as server:
        hosts = server.connect_string
        _hold_lock(recorder, flavor, "the client with a cleanup process", hosts, end_with_process="always")
    recorder.record("the end of the server")


def _hold_lock(recorder, flavor, name, hosts, **options):
    api = FLAVORS[flavor].api

    async def hold():
        async with api.connect(hosts, **options) as zk, api.Lock(zk, "/lock"):
            recorder.record(f"{name} is in use")

    if flavor == "threads":
        with api.connect(hosts, **options) as zk, api.Lock(zk, "/lock"):
            recorder.record(f"{name} is in use")
        recorder.record(f"{name} is closed")
    else:
        _run(recorder, flavor, name, hold)


def _run(recorder, flavor, name, function):
    """An event loop sets a signal handler and hooks while it runs, so it gets a baseline of its own."""

    async def main():
        with recorder.new_baseline():
            await function()
            recorder.record(f"{name} is closed")

    if flavor == "trio":
        trio.run(main)
    else:
        asyncio.run(main())
    recorder.record(f"the end of the event loop of {name}")


# -- recipes --------------------------------------------------------------------------------------------


def use_recipes(recorder, flavor):
    with open_world() as world:
        for adapter in ADAPTERS:
            with Scene(world, adapter, flavor) as scene:
                _enter(scene)
                recorder.record(f"{adapter.__name__} is in use")
                scene.reset()
                scene.peer("allow")
                _contend(scene)  # for the creation of the recipe's znodes
                _contend(scene)  # for an update
                scene.reset()
                _follow(scene)
            recorder.record(f"{adapter.__name__} has ended")
    recorder.record("the end of the recipes")


def _enter(scene):
    """Enter the body, after a wait for a peer if the recipe can wait."""
    if not scene.adapter.waits:
        scene.enter()
        return
    peer = scene.occupy()
    actor = scene.start_waiting()
    if scene.adapter is CyclicBarrierWait:  # the stopped peer breaks the barrier unless the subject waits
        read_waits = partial(scene.portal.call, scene.world.zk.exists, f"{scene.path}/cyclic-barrier/waits")
        scene.wait(lambda: (stat := read_waits()) and stat.version, "the subject's arrival")
    scene.stop(peer)
    scene.peer("allow")
    scene.run_until(lambda: actor.entries or actor.done, "the start of the body")
    assert actor.entries, actor


def _contend(scene):
    """Let a peer overtake the subject's second request, which makes an optimistic update fail and retry."""
    request = scene.hold_request(after=1)
    actor = scene.start()
    scene.run_until(lambda: request.is_set() or actor.entries or actor.done, "the second request")
    scene.peer("use")
    scene.release_request()
    scene.advance(1)
    actor.leave()
    scene.advance(1)
    scene.stop(*scene.actors)


def _follow(scene):
    if scene.adapter.watches:
        follower = scene.start("follow")
        scene.run_until(lambda: follower.states, "the first state")
        scene.peer("change")
        scene.run_until(lambda: any(follower.states), "the change")


# -- coord.testing --------------------------------------------------------------------------------------


def use_test_servers(recorder, flavor, directory):
    if flavor == "trio":
        _run(recorder, flavor, "each embedded server", lambda: _use_trio_servers(recorder, directory))
        testing.check_recipe(lambda zk, path: recipes.Lock(zk, path))
        recorder.record("check_recipe")
        return
    api = FLAVORS[flavor].api
    with testing.server_in_thread(data_dir=directory / "server") as server:
        server.restart()
        with testing.redirect(api.LazyClient(server.connect_string), server.new_chroot()):
            recorder.record("server_in_thread and redirect")
    with testing.ensemble_in_thread() as ensemble:
        ensemble.kill_leader()
        recorder.record("ensemble_in_thread")
    recorder.record("the end of the test servers")


async def _use_trio_servers(recorder, directory):
    async with testing.embedded_server(data_dir=directory / "server") as server:
        await server.restart()
        async with coord.connect(server.connect_string) as zk:
            await server.expire_session(zk)
        recorder.record("embedded_server")
    async with testing.embedded_ensemble() as ensemble:
        await ensemble.kill_leader()
        recorder.record("embedded_ensemble")
    async with testing.local_ensemble():
        recorder.record("local_ensemble")
