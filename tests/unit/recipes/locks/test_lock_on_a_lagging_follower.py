"""A lock is never granted on the stale state of a follower. Three members run in memory, without sockets."""

from __future__ import annotations

from collections import deque
from contextlib import AsyncExitStack

import trio
from trio.testing import wait_all_tasks_blocked

from coord.zab.configuration import Configuration, Majority
from recipes import Lock, ReadWriteLock
from tests.robustness.exploration.replica_member import ReplicaMember
from tests.robustness.recipe_exploration.server import FIRST_CLIENT, ScheduledNetwork

PATH = "/line"
FOLLOWER, LEADER = 1, 3
HOLDER, WAITER, LAST = range(FIRST_CLIENT, FIRST_CLIENT + 3)


class Ensemble:
    """A server for `ScheduledNetwork`.

    `WAITER` is connected to `FOLLOWER`, and the other clients are connected to the leader.
    """

    def __init__(self):
        configuration = Configuration(Majority([1, 2, 3]), frozenset())
        self.members = {number: ReplicaMember(number, configuration) for number in (1, 2, 3)}
        self.inboxes = {number: deque() for number in self.members}
        self.lagging = set()
        """The members that receive nothing from other members."""
        self.sent = []
        for member in self.members.values():
            member.upgrade()
        self.members[LEADER].lead()
        for number in (1, 2):
            self.members[number].follow(LEADER, number)
        self.expiry_tick()
        self.members[LEADER].raise_feature_level()
        self.expiry_tick()

    @property
    def transports(self):
        return {link for member in self.members.values() for link in member.transports}

    def deliver(self, client, number, item):
        self.members[FOLLOWER if client == WAITER else LEADER].deliver(client, number, item)
        self.expiry_tick()

    def expiry_tick(self):
        """Run disks and links until nothing is left to do."""
        while any(self._step(member) for member in self.members.values()):
            pass

    def _step(self, member):
        if member.sent:
            link, item = member.sent.pop(0)
            if link.member in self.members:
                self.inboxes[link.member].append((member.id, link.number, item))
            else:
                self.sent.append((link, item))
        elif member.writes is not None:
            member.written()
        elif self.inboxes[member.id] and member.id not in self.lagging:
            member.deliver(*self.inboxes[member.id].popleft())
        else:
            return False
        return True


async def deliver(network, delayed):
    """Deliver the requests of all clients that are not in `delayed`."""
    while True:
        network.pending = trio.Event()
        while ready := [client for client in network.waiting if client not in delayed]:
            network.deliver(ready[0])
        await network.pending.wait()


async def test_a_waiter_does_not_trust_a_follower_that_missed_the_deletion_of_its_znode():
    ensemble, delayed, holders = Ensemble(), set(), []
    network = ScheduledNetwork(3, ensemble)
    release = {client: trio.Event() for client in network.numbers}

    async def hold(client):
        async with Lock(clients[client], PATH):
            holders.append(client)
            await release[client].wait()
            holders.remove(client)

    async def settled_holders():
        network.expiry_tick()
        network.pending.set()
        await wait_all_tasks_blocked()
        return holders

    async with trio.open_nursery() as serving, AsyncExitStack() as stack:
        serving.start_soon(deliver, network, delayed)
        clients = {
            client: await stack.enter_async_context(network.client(client)) for client in network.numbers
        }
        async with trio.open_nursery() as contending:
            for client in (HOLDER, WAITER, LAST):
                contending.start_soon(hold, client)
                assert await settled_holders() == [HOLDER]

            delayed.add(WAITER)
            ensemble.members[FOLLOWER].replica.watches.contenders.clear()  # as after a reconnect
            release[HOLDER].set()
            assert await settled_holders() == []
            assert network.waiting == [WAITER], "the waiter is about to read the line"

            ensemble.lagging.add(FOLLOWER)
            waiter, _ = await Lock(clients[HOLDER], PATH).contenders()
            await clients[HOLDER].delete(waiter.path)
            assert await settled_holders() == [LAST]

            delayed.clear()  # on the follower, the waiter's znode still exists and is first
            assert await settled_holders() == [LAST]
            ensemble.lagging.clear()
            assert await settled_holders() == [LAST]
            release[LAST].set()
            assert await settled_holders() == [WAITER]
            release[WAITER].set()
        await stack.aclose()
        serving.cancel_scope.cancel()


async def test_a_nested_read_does_not_trust_a_follower_that_missed_the_deletion_of_the_outer_znode():
    ensemble = Ensemble()
    network = ScheduledNetwork(3, ensemble)
    writer_may_leave = trio.Event()
    entered = []

    async def write(task_status):
        async with ReadWriteLock(clients[LAST], PATH).write:
            task_status.started()
            await writer_may_leave.wait()

    async def catch_up_and_end_the_writer():
        for lagging in ({FOLLOWER}, set()):
            ensemble.lagging = lagging
            network.expiry_tick()
            network.pending.set()
            await wait_all_tasks_blocked()
            assert not entered
        writer_may_leave.set()

    async with trio.open_nursery() as serving, AsyncExitStack() as stack:
        serving.start_soon(deliver, network, set())
        clients = {
            client: await stack.enter_async_context(network.client(client)) for client in network.numbers
        }
        lock = ReadWriteLock(clients[WAITER], PATH)
        async with trio.open_nursery() as contending, lock.read.acquire(on_loss="move_on") as outer:
            with trio.CancelScope(shield=True):  # like a thread, which the loss does not cancel
                ensemble.lagging.add(FOLLOWER)
                await clients[HOLDER].delete(outer.path)
                await contending.start(write)
                assert not outer.lost
                contending.start_soon(catch_up_and_end_the_writer)
                async with lock.read as inner:
                    entered.append(inner)
        assert inner.token > outer.token
        await stack.aclose()
        serving.cancel_scope.cancel()
