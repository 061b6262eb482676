"""Programs that each reach one wait, which only the end of their client can end.

Threads run the same source without `async` and `await`. A program calls `about_to_wait` just before its wait.
"""

from __future__ import annotations

import inspect
from contextlib import asynccontextmanager

DAY_SECONDS = 86_400
SASL = ("app", "old-password")


class Program:
    """The steps that the programs share."""

    def __init__(self, api, actor, zk=None):
        self.api = api
        self.actor = actor
        self.zk = zk

    def about_to_wait(self):
        self.actor.record("wait")

    async def stop_server(self):
        """Ask the test to stop the server, so that a write has to wait."""
        await self.actor.record("outage").release.wait()

    async def keep_client(self, hosts):
        async with self.api.connect(hosts, sasl=SASL, timeout=60) as zk:
            await self.actor.record(zk).release.wait()

    async def call(self, function, *arguments):
        self.about_to_wait()
        await function(*arguments)

    async def occupy(self, block):
        async with block:
            await self.actor.record("occupied").release.wait()

    async def enter(self, make_block):
        self.about_to_wait()
        async with make_block():  # in a thread, the call itself may wait
            await self.never_called()

    async def iterate(self, values):
        self.about_to_wait()
        async for _ in values:
            pass

    async def follow(self, watch):
        async with watch as values:
            await self.iterate(values)

    async def never_called(self, *_):
        raise AssertionError("the program got what it should have waited for")

    async def hold(self, *arguments):
        """Work until the grant, which is the last argument, is lost."""
        grant = arguments[-1]
        await self.call(grant.wait_lost)
        grant.ensure()

    @asynccontextmanager
    async def broker(self):
        registry = self.api.BrokerRegistry(self.zk)
        async with registry.register(self.api.BrokerInfo(1)) as me:
            yield registry, me

    def quota(self):
        limiters = (self.api.RateLimiter(self.zk, path, 1, DAY_SECONDS) for path in ("/a", "/b"))
        return self.api.MultiRateLimiter(*limiters)

    async def create_topic(self):
        topics = self.api.Topics(self.zk)
        await topics.create("orders", {0: [1]})
        return topics


class Waits(Program):
    """Each method is one program."""

    async def lock(self):
        await self.enter(lambda: self.api.Lock(self.zk, "/a"))

    async def lock_timeout(self):
        await self.enter(lambda: self.api.Lock(self.zk, "/a").acquire(timeout=DAY_SECONDS))

    async def with_lock(self):
        await self.call(self.api.with_lock(self.zk, "/a")(self.never_called))

    async def multilock(self):
        await self.enter(
            lambda: self.api.MultiLock(self.api.Lock(self.zk, "/a"), self.api.Lock(self.zk, "/b"))
        )

    async def read(self):
        await self.enter(lambda: self.api.ReadWriteLock(self.zk, "/a").read)

    async def write(self):
        await self.enter(lambda: self.api.ReadWriteLock(self.zk, "/a").write)

    async def semaphore(self):
        await self.enter(lambda: self.api.Semaphore(self.zk, "/a", 1))

    async def semaphore_without_limit(self):
        await self.enter(lambda: self.api.Semaphore(self.zk, "/a"))

    async def contender_queue(self):
        await self.enter(lambda: self.api.ContenderQueue(self.zk, "/a").acquire())

    async def wait_lost(self):
        async with self.api.Lock(self.zk, "/a") as grant:
            await self.call(grant.wait_lost)

    async def wait_revoked(self):
        async with self.api.Lock(self.zk, "/a") as grant:
            await self.call(grant.wait_revoked)

    async def lead(self):
        await self.enter(lambda: self.api.Election(self.zk, "/a").lead())

    async def election_run_waiting(self):
        await self.call(self.api.Election(self.zk, "/a").run, self.never_called)

    async def election_run_leading(self):
        await self.api.Election(self.zk, "/a").run(self.hold, again=True)

    async def observe(self):
        await self.follow(self.api.Election(self.zk, "/a").observe())

    async def watch_holders(self):
        await self.follow(self.api.Lock(self.zk, "/a").watch_holders())

    async def once(self):
        await self.enter(lambda: self.api.Once(self.zk, "/a").turn("monday"))

    async def barrier(self):
        barrier = self.api.Barrier(self.zk, "/a")
        await barrier.close()
        await self.call(barrier.wait)

    async def double_barrier_enter(self):
        await self.enter(lambda: self.api.DoubleBarrier(self.zk, "/a", 2, layout=self.api.KAZOO))

    async def double_barrier_leave(self):
        async with self.api.DoubleBarrier(self.zk, "/double", 2, layout=self.api.KAZOO):
            self.about_to_wait()

    async def cyclic_barrier_enter(self):
        await self.enter(lambda: self.api.CyclicBarrier(self.zk, "/a", 2))

    async def cyclic_barrier_wait(self):
        async with self.api.CyclicBarrier(self.zk, "/cyclic", 2) as member:
            await self.call(member.wait)

    async def take(self):
        await self.enter(lambda: self.api.Queue(self.zk, "/queue").take())

    async def take_delayed(self):
        await self.api.Queue(self.zk, "/queue").put(b"", delay=DAY_SECONDS)
        await self.take()

    async def queue_run(self):
        await self.call(self.api.Queue(self.zk, "/queue").run, self.never_called)

    async def rate_front(self):
        limiter = self.api.RateLimiter(self.zk, "/a", 1, DAY_SECONDS)
        await limiter.acquire()
        await self.call(limiter.acquire)

    async def rate_second(self):
        await self.call(self.api.RateLimiter(self.zk, "/a", 1, DAY_SECONDS).acquire)

    async def rate_paused(self):
        limiter = self.api.RateLimiter(self.zk, "/a", 1, 1)
        await limiter.pause(DAY_SECONDS)
        await self.call(limiter.acquire)

    async def multi_rate_front(self):
        quota = self.quota()
        await quota.acquire()
        await self.call(quota.acquire)

    async def multi_rate_second(self):
        await self.call(self.quota().acquire)

    async def settle_in_outage(self):
        reservation = await self.quota().acquire()
        await self.stop_server()
        await self.call(reservation.settle, 0, 2)

    async def pause_in_outage(self):
        await self.stop_server()
        await self.call(self.api.RateLimiter(self.zk, "/a", 1, 1).pause, 1)

    async def partitioner(self):
        await self.api.Partitioner(self.zk, "/a", items={"a"}, settle=0).run(self.hold)

    async def partitioner_empty(self):
        await self.call(self.api.Partitioner(self.zk, "/a", items=(), settle=0).run, self.never_called)

    async def partitioner_queue(self):
        async def work(item, grant):
            await self.queue_run()

        await self.api.Partitioner(self.zk, "/a", items={"a"}, settle=0).run(work)

    async def timetable(self):
        async def job(run):
            pass

        timetable = self.api.Timetable(self.zk, "/a")
        timetable.add("job", job, every=1)
        await self.call(timetable.run)

    async def timetable_daily(self):
        async def job(run):
            pass

        timetable = self.api.Timetable(self.zk, "/a")
        timetable.add("job", job, every=DAY_SECONDS)
        await self.call(timetable.run)

    async def watch_data(self):
        await self.follow(self.zk.watch_data("/"))

    async def watch_children(self):
        await self.follow(self.zk.watch_children("/"))

    async def add_watch(self):
        await self.follow(self.zk.add_watch("/"))

    async def counter_watch(self):
        await self.follow(self.api.Counter(self.zk, "/a").watch())

    async def party_watch(self):
        await self.follow(self.api.Party(self.zk, "/a").watch())

    async def discovery_watch(self):
        await self.follow(self.api.Discovery(self.zk, "/a").watch("web"))

    async def brokers_watch(self):
        await self.follow(self.api.BrokerRegistry(self.zk).watch())

    async def topics_watch(self):
        await self.follow(self.api.Topics(self.zk).watch())

    async def config_enter(self):
        await self.enter(lambda: self.api.watch_config(self.zk, "/a"))

    async def config_wait_value(self):
        async with self.api.watch_config(self.zk, "/a", default=0) as config:
            await self.call(config.wait_value, bool)

    async def config_values(self):
        async with self.api.watch_config(self.zk, "/a", default=0) as config:
            await self.iterate(config.eventual_values())

    async def config_transition(self):
        async with self.api.watch_config(self.zk, "/a", default=0) as config:
            await self.call(config.wait_transition)

    async def cache_until(self):
        async with self.api.Cache(self.zk, "/a") as tree:
            await self.call(tree.until, len)

    async def cache_events(self):
        async with self.api.Cache(self.zk, "/a") as tree:
            await self.iterate(tree.events())

    async def join_taken(self):
        await self.enter(lambda: self.api.Party(self.zk, "/a").join(name="taken"))

    async def member_update(self):
        async with self.api.Party(self.zk, "/a").join() as me:
            await self.stop_server()
            await self.call(me.update, b"new")

    async def service_update(self):
        async with self.api.Discovery(self.zk, "/a").register(self.api.ServiceInstance("web", "host")) as me:
            await self.stop_server()
            await self.call(lambda: me.update(enabled=False))

    async def node_update(self):
        async with self.api.EphemeralNode(self.zk, "/a").keep() as node:
            await self.stop_server()
            await self.call(node.update, b"new")

    async def present_false(self):
        async with self.api.Party(self.zk, "/a").join() as me:
            await self.call(me.present.wait_value, False)

    async def run_leader(self):
        async def assign_leaders(term):
            await topics.settle(term, [1], caught_up=())

        async with self.broker() as (registry, me):
            topics = await self.create_topic()
            await registry.run_controller(1, assign_leaders)
            await registry.run_leader(me, self.hold)

    async def run_leader_idle(self):
        async with self.broker() as (registry, me):
            await self.call(registry.run_leader, me, self.never_called)

    async def run_cleanup(self):
        async def stored():
            return []

        async with self.broker() as (registry, me):
            await self.call(registry.run_cleanup, me, self.never_called, stored)

    async def leave(self):
        async with self.broker() as (registry, me):
            await self.call(registry.leave, me)

    async def controller(self):
        await self.call(self.api.BrokerRegistry(self.zk).run_controller, 1, self.api.Controller(self.zk).run)

    async def controller_standby(self):
        controller = self.api.Controller(self.zk)
        async with controller.standby():
            await self.call(self.api.BrokerRegistry(self.zk).run_controller, 2, controller.run)

    async def wait_for_leaders(self):
        topics = await self.create_topic()
        await self.call(topics.wait_for_leaders, "orders")

    async def wait_for_deletion(self):
        topics = await self.create_topic()
        await topics.delete("orders")
        await self.call(topics.wait_for_deletion, "orders")


class Partners(Program):
    """What another client does, in trio, beside the program with the same name. It starts first."""

    async def double_barrier_leave(self):
        self.about_to_wait()
        async with self.api.DoubleBarrier(self.zk, "/double", 2, layout=self.api.KAZOO) as member:
            await member.wait_lost()

    async def cyclic_barrier_wait(self):
        self.about_to_wait()
        async with self.api.CyclicBarrier(self.zk, "/cyclic", 2) as member:
            await member.wait_lost()

    async def lock(self):
        await self.occupy(self.api.Lock(self.zk, "/a"))

    async def multilock(self):
        await self.occupy(self.api.Lock(self.zk, "/b"))

    async def read(self):
        await self.occupy(self.api.ReadWriteLock(self.zk, "/a").write)

    async def write(self):
        await self.occupy(self.api.ReadWriteLock(self.zk, "/a").read)

    async def semaphore(self):
        await self.occupy(self.api.Semaphore(self.zk, "/a", 1))

    async def contender_queue(self):
        await self.occupy(self.api.ContenderQueue(self.zk, "/a").acquire())

    async def lead(self):
        await self.occupy(self.api.Election(self.zk, "/a").lead())

    async def once(self):
        await self.occupy(self.api.Once(self.zk, "/a").turn("monday"))

    async def join_taken(self):
        await self.occupy(self.api.Party(self.zk, "/a").join(name="taken"))

    lock_timeout = lock
    with_lock = lock
    semaphore_without_limit = semaphore
    election_run_waiting = lead
    rate_second = Waits.rate_front
    multi_rate_second = Waits.multi_rate_front
    controller_standby = Waits.controller


WAITS = [name for name, member in vars(Waits).items() if inspect.isfunction(member)]
