"""A leader or a partitioner's member in trio or asyncio, for the tests of requests to stop."""

from __future__ import annotations

import asyncio
import logging
import math
from contextlib import suppress
from functools import partial

import trio

import recipes
from coord.bridge import asyncio_side

GRACE = 10


class Service:
    """An election or a partitioner whose function is asked to stop, with the tools for that function."""

    def __init__(self, scene, kind):
        self.scene = scene
        self.kind = kind
        self.is_trio = scene.flavor.name == "trio"
        self.api = scene.flavor.api
        self.zk = scene.client.zk
        self.queue = self.build(self.api.Queue, self.zk, f"{scene.root}/queue")
        self.peer_queue = scene.call(recipes.Queue, scene.world.zk, f"{scene.root}/queue")
        self.recipe = self.build(self.api.Election, self.zk, scene.path)
        self.lock_path = scene.path
        if kind != "Election.stop":
            self.use_items(["a"])
        self.grants = []
        self.endings = []
        """How each call of the function has ended, and whether its grant was lost then."""
        self.results = []
        self.events = []
        self._log = scene.record_log()

    def build(self, constructor, *args, **options):
        construct = partial(constructor, *args, **options)
        return self.scene.call(construct) if self.is_trio else construct()

    def use_items(self, items, settle=0):
        self.recipe = self.build(self.api.Partitioner, self.zk, self.scene.path, items, "own", settle=settle)
        self.lock_path = f"{self.scene.path}/locks/{items[0]}"

    # -- in the function --------------------------------------------------------------------------------

    async def sleep(self, seconds=math.inf):
        """Sleep in virtual time, which asyncio does not have."""
        if self.is_trio:
            await trio.sleep(seconds)
        else:
            await asyncio_side.call(self.scene.portal, partial(trio.sleep, seconds))

    async def with_tasks(self, body, *tasks):
        """Run `body` in the current task and each of `tasks` in a new one, and wait for all of them."""
        async with trio.open_nursery() if self.is_trio else asyncio.TaskGroup() as group:
            for task in tasks:
                if self.is_trio:
                    group.start_soon(task)
                else:
                    group.create_task(task())
            await body()

    async def take(self, seconds=0, **limit):
        async with self.queue.take(**limit) as item:
            self.events.append(f"began {item.data.decode()}")
            await self.sleep(seconds)
        self.events.append(f"finished {item.data.decode()}")

    async def try_take(self, seconds=0, **limit):
        try:
            await self.take(seconds, **limit)
        except trio.TooSlowError:
            self.events.append(trio.TooSlowError)
        except trio.WouldBlock:
            self.events.append(trio.WouldBlock)

    # -- in the test ------------------------------------------------------------------------------------

    def spawn(self, program, *, as_peer=False):
        flavor = self.scene.world.flavors["trio"] if as_peer else self.scene.flavor
        self.scene.actors.append(flavor.Actor(flavor, lambda _: program()))
        self.settle()
        return self.scene.actors[-1]

    def launch(self, function, **options):
        async def call(*arguments):
            grant = arguments[-1]
            self.grants.append(grant)
            ending = "cancelled"
            try:
                result = await function(grant)
                ending = "returned"
                return result
            except Exception:
                ending = "failed"
                raise
            finally:
                self.endings.append((ending, grant.lost))

        async def run():
            self.results.append(await self.recipe.run(call, **options))

        self.actor = self.spawn(run)

    def start(self, function, grace=GRACE):
        self.launch(function, grace=grace)
        self.wait(lambda: self.grants)
        self.settle()

    def join_peer(self):
        """Start a member that gets the first item."""
        peer = self.scene.call(
            partial(recipes.Partitioner, self.scene.world.zk, self.scene.path, ["a"], "first", settle=0)
        )

        async def work(item, grant):
            self.events.append("the peer works")

        return self.spawn(partial(peer.run, work), as_peer=True)

    def stop(self):
        self.build(self.recipe.stop)
        self.settle()

    def request(self):
        if self.kind == "move":
            self.peer = self.join_peer()
        else:
            self.stop()
        self.wait(lambda: self.build(lambda: self.grants[0].stopping))
        self.settle()

    def settle(self):
        for _ in range(1 if self.is_trio else 6):  # each call of an asyncio task needs a round
            self.scene.settle()

    def advance(self, seconds):
        self.scene.advance(seconds)
        self.settle()

    def wait(self, condition):
        self.scene.wait(lambda: condition() or self.actor.error, f"a condition after {self.events}")
        assert self.actor.error is None

    def put(self, *items):
        self.scene.portal.call(self.peer_queue.put_all, items)
        self.settle()

    def children(self, path):
        return self.scene.portal.call(self.scene.world.zk.children, path)

    def drain(self):
        """Consume the remaining items, and return the number of the try for each of them."""

        async def take_all():
            tries = {}
            with suppress(trio.WouldBlock):
                while True:
                    async with self.peer_queue.take(wait=False) as item:
                        tries[item.data.decode()] = item.tries
            return tries

        return self.scene.portal.call(take_all)

    @property
    def warnings(self):
        return [record.getMessage() for record in self._log if record.levelno >= logging.WARNING]

    def assert_running(self):
        assert self.endings == []
        assert not self.actor.done
        assert self.grants[0].path.rpartition("/")[2] in self.children(self.lock_path)

    def assert_ends(self, ending, *, warnings=0, lost=False):
        """Assert that the function ends and its grant is released without any more time passing."""
        if self.kind == "move":
            self.wait(lambda: "the peer works" in self.events)
            assert not self.actor.done
        else:
            self.wait(lambda: self.actor.done)
            assert self.results == [None]
            assert self.scene.ephemerals(self.scene.session_id) == []
        assert self.endings == [(ending, lost)]
        cuts = [warning for warning in self.warnings if "grace period" in warning]
        assert len(cuts) == warnings
        assert all(self.lock_path in cut and "`grace=`" in cut for cut in cuts)
        assert lost or self.warnings == cuts
