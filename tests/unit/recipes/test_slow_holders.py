"""A client whose traffic is delayed either keeps its grant, or lets another client have it."""

from __future__ import annotations

import random
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import product

import pytest
import trio

import coord
from coord.testing import embedded_ensemble
from recipes import BrokerRegistry, Election, Lock, Queue, Semaphore
from tests.support.forwarding import HOST, listen
from tests.support.latency import forward_with_delay
from tests.support.waiting import until

TIMEOUT = 10
DELAYS = [0.5, 0.8, 1, 1.5, 1.7, 2, 2.5, 3, 4, 4.5, 5, 6, 7, 8, 9, 10, 11, 12, 14, 17, 20]
DIRECTIONS = {"requests": (1, 0), "replies": (0, 1), "both": (1, 1)}
SAMPLE_SIZE = 30


async def hold_lock(zk, work):
    async with Lock(zk, "/lock") as grant:
        await work(grant)


async def hold_leadership(zk, work):
    async with Election(zk, "/election").lead() as grant:
        await work(grant)


async def hold_permit(zk, work):
    async with Semaphore(zk, "/semaphore", 1) as grant:
        await work(grant)


class Returned(Exception):
    """Puts the only item back into its queue."""


async def hold_item(zk, work):
    with suppress(Returned):
        async with Queue(zk, "/queue").take() as item:
            await work(item)
            raise Returned


async def hold_term(zk, work):
    await BrokerRegistry(zk).run_controller(1, work)


RECIPES = {
    "lock": hold_lock,
    "election": hold_leadership,
    "semaphore": hold_permit,
    "queue": hold_item,
    "controller": hold_term,
}


class Contest:
    """One slow and one healthy client contend for a single grant."""

    def __init__(self, hold):
        self.hold = hold
        self.slow = None
        self.healthy = None
        self.holders = []
        self.slow_grants = 0
        self.delays = (0, 0)

    async def work(self, grant, *, zk, wait):
        assert not self.holders, "two clients have the grant"
        self.holders.append(zk)
        self.slow_grants += zk is self.slow
        try:
            await wait()
        finally:
            self.holders.remove(zk)

    async def contend_slowly(self):
        """Keep each grant for as long as possible, and try again after every failure."""
        while True:
            with suppress(coord.CoordError):
                await self.hold(self.slow, partial(self.work, zk=self.slow, wait=trio.sleep_forever))
            await trio.sleep(1)

    async def hold_healthily(self, wait):
        await self.hold(self.healthy, partial(self.work, zk=self.healthy, wait=wait))


@asynccontextmanager
async def open_contest(hold, other_hosts=()):
    async def relay(port, near):
        open_far = partial(trio.open_tcp_stream, HOST, port)
        await forward_with_delay(near, open_far, lambda: contest.delays[0], lambda: contest.delays[1])

    contest = Contest(hold)
    async with embedded_ensemble(tick_time=2) as ensemble, trio.open_nursery() as relays:
        ports = [await listen(relays, partial(relay, member.port)) for member in ensemble.members]
        hosts = [*(f"{HOST}:{port}" for port in ports), *other_hosts]
        async with AsyncExitStack() as stack:
            contest.slow = await stack.enter_async_context(coord.connect(hosts, timeout=TIMEOUT))
            contest.healthy = await stack.enter_async_context(coord.connect(ensemble.connect_string))
            await Queue(contest.healthy, "/queue").put(b"item")
            yield contest
        relays.cancel_scope.cancel()


async def check_handover(contest, role, delays, timeouts=6):
    """Slow the client down while it holds the grant, or just before its turn comes."""
    is_slow = trio.Event()
    async with trio.open_nursery() as nursery:
        if role == "waiter":
            nursery.start_soon(contest.hold_healthily, is_slow.wait)
            await trio.sleep(1)
        nursery.start_soon(contest.contend_slowly)
        await trio.sleep(1)
        assert contest.holders == [contest.healthy if role == "waiter" else contest.slow]
        contest.delays = delays
        is_slow.set()
        await trio.sleep(0.1)
        if contest.hold is hold_term:  # Brokers have no queue, so a slow one wins only if it is alone.
            with trio.move_on_after(timeouts * TIMEOUT):
                await until(partial(contest.healthy.exists, "/controller"), interval=0.5)
        with trio.move_on_after(timeouts * TIMEOUT) as limit:
            await contest.hold_healthily(trio.lowlevel.checkpoint)
        is_kept = contest.holders == [contest.slow] and contest.slow_grants == 1
        assert is_kept or not limit.cancelled_caught, "the slow client has blocked the grant"
        nursery.cancel_scope.cancel()


def cases():
    table = list(product(RECIPES, ["holder", "waiter"], DIRECTIONS, DELAYS))
    sample = random.Random(0).sample(table, SAMPLE_SIZE)
    for case in table:
        yield pytest.param(*case, marks=pytest.mark.slow if case in sample else pytest.mark.nightly)


@pytest.mark.parametrize(("recipe", "role", "direction", "delay"), list(cases()))
async def test_a_slow_client_does_not_block_a_grant(autojump_clock, recipe, role, direction, delay):
    delays = [delay * share for share in DIRECTIONS[direction]]
    # The session survives round trips of about one timeout, and taking a permit needs one more than a lock.
    is_slowest = (recipe, role) == ("semaphore", "waiter") and 0.85 < sum(delays) / TIMEOUT < 1.15
    async with open_contest(RECIPES[recipe]) as contest:
        await check_handover(contest, role, delays, timeouts=7 if is_slowest else 6)


@pytest.mark.parametrize(("role", "delay"), [("holder", 2), ("waiter", 4)])
async def test_a_server_that_is_down_makes_no_difference(autojump_clock, role, delay):
    with trio.socket.socket() as closed_port:
        await closed_port.bind((HOST, 0))
        async with open_contest(hold_lock, [f"{HOST}:{closed_port.getsockname()[1]}"]) as contest:
            await check_handover(contest, role, (0, delay))
