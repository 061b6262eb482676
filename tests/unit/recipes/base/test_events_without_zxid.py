"""An event without a zxid grants nothing until a read has confirmed it, because the next server may lag."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
import trio

import coord
from coord.testing import embedded_ensemble
from recipes import KAZOO, Barrier, CyclicBarrier, DoubleBarrier, Lock, Semaphore
from tests.robustness.simulation.recipes.network import ClientNetwork
from tests.support.ensemble.lag import lagging


class Routed(ClientNetwork):
    """Connects every client to `member`."""

    def __init__(self, ensemble, member):
        super().__init__(ensemble, Random(0), lambda line: None, Counter())
        self.member = member
        self.events_have_zxids = False

    def choose_member(self):
        return self.member


def handover(recipe):
    async def precede(zk, write):
        async with recipe(zk):
            await write()

    async def follow(zk, read):
        async with recipe(zk):
            await read()

    return precede, follow


async def open_barrier(zk, write):
    await Barrier(zk, "/recipe").close()
    await write()
    await Barrier(zk, "/recipe").open()


async def pass_barrier(zk, read):
    await Barrier(zk, "/recipe").wait()
    await read()


async def arrive_last(zk, write):
    await write()
    async with DoubleBarrier(zk, "/recipe", 2, layout=KAZOO):
        pass


async def arrive_first(zk, read):
    async with DoubleBarrier(zk, "/recipe", 2, layout=KAZOO):
        await read()


async def wait_last(zk, write):
    async with CyclicBarrier(zk, "/recipe", 2) as member:
        await write()
        await member.wait()


async def wait_first(zk, read):
    async with CyclicBarrier(zk, "/recipe", 2) as member:
        await member.wait()
        await read()


RECIPES = {
    "lock": handover(lambda zk: Lock(zk, "/recipe")),
    "semaphore": handover(lambda zk: Semaphore(zk, "/recipe", 1)),
    "barrier": (open_barrier, pass_barrier),
    "double barrier": (arrive_last, arrive_first),
    "cyclic barrier": (wait_last, wait_first),
}


@pytest.mark.sampled
@pytest.mark.parametrize("recipe", RECIPES)
async def test_a_waiter_that_moves_after_its_event_sees_the_write_that_it_waited_for(recipe):
    precede, follow = RECIPES[recipe]
    may_write = trio.Event()
    seen = []

    async def write():
        await may_write.wait()
        await writer.set("/data", b"new")

    async def read():
        data, _ = await waiter.get("/data")
        seen.append(data)

    async with embedded_ensemble(tick_time=2) as ensemble:
        leader = await ensemble.wait_leader()
        network = Routed(ensemble, leader)
        async with (
            coord.connect(leader.connect_string) as writer,
            network.client("waiter") as waiter,
            trio.open_nursery() as nursery,
        ):
            await writer.create("/data", b"old")
            nursery.start_soon(precede, writer, write)
            await trio.sleep(3)  # after the first ping, the client knows the server and needs no sync
            nursery.start_soon(follow, waiter, read)
            await trio.sleep(0.5)
            network.member = next(member for member in ensemble.members if member is not leader)
            async with lagging(network.member):
                network.move_after_event = 1
                may_write.set()
                await trio.sleep(0.5)
                network.move_after_event = 0
    assert network.faults["move after an event"] == 1
    assert seen == [b"new"]
