"""For each function that coord calls back, a program that passes it and causes `probe` to be called in it.

`test_contexts` loads this file again for threads, so the restrictions in `adapters` apply here too.
"""

from coord import ConnectionLost
from coord.recipes import ControllerMoved


class Programs:
    """`probe` returns how often it has been called."""

    def __init__(self, api, zk, path, probe, clock):
        self.api = api
        self.zk = zk
        self.path = path
        self.probe = probe
        self.clock = clock

    # -- functions that a recipe awaits -------------------------------------------------------------------

    async def work(self, *arguments):
        self.probe()

    async def election(self):
        async def lead(term):
            if self.probe() == 1:
                raise ConnectionLost

        await self.api.Election(self.zk, self.path).run(lead, pause=0, again=True)

    async def once(self):
        for name in ("monday", "tuesday"):
            await self.api.Once(self.zk, self.path).run(self.work, name)

    async def timetable(self):
        timetable = self.api.Timetable(self.zk, self.path, clock=self.clock)
        timetable.add("job", self.work, every=1)
        await timetable.run()

    async def partitioner(self):
        await self.api.Partitioner(self.zk, self.path, [1, 2], settle=0.1).run(self.work)

    async def queue(self):
        queue = self.api.Queue(self.zk, self.path)
        await queue.put_all([b"1", b"2"])
        await queue.run(self.work)

    async def controller(self):
        async def control(term):
            if self.probe() == 1:
                raise ControllerMoved

        await self.api.BrokerRegistry(self.zk, self.path).run_controller(1, control)

    async def partition_leader(self):
        registry = self.api.BrokerRegistry(self.zk, self.path)
        await self.api.Topics(self.zk, self.path).create("events", {0: [1]})
        async with registry.register(self.api.BrokerInfo(1)) as broker:
            await registry.run_leader(broker, self.work)

    async def cleanup(self):
        async def discard(removal):
            self.probe()

        async def stored():
            self.probe()
            return []

        registry = self.api.BrokerRegistry(self.zk, self.path)
        topics = self.api.Topics(self.zk, self.path)
        async with registry.register(self.api.BrokerInfo(1)) as broker:
            await topics.create("events", {0: [1]})
            await topics.delete("events")
            await topics.wait_for_deletion("events")
            await registry.run_cleanup(broker, discard, stored)

    # -- synchronous functions ----------------------------------------------------------------------------

    def is_second_call(self, *arguments):
        return self.probe() > 1

    def now(self):
        self.probe()
        return self.clock()

    async def counter(self):
        for _ in range(2):
            await self.api.Counter(self.zk, self.path).update(lambda number: self.probe())

    async def parser(self):
        await self.zk.create(self.path)
        async with self.api.watch_config(self.zk, self.path, parse=self.is_second_call) as config:
            await self.zk.set(self.path, b"changed")
            await config.wait_value(bool)

    async def config_condition(self):
        async with self.api.watch_config(self.zk, self.path, default=0) as config:
            await config.wait_value(lambda value: self.probe())
            await anext(config.eventual_values(self.is_second_call))

    async def cache_condition(self):
        async with self.api.Cache(self.zk, self.path) as tree:
            for _ in range(2):
                await tree.until(lambda tree: self.probe())

    async def lease_clock(self):
        for _ in range(2):
            await self.api.MultiLease(self.zk, 1, self.path, 10, holder="me", clock=self.now).take()

    async def timetable_clock(self):
        async def work(run):
            pass

        timetable = self.api.Timetable(self.zk, self.path, clock=self.now)
        timetable.add("job", work, every=1)
        await timetable.run()

    async def decorator_path(self):
        @self.api.with_lock(self.zk, lambda: f"{self.path}/{self.probe()}")
        async def work():
            pass

        for _ in range(2):
            await work()

    async def loss_listener(self):
        """Only threads have `on_lost`."""
        for _ in range(2):
            grant = self.api.Lock(self.zk, self.path).acquire(on_lost=self.is_second_call)
            await self.zk.delete(f"{self.path}/{self.zk.children(self.path)[0]}")
            await grant.wait_lost()
