"""One adapter for each way to use a public recipe. An adapter tells the checks how to operate its recipe.

The code is written for trio and asyncio. For threads, `flavors` loads this file again with `async` and
`await` removed. So a program may await only coord's API and other methods of its adapter. The methods that
only *peers* run (`occupy`, `allow`, `pass_by`, `visit`, `change` and `count`) always run in trio.

To add a recipe, subclass `Adapter` or `Holder`, and set the attributes that describe it. They decide which
checks apply. For each rule that no check covers, declare the reason in `exemptions`.
"""

from contextlib import asynccontextmanager, suppress
from math import nan
from types import MappingProxyType
from uuid import uuid4

import trio

from coord import OPEN_ACL, NodeExists
from coord.internal.tasks import background_task
from coord.recipes.kafka.records import PartitionState, encode_state, state_path
from recipes import CURATOR, KAZOO
from tests.conformance.base_adapters import Adapter, Holder
from tests.conformance.rules import (
    EXCLUDES_NOBODY,
    NEVER_WAITS,
    NO_LAYOUT,
    NO_LIMIT,
    NO_PARTICIPANTS,
    ONLY_IN_COORD,
    UNCOUNTED_PARTICIPANTS,
    Exemption,
    Rule,
)

ACL = ("acl", tuple(OPEN_ACL))
BAD_DATA = ("data", 7)
CENTURY_SECONDS = 100 * 365 * 24 * 3600
"""A job with this interval runs only when a check requests it."""
LEASE_EXEMPTIONS = (
    Exemption(Rule.GRANTS, "A lease ends at a time of day, and does not depend on a session or a block."),
    Exemption(
        Rule.REPLACEMENT, "Each call reads the stored lease, and the object remembers nothing between calls."
    ),
    Exemption(
        Rule.REFUSAL, "Each call reads the stored lease, and the object remembers nothing between calls."
    ),
)
RATE_EXEMPTIONS = (
    Exemption(Rule.GRANTS, "A permit is consumed when it is granted, so it cannot be lost."),
    UNCOUNTED_PARTICIPANTS,
    ONLY_IN_COORD,
)
BAD_TIMEOUTS = (("timeout", -2), ("timeout", nan))


# -- locks ----------------------------------------------------------------------------------------------


class Lock(Holder):
    recipe = "Lock"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT)
    watches = has_timeout = has_layouts = True
    invalid = (BAD_DATA, *BAD_TIMEOUTS)
    sequences = (ACL,)

    def make(self):
        return self.api.Lock(self.zk, self.path, **self.pick("data", "layout", "acl"))

    def watch(self):
        return self.make().watch_holders()


class ReadLock(Lock):
    recipe = "ReadWriteLock"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT)
    watches = False

    def both(self):
        return self.api.ReadWriteLock(self.zk, self.path, **self.pick("data", "layout", "acl"))

    def make(self):
        return self.both().read

    async def occupy(self):
        async with self.both().write as grant:
            await self.body(grant)


class WriteLock(ReadLock):
    watches = True

    def make(self):
        return self.both().write

    async def construct(self):
        await self.body(self.both())


class LockWithBackgroundRelease(Lock):
    def make(self):
        return self.api.Lock(self.zk, self.path, wait_for_release=False, **self.pick("data", "layout", "acl"))


class ReadLockWithBackgroundRelease(ReadLock):
    def both(self):
        options = self.pick("data", "layout", "acl")
        return self.api.ReadWriteLock(self.zk, self.path, wait_for_release=False, **options)


class Grants(tuple):
    @property
    def lost(self):
        return any(grant.lost for grant in self)

    @property
    def stopping(self):
        return any(grant.stopping for grant in self)


class MultiLock(Holder):
    recipe = "MultiLock"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT)
    has_timeout = has_layouts = True
    invalid = BAD_TIMEOUTS

    def make(self):
        paths = (self.path, f"{self.path}-second")
        return self.api.MultiLock(*(self.api.Lock(self.zk, path, **self.pick("layout")) for path in paths))

    async def use(self):
        async with self.acquire(self.make()) as grants:
            await self.body(Grants(grants))

    async def occupy(self):
        async with self.api.Lock(self.zk, f"{self.path}-second", **self.pick("layout")) as grant:
            await self.body(grant)


class Semaphore(Lock):
    recipe = "Semaphore"
    exemptions = (UNCOUNTED_PARTICIPANTS,)
    invalid = (*Lock.invalid, ("limit", 0), ("limit", 1.5))

    def make(self):
        return self.api.Semaphore(self.zk, self.path, **self.pick("data", "layout", "acl", limit=1))

    async def keep_using(self):
        semaphore = self.make()

        async def hold(handle):
            async with semaphore:
                await self.body(handle)

        if self.options.get("is_decorated"):
            hold = self.api.with_semaphore(self.zk, self.path, self.options["limit"])(self.body)
        while True:
            await hold(None)

    async def set_limit(self):
        await self.api.Semaphore(self.zk, self.path).set_limit(self.options["limit"])


class Lease(Adapter):
    recipe = "Lease"
    exemptions = (*LEASE_EXEMPTIONS, NO_LIMIT)
    waits = named = True
    invalid = (("seconds", 0), ("seconds", nan), ("name", b"bytes instead of text"))

    def make(self):
        return self.api.Lease(self.zk, self.path, holder=self.holder, **self.pick(seconds=3600))

    @property
    def holder(self):
        return self.options.get("name", "a")

    async def use(self):
        await self.body(await self.make().take())

    async def occupy(self):
        async with self.api.Lock(self.zk, self.path) as grant:  # a client that hangs while it takes the lease
            await self.body(grant)

    async def count(self):
        return int(await self.make().current() is not None)


class MultiLease(Lease):
    recipe = "MultiLease"
    exemptions = (*LEASE_EXEMPTIONS,)
    invalid = (*Lease.invalid, ("count", 0))

    def make(self):
        arguments = self.pick(count=2, seconds=3600)
        return self.api.MultiLease(self.zk, path=self.path, holder=self.holder, **arguments)

    async def occupy(self):
        async with self.api.Lock(self.zk, f"{self.path}/0") as grant:
            await self.body(grant)

    async def count(self):
        return len(await self.make().holders())


class RateLimiterPause(Adapter):
    recipe = "RateLimiter"
    invalid = (("seconds", -1), ("seconds", nan), ("seconds", "5"))

    def make(self):
        return self.api.RateLimiter(self.zk, self.path, **self.pick(limit=1, period=5))

    async def use(self):
        await self.body(await self.make().pause(**self.pick(seconds=5)))


class RateLimiter(RateLimiterPause):
    exemptions = (*RATE_EXEMPTIONS,)
    waits = stands_by = has_timeout = True
    invalid = (("limit", 0), ("period", nan), ("permits", 2), *BAD_TIMEOUTS)

    async def use(self):
        await self.body(await self.make().acquire(**self.pick("permits", "timeout")))

    async def keep_using(self):
        limiter = self.make()
        while True:
            await self.body(await limiter.acquire())

    async def occupy(self):
        """Take the turn of a waiter that is so far away that the others wait a day for it."""
        ticket = f"{self.path}/waiters/0-1-1-86400000-1-{uuid4().hex}__lock__0000000000"
        try:
            await self.body(await self.zk.create(ticket, b"1", ephemeral=True, make_parents=True))
        finally:
            self.zk.janitor.delete(ticket)


class MultiRateLimiter(RateLimiter):
    """The options apply to the second limiter. The first one always has free permits, and gets a refund."""

    recipe = "MultiRateLimiter"
    exemptions = (*RATE_EXEMPTIONS,)

    def make(self):
        return self.api.MultiRateLimiter(
            self.api.RateLimiter(self.zk, f"{self.path}-first", 1000, 5), super().make()
        )

    async def use(self):
        permits = self.options.get("permits", 1)
        reservation = await self.make().acquire(2, permits, **self.pick("timeout"))
        await reservation.settle(1, permits)
        await self.body(reservation)


# -- leaders and jobs -----------------------------------------------------------------------------------


class ElectionLead(Lock):
    recipe = "Election"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT)
    stands_by = True

    def make(self):
        return self.api.Election(self.zk, self.path, **self.pick("data", "layout", "acl"))

    async def use(self):
        async with self.make().lead(**self.pick("timeout")) as term:
            await self.body(term)

    def watch(self):
        return self.make().observe()


class ElectionRun(ElectionLead):
    watches = has_timeout = False
    calls_function = True
    invalid = (("function", None), ("pause", -1))
    sequences = ()

    async def use(self):
        await self.make().run(self.function, **self.pick("pause"))


class OnceTurn(Holder):
    recipe = "Once"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT, ONLY_IN_COORD)
    has_timeout = True
    invalid = (BAD_DATA, *BAD_TIMEOUTS, ("turn", 1.5), ("remember", 0), ("within", -1))
    sequences = (ACL,)

    def make(self):
        return self.api.Once(self.zk, self.path, **self.pick("data", "acl", "remember", "within"))

    async def use(self):
        async with self.make().turn(self.options.get("turn", "monday"), **self.pick("timeout")) as grant:
            if grant:
                await self.body(grant)


class OnceRun(OnceTurn):
    has_timeout = False
    calls_function = runs_once = True
    invalid = (("function", None),)
    sequences = ()

    async def use(self):
        await self.make().run(self.function, "monday")


class Timetable(Holder):
    recipe = "Timetable"
    exemptions = (UNCOUNTED_PARTICIPANTS, ONLY_IN_COORD, NEVER_WAITS)
    needs_partner = stands_by = calls_function = runs_once = True
    resumes = False  # an interrupted run is repeated after a backoff, because it may have crashed its worker
    invalid = (("function", None), ("every", 0), ("tries", 0))
    sequences = (ACL,)

    def make(self):
        return self.api.Timetable(self.zk, self.path, **self.pick("acl", "clock"))

    def make_with_job(self):
        """In asyncio, `add` needs a running event loop, so it is not part of the construction."""
        timetable = self.make()
        timetable.add("job", self.function, **self.pick("tries", every=CENTURY_SECONDS))
        return timetable

    async def construct(self):
        await self.body(self.make_with_job())

    async def use(self):
        await self.make_with_job().run()

    async def keep_failing(self):
        async def fail(run):
            self.record(run)
            raise ZeroDivisionError

        self.options["function"] = fail
        await self.use()

    async def answer_is_busy(self):
        """Tell whether the job has a run that has not ended."""
        await self.body((await self.make().jobs())[0].run is not None)

    async def allow(self):
        """Request a run. The job exists only after a worker has started."""
        timetable = self.make_with_job()
        if not await timetable.jobs():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(timetable.run)
                while True:  # polling would stop virtual time, and thus the backoff of another worker
                    with self.zk.watch() as watch:
                        await self.zk.exists(f"{self.path}/job/timetable", watch=watch)
                        if await timetable.jobs():
                            break
                        await watch.wait()
                nursery.cancel_scope.cancel()
        await timetable.start("job")

    async def occupy(self):
        await self.allow()
        await self.use()


# -- work -----------------------------------------------------------------------------------------------


class QueuePut(Adapter):
    recipe = "Queue"
    exemptions = (UNCOUNTED_PARTICIPANTS,)
    has_layouts = True
    invalid = (("items", [b"valid", 7]), ("items", b"bytes"), ("priority", 1000))
    sequences = (ACL, ("items", [b"job"]))
    tries = 1
    """With one try, an item that is taken but not delivered is never delivered."""

    def make(self):
        locks = {"lock_path": f"{self.path}-locks"} if self.options.get("layout") is CURATOR else {}
        return self.api.Queue(self.zk, self.path, **self.pick("layout", "acl", tries=self.tries), **locks)

    async def use(self):
        await self.body(await self.make().put_all(**self.pick("priority", items=[b"job"])))

    async def count(self):
        return await self.make().size()


class QueueTake(QueuePut):
    grants = waits = needs_partner = stands_by = has_timeout = True
    invalid = (*BAD_TIMEOUTS, ("tries", 0), ("hold_at_most", 0))
    sequences = ()

    async def use(self):
        async with self.make().take(**self.pick("timeout", "hold_at_most")) as item:
            await self.body(item)

    async def occupy(self):
        """The queue is empty."""

    async def allow(self):
        await self.make().put(b"job")

    async def visit(self):
        await self.allow()
        async with self.make().take():
            pass


class QueueRun(QueueTake):
    has_timeout = False
    calls_function = True
    invalid = (
        ("function", None),
        ("concurrency", 0),
        ("concurrency", 1.5),
        ("grace", -1),
        ("hold_at_most", 0),
    )
    tries = None  # `run` has to get a lost item again

    async def use(self):
        await self.make().run(self.function, **self.pick("concurrency", "grace", "hold_at_most"))


class Partitioner(Holder):
    recipe = "Partitioner"
    exemptions = (NO_LIMIT, NEVER_WAITS)
    named = calls_function = divides_items = True
    invalid = (("function", None), ("items", "text"), ("items", ["a/b"]), ("settle", -1), ("name", "a/b"))
    sequences = (("items", ["item"]),)
    churn_options = MappingProxyType({"settle": 5})

    def make(self):
        arguments = self.pick("name", items=["item"], identifier="b", settle=0)
        return self.api.Partitioner(self.zk, self.path, **arguments)

    async def use(self):
        await self.make().run(self.options.get("function", self.work))

    async def work(self, item, grant):
        self.actor.states.append(item)
        await self.body(grant)

    async def occupy(self):
        async with self.api.Lock(
            self.zk, f"{self.path}/locks/item"
        ) as grant:  # a worker that is slow to stop
            await self.body(grant)

    async def visit(self):
        await self.api.Partitioner(self.zk, self.path, ["item"], "z").run(self.work)

    async def count(self):
        return await self.count_children(f"{self.path}/party")


class StickyPartitioner(Partitioner):
    def make(self):
        arguments = self.pick("name", items=["item"], identifier="b", settle=0)
        return self.api.Partitioner(self.zk, self.path, sticky=True, **arguments)

    async def visit(self):
        await self.api.Partitioner(self.zk, self.path, ["item"], "z", sticky=True).run(self.work)


class Barrier(Adapter):
    recipe = "Barrier"
    exemptions = (EXCLUDES_NOBODY, NO_PARTICIPANTS, NO_LIMIT)
    waits = True

    def make(self):
        return self.api.Barrier(self.zk, self.path)

    async def use(self):
        await self.body(await self.make().wait())

    async def occupy(self):
        await self.make().close()

    async def allow(self):
        await self.make().open()

    async def pass_by(self):
        await self.allow()
        await self.occupy()


class DoubleBarrier(Holder):
    recipe = "DoubleBarrier"
    exemptions = (NO_LIMIT,)
    needs_partner = named = has_timeout = True
    invalid = (BAD_DATA, *BAD_TIMEOUTS, ("count", 0), ("count", 1.5), ("name", "a/b"))
    sequences = (ACL,)

    def make(self):
        return self.api.DoubleBarrier(
            self.zk, self.path, **self.pick("data", "acl", "name", count=2, layout=KAZOO)
        )

    def acquire(self, recipe):
        return recipe.enter(**self.pick("timeout")) if "timeout" in self.options else recipe

    async def occupy(self):
        """The second member is missing."""

    async def allow(self):
        while True:
            await self.pass_by()

    async def pass_by(self):
        async with self.make():
            pass

    async def count(self):
        """If a round starts with only the named member, the znode `ready` raises the count."""
        return await self.count_children(self.path)


class CyclicBarrier(DoubleBarrier):
    recipe = "CyclicBarrier"
    exemptions = (
        Exemption(Rule.RESTART, "Its members have no names. A restarted one waits for the next group."),
    )
    named = False
    invalid = (BAD_DATA, *BAD_TIMEOUTS, ("count", 0), ("count", 1.5), ("count", 1001))

    def make(self):
        return self.api.CyclicBarrier(self.zk, self.path, **self.pick("data", "acl", count=2))

    async def pass_by(self):
        with suppress(self.api.BarrierBroken):
            await super().pass_by()

    async def count(self):
        return await self.count_children(f"{self.path}/cyclic-barrier/members")


class CyclicBarrierWait(Adapter):
    """The body follows a `wait()`. The peer is the other member of the group."""

    recipe = "CyclicBarrier"
    waits = needs_partner = has_timeout = True

    def make(self):
        return self.api.CyclicBarrier(self.zk, self.path, 2)

    def gate(self):
        """It is closed while the peer is about to call `wait()`."""
        return self.api.Barrier(self.zk, f"{self.path}/gate")

    @asynccontextmanager
    async def member_after_the_peer(self):
        async with self.make() as member:
            await self.gate().wait()
            yield member

    async def use(self):
        async with self.make() as member:
            await self.body(await member.wait(**self.pick("timeout")))

    async def occupy(self):
        """Call `wait()` when cancelled, because leaving without it would fail the subject's wait."""
        self.record(None)
        while True:
            with suppress(self.api.BarrierBroken):
                async with self.make() as member:
                    try:
                        await trio.sleep_forever()
                    finally:
                        with (
                            trio.CancelScope(shield=True),
                            suppress(self.api.BarrierBroken, trio.TooSlowError),
                        ):
                            await member.wait(timeout=0)

    async def allow(self):
        while True:
            await self.pass_by()

    async def pass_by(self):
        await self.gate().close()
        with suppress(self.api.BarrierBroken):
            async with self.make() as member, background_task(self._open_gate_after_arrival):
                await member.wait()

    async def _open_gate_after_arrival(self):
        while (await self.zk.exists(f"{self.path}/cyclic-barrier/waits")).version == 0:
            pass
        await self.gate().open()


# -- groups ---------------------------------------------------------------------------------------------


class Party(Adapter):
    recipe = "Party"
    exemptions = (EXCLUDES_NOBODY, NO_LIMIT, NEVER_WAITS)
    registers = watches = named = has_layouts = True
    invalid = (BAD_DATA, ("name", "a/b"))
    sequences = (ACL,)

    def make(self):
        return self.api.Party(self.zk, self.path, **self.pick("layout", "acl"))

    async def use(self):
        required = {"name": "a"} if self.options.get("layout") is CURATOR else {}
        async with self.make().join(**self.pick("data", "name", **required)) as membership:
            await self.body(membership)

    async def count(self):
        return len(await self.make().members())


class Discovery(Adapter):
    recipe = "Discovery"
    exemptions = (EXCLUDES_NOBODY, NO_LIMIT, NEVER_WAITS)
    registers = watches = named = True
    invalid = (("port", "80"), ("payload", [1]), ("name", "a/b"))
    sequences = (ACL,)

    def make(self):
        return self.api.Discovery(self.zk, self.path, **self.pick("acl"))

    async def use(self):
        name = self.options.get("name", "a")
        instance = self.api.ServiceInstance("web", "host", id=name, **self.pick("payload", port=80))
        async with self.make().register(instance) as member:
            await self.body(member)

    def watch(self):
        return self.make().watch("web")

    async def count(self):
        return len(await self.make().instances("web"))


class ServiceProvider(Adapter):
    recipe = "ServiceProvider"
    exemptions = (EXCLUDES_NOBODY, NO_PARTICIPANTS, NO_LIMIT, NEVER_WAITS)
    picks = True
    invalid = (("strategy", "first"), ("avoid_for", -1), ("name", "a/b"))

    def make(self):
        return self.api.ServiceProvider(self.zk, self.path, **self.pick("strategy", "avoid_for", name="web"))

    async def use(self):
        async with self.make() as provider:
            self.actor.states.append(provider.pick())
            await self.body(provider)

    async def visit(self):
        instance = self.api.ServiceInstance("web", "host")
        async with self.api.Discovery(self.zk, self.path).register(instance) as member:
            await self.body(member)


class BrokerRegistry(Adapter):
    recipe = "BrokerRegistry"
    exemptions = (
        NO_LIMIT,
        ONLY_IN_COORD,
        Exemption(
            Rule.CONVENTIONS, "Its waiting calls need a controller, so they are checked with `Controller`."
        ),
    )
    registers = watches = named = True
    invalid = (("id", -1), ("listeners", [("PLAINTEXT", "host", 70_000)]))
    sequences = (("listeners", [("PLAINTEXT", "host", 9092)]),)

    def make(self):
        return self.api.BrokerRegistry(self.zk, self.path)

    async def use(self):
        """The broker's id is its name."""
        info = self.api.BrokerInfo(**self.pick(id=1, listeners=[("PLAINTEXT", "host", 9092)]))
        async with self.make().register(info) as registration:
            await self.body(registration)

    def shows_change(self, state):
        return bool(state.brokers)

    async def count(self):
        return sum(
            bool(broker.info and broker.info.endpoints) for broker in (await self.make().brokers()).values()
        )


class Controller(Holder):
    recipe = "Controller"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT, ONLY_IN_COORD)
    stands_by = calls_function = True
    invalid = (("function", None), ("id", -1))

    def make(self):
        return self.api.Controller(self.zk, self.path)

    async def use(self):
        registry = self.api.BrokerRegistry(self.zk, self.path)
        await registry.run_controller(self.options.get("id", 1), self.function)

    async def body(self, term):
        if "error" in self.options:
            await super().body(term)
        entry = self.record(term)
        try:
            await self.make().run(term)
        finally:
            entry.running = False

    async def construct(self):
        self.actor.record(self.make())


class PartitionLeader(Holder):
    """Broker 1 has the only replica of a partition. A peer runs the controller."""

    recipe = "BrokerRegistry"
    needs_partner = stands_by = calls_function = True

    def make(self):
        return self.api.BrokerRegistry(self.zk, self.path)

    async def use(self):
        registry = self.make()
        if "function" in self.options:  # the check expects no znodes; a valid function would get ValueError
            await registry.run_leader(None, self.function)
        async with registry.register(self.api.BrokerInfo(1), disk_id="first") as registration:
            await registry.run_leader(registration, self.lead)

    async def lead(self, partition, grant):
        self.actor.states.append(partition)
        await self.body(grant)

    async def occupy(self):
        """There is no controller."""

    async def allow(self):
        with suppress(NodeExists):
            await self.api.Topics(self.zk, self.path).create("orders", {0: [1]})
        await self.make().run_controller(2, self.api.Controller(self.zk, self.path).run)


class Topics(Adapter):
    recipe = "Topics"
    exemptions = (EXCLUDES_NOBODY, NO_PARTICIPANTS, NO_LIMIT, ONLY_IN_COORD)
    watches = True
    invalid = (("topic", "a b"), ("replicas", [1, 1]), ("replicas", []))
    sequences = (("replicas", [1]),)

    def make(self):
        return self.api.Topics(self.zk, self.path)

    async def use(self):
        topic = self.options.get("topic", uuid4().hex)
        await self.body(await self.make().create(topic, {0: self.options.get("replicas", [1])}))

    async def occupy(self):
        """Leave work for a controller."""
        topics = self.make()
        for topic in ("orders", "moved", "old"):
            await topics.create(topic, {0: [1, 2], 1: [1, 2]})
        await topics.reassign({("orders", 0): [2, 1]})
        await topics.delete("old")
        # A plan waits only for moves that have a leader and live targets.
        state = encode_state(PartitionState(1, 0, 0, (1, 2)))
        for number in (0, 1):
            await self.zk.create(self.path + state_path("moved", number), state, make_parents=True)
        registry = self.api.BrokerRegistry(self.zk, self.path)
        async with registry.register(self.api.BrokerInfo(1)), registry.register(self.api.BrokerInfo(2)):
            await self.body(None)

    async def control(self):
        registry = self.api.BrokerRegistry(self.zk, self.path)
        with suppress(NodeExists):
            await self.make().create("orders", {0: [1]})
        async with registry.register(self.api.BrokerInfo(1)):
            await registry.run_controller(1, self.api.Controller(self.zk, self.path).run)

    async def await_control(self):
        topics = self.make()
        with suppress(NodeExists):  # `control` may not have created it yet.
            await topics.create("orders", {0: [1]})
        await self.body(await topics.wait_for_leaders("orders"))

    def shows_change(self, state):
        return bool(state.topics)

    async def count(self):
        return sum(map(len, (await self.make().assignments()).values()))


# -- primitives -----------------------------------------------------------------------------------------


class ContenderQueue(Holder):
    recipe = "ContenderQueue"
    exemptions = (UNCOUNTED_PARTICIPANTS, NO_LIMIT)
    has_timeout = True
    invalid = (BAD_DATA, *BAD_TIMEOUTS)
    sequences = (ACL,)

    def make(self):
        return self.api.ContenderQueue(self.zk, self.path, **self.pick("acl"))

    def acquire(self, recipe):
        return recipe.acquire(**self.pick("data", "timeout"))


class EphemeralNode(Adapter):
    """The znode's path is its name."""

    recipe = "EphemeralNode"
    exemptions = (
        EXCLUDES_NOBODY,
        NO_LIMIT,
        Exemption(Rule.LAYOUTS, "Its caller chooses the name of its znode."),
        NEVER_WAITS,
    )
    registers = named = True
    invalid = (BAD_DATA,)
    sequences = (ACL,)

    def make(self):
        return self.api.EphemeralNode(self.zk, self.path, **self.pick("data", "acl"))

    async def use(self):
        async with self.make().keep() as node:
            await self.body(node)

    async def count(self):
        return int(await self.zk.exists(self.path) is not None)


# -- shared values --------------------------------------------------------------------------------------


class Counter(Adapter):
    recipe = "Counter"
    exemptions = (EXCLUDES_NOBODY, NO_PARTICIPANTS, NO_LIMIT, NEVER_WAITS)
    watches = True
    invalid = (("amount", "1"), ("amount", 0.5), ("default", "0"))

    def make(self):
        return self.api.Counter(self.zk, self.path, **self.pick("default", "codec"))

    async def use(self):
        await self.body(await self.make().add(self.options.get("amount", 1)))

    async def count(self):
        return await self.make().value()


class Cache(Adapter):
    recipe = "Cache"
    exemptions = (EXCLUDES_NOBODY, NO_PARTICIPANTS, NO_LIMIT, NO_LAYOUT)
    watches = True
    invalid = (("depth", -1),)

    def make(self):
        return self.api.Cache(self.zk, self.path, **self.pick("depth"))

    async def use(self):
        async with self.make() as tree:
            await self.body(tree)

    @asynccontextmanager
    async def watch(self):
        async with self.make() as tree, tree.events() as events:
            self.actor.states.append(False)  # the tree is the first state; the events are the later ones
            yield events

    def shows_change(self, state):
        return isinstance(state, self.api.Added)

    async def change(self):
        await self.zk.create(self.path)


class WatchConfig(Adapter):
    recipe = "watch_config"
    exemptions = (EXCLUDES_NOBODY, NO_PARTICIPANTS, NO_LIMIT, NO_LAYOUT)
    waits = needs_partner = watches = True
    invalid = (("parse", None),)

    async def use(self):
        async with self.api.watch_config(self.zk, self.path, **self.pick("parse")) as config:
            await self.body(config)

    async def construct(self):
        async with self.api.watch_config(self.zk, self.path, default=0) as config:
            await self.body(config)

    @asynccontextmanager
    async def watch(self):
        async with self.api.watch_config(self.zk, self.path, default=0) as config:
            yield config.eventual_values()

    async def occupy(self):
        """The znode is missing."""

    async def allow(self):
        await self.zk.create(self.path, b"1")

    change = allow


ADAPTERS = [
    value for value in list(globals().values()) if isinstance(value, type) and getattr(value, "recipe", "")
]
