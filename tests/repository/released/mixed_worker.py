"""One of four workers that share recipes while they run different versions of coord.

    python mixed_worker.py HOSTS JOURNAL NUMBER

It uses only the API of the released version, apart from the upgrade steps. Workers with even numbers run one
version, and those with odd numbers the other. Each event is one JSON line that is appended to the journal, so
the file shows the order of all events.
"""

import json
import sys
import time
from contextlib import suppress
from itertools import count

import trio

import coord
import recipes

WORKERS = 4
REPEATS = 10
LIMIT = 60
"""The rate limit. It is above 50, so that the versions merge each other's entries."""
PERIOD = 0.5


class Worker:
    def __init__(self, zk, journal, number):
        self.zk, self.journal, self.number = zk, journal, number
        self.next = (number + 1) % WORKERS
        """a worker with the other version"""
        self._meetings = count()

    def record(self, event, *values):
        self.journal.write(json.dumps([event, self.number, *values]).encode() + b"\n")

    async def meet(self):
        async with recipes.DoubleBarrier(
            self.zk, f"/meetings/{next(self._meetings)}", WORKERS, layout=recipes.KAZOO
        ):
            pass

    async def lock(self):
        for _ in range(REPEATS):
            await self.meet()  # so that all four contend every time
            async with recipes.Lock(self.zk, "/lock") as grant:
                self.record("acquired", grant.token)
                await trio.sleep(0.005)
                self.record("releases", grant.token)

    async def queue(self):
        """All workers share one queue. Then each fails on an item, which the other version must get next."""
        shared = recipes.Queue(self.zk, "/queue")
        await shared.put_all([b"%d.%d" % (self.number, index) for index in range(REPEATS)])
        await self.meet()
        with suppress(trio.WouldBlock):
            while True:
                async with shared.take(wait=False) as item:
                    self.record("consumes", item.data.decode(), item.tries)
        own = recipes.Queue(self.zk, f"/queue{self.number}")
        await own.put(b"%d" % self.number)
        with suppress(ZeroDivisionError):
            async with own.take():
                raise ZeroDivisionError
        await self.meet()
        async with recipes.Queue(self.zk, f"/queue{self.next}").take() as item:
            self.record("retries", int(item.data), item.tries)

    async def rate_limiter(self):
        """Each worker wants a whole period's permits, in concurrent calls. Some calls time out and repeat."""
        limiter = recipes.RateLimiter(self.zk, "/rate", LIMIT, PERIOD)

        async def take(timeout):
            for limit in (timeout, None):
                began = time.monotonic()
                with suppress(trio.TooSlowError):
                    await limiter.acquire(timeout=limit)
                    self.record("permit", began, time.monotonic())
                    return

        async with trio.open_nursery() as nursery:
            for number in range(LIMIT):
                nursery.start_soon(take, (None, 0, 0.01)[number % 3])
                await trio.sleep(0.002)

    async def barrier(self):
        barrier = recipes.Barrier(self.zk, "/barrier")
        for keeper in range(WORKERS):
            if keeper == self.number:
                await barrier.close()
            await self.meet()
            if keeper == self.number:
                await trio.sleep(0.1)
                self.record("opens", keeper)
                await barrier.open()
            await barrier.wait()
            self.record("passed", keeper)
            await self.meet()

    async def double_barrier(self):
        name = {"name": "named"} if self.number == WORKERS - 1 else {}
        for number in range(REPEATS):
            is_slow = number % WORKERS == self.number
            await trio.sleep(0.05 * is_slow)
            self.record("arrives", number)
            async with recipes.DoubleBarrier(self.zk, "/rounds", WORKERS, layout=recipes.KAZOO, **name):
                self.record("started", number)
                await trio.sleep(0.05 * is_slow)
                self.record("finishes", number)
            self.record("left", number)

    async def registry(self):
        registry = recipes.BrokerRegistry(self.zk, "/kafka")
        async with registry.register(self._info(self.number)) as registration:
            async with registry.watch() as views:
                async for view in views:
                    if len(view.brokers) == WORKERS:
                        self.record("sees", [view.brokers[broker].info.port for broker in range(WORKERS)])
                        break
            try:
                async with registry.register(self._info(self.next), takeover_seconds=0.1):
                    pass
            except recipes.BrokerIdTaken:
                self.record("refused", self.next)
            for controller in range(WORKERS):
                await self.meet()
                async with trio.open_nursery() as nursery:
                    if controller == self.number:
                        nursery.start_soon(registry.run_controller, self.number, self._control)
                    elif controller == self.next:
                        await self._use_controller(registry, registration)
                    await self.meet()
                    nursery.cancel_scope.cancel()

    def _info(self, broker):
        return recipes.BrokerInfo(broker, [("PLAINTEXT", "host", 9000 + broker)])

    async def _control(self, term):
        self.record("controls", term.epoch)
        await recipes.Controller(self.zk, "/kafka", assume_in_sync=True).run(term)

    async def _use_controller(self, registry, registration):
        """Get a leader from a controller of the other version. Workers 1 and 2 then shut down."""
        topics, partition = recipes.Topics(self.zk, "/kafka"), (f"topic{self.number}", 0)
        await topics.create(partition[0], {0: [self.number, 0 if self.number else 3]})
        async with topics.watch() as views:
            async for view in views:
                if partition in view.states:
                    self.record("leader", view.states[partition].leader)
                    break
        if self.number in (1, 2):
            await registry.leave(registration)
            self.record("successor", (await topics.view()).states[partition].leader)


async def main(hosts, journal, number):
    with open(journal, "ab", buffering=0) as file:
        async with coord.connect(hosts, timeout=60) as zk:
            worker = Worker(zk, file, int(number))
            worker.record("imported", coord.__file__, recipes.__file__)
            parts = worker.lock, worker.queue, worker.rate_limiter, worker.barrier, worker.double_barrier
            for part in (*parts, worker.registry):
                await part()
                await worker.meet()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
