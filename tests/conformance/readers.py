"""Adapters for the objects that keep a copy of a stored value. A peer stores a number, and the subject reads.

`flavors` loads this file again for threads, so the restrictions in `adapters` apply here too. The classes of
both files then share one namespace, so their names must differ.
"""

from coord.recipes.kafka.records import (
    BrokerInfo,
    PartitionState,
    TopicRecord,
    broker_path,
    encode_broker,
    encode_state,
    encode_topic,
    state_path,
    topic_path,
)
from tests.conformance.base_adapters import Adapter


class Reader(Adapter):
    """By default, `use` appends each state of a channel to the actor's `states`."""

    is_channel = True
    """If false, the body receives an object that a background task updates."""
    retries_in_threads = False
    """Whether that task retries a refused read in threads. If so, the adapter has `is_stale`."""

    @staticmethod
    def number_in(state):
        """Return the number that a channel's state, or the body's object, shows. None means no number."""
        return state

    @property
    def number(self):
        return self.options["number"]

    async def store(self):
        """Store the option `number` until this is cancelled. Each number takes the same transactions."""
        await self.write(self.path, b"%d" % self.number)

    async def write(self, path, data):
        await self.zk.ensure_path(path)
        await self.zk.set(path, data)

    async def use(self):
        async with self.watch() as source:
            if self.is_channel:
                async for state in source:
                    self.actor.states.append(state)
            else:
                await self.body(source)


class ConfigValue(Reader):
    recipe = "watch_config"
    is_channel = False
    retries_in_threads = True

    def watch(self):
        return self.api.watch_config(self.zk, self.path)

    @staticmethod
    def number_in(config):
        return config.value

    @staticmethod
    def is_stale(config):
        return config.error is not None


class CacheContents(Reader):
    recipe = "Cache"
    is_channel = False
    retries_in_threads = True

    def watch(self):
        return self.api.Cache(self.zk, self.path)

    async def store(self):
        await self.write(f"{self.path}/child", b"%d" % self.number)

    @staticmethod
    def number_in(tree):
        node = tree.snapshot().get(f"{tree.path}/child")
        return node and int(node.data)

    @staticmethod
    def is_stale(tree):
        return tree.stale


class CounterValues(Reader):
    recipe = "Counter"

    def make(self):
        return self.api.Counter(self.zk, self.path)


class LockHolders(Reader):
    recipe = "Lock"

    def make(self, data=b""):
        return self.api.Lock(self.zk, self.path, data)

    def watch(self):
        return self.make().watch_holders()

    async def store(self):
        async with self.make(b"%d" % self.number) as grant:
            await self.body(grant)

    @staticmethod
    def number_in(holders):
        return int(holders[0].data) if holders else None


class WriteLockHolders(LockHolders):
    recipe = "ReadWriteLock"

    def make(self, data=b""):
        return self.api.ReadWriteLock(self.zk, self.path, data).write


class SemaphoreHolders(LockHolders):
    recipe = "Semaphore"

    def make(self, data=b""):
        return self.api.Semaphore(self.zk, self.path, data=data, **self.pick(limit=1))

    async def use_twice(self):
        """Let one object learn the stored limit, and acquire it again after a pause."""
        semaphore = self.make()
        async with semaphore:
            pass
        await self.body(None)
        async with semaphore as grant:
            await self.body(grant)


class ElectionLeaders(Reader):
    recipe = "Election"

    def watch(self):
        return self.api.Election(self.zk, self.path).observe()

    async def store(self):
        async with self.api.Election(self.zk, self.path, b"%d" % self.number).lead() as term:
            await self.body(term)

    @staticmethod
    def number_in(leader):
        return leader and int(leader.data)


class PartyViews(Reader):
    recipe = "Party"

    def make(self):
        return self.api.Party(self.zk, self.path)

    async def store(self):
        async with self.make().join(b"%d" % self.number, name="a") as membership:
            await self.body(membership)

    @staticmethod
    def number_in(view):
        return max((int(member.data) for member in view.members), default=None)


class ServiceInstances(Reader):
    recipe = "Discovery"

    def watch(self):
        return self.api.Discovery(self.zk, self.path).watch("web")

    async def store(self):
        instance = self.api.ServiceInstance("web", "host", port=self.number, id="a")
        async with self.api.Discovery(self.zk, self.path).register(instance) as member:
            await self.body(member)

    @staticmethod
    def number_in(instances):
        return instances[0].port if instances else None


class ProviderPicks(ServiceInstances):
    recipe = "ServiceProvider"
    is_channel = False

    def watch(self):
        return self.api.ServiceProvider(self.zk, self.path, "web")

    @staticmethod
    def number_in(provider):
        instance = provider.pick()
        return instance and instance.port


class BrokerViews(Reader):
    recipe = "BrokerRegistry"

    def make(self):
        return self.api.BrokerRegistry(self.zk, self.path)

    async def store(self):
        info = self.api.BrokerInfo(1, [("PLAINTEXT", "host", self.number)])
        async with self.make().register(info) as registration:
            await self.body(registration)

    @staticmethod
    def number_in(view):
        return view.brokers[1].info.port if view.brokers else None


class TopicsViews(Reader):
    """No broker has registered, so the cluster has no ID that would reveal another server."""

    recipe = "Topics"

    def make(self):
        return self.api.Topics(self.zk, self.path)

    async def store(self):
        await self.write(self.path + topic_path("orders"), encode_topic(TopicRecord({0: (self.number,)})))

    @staticmethod
    def number_in(view):
        return view.topics["orders"].replicas[0][0] if view.topics else None


class RoutedLeaders(TopicsViews):
    """The number is the ID of the leader."""

    is_channel = False

    def watch(self):
        return self.make().router("orders")

    async def store(self):
        await super().store()
        state = PartitionState(self.number, 0, 0, (self.number,))
        await self.write(self.path + state_path("orders", 0), encode_state(state))
        registration = encode_broker(BrokerInfo(self.number), timestamp_ms=0)
        await self.write(self.path + broker_path(self.number), registration)

    @staticmethod
    def number_in(router):
        leader = router.leader(("orders", 0))
        return leader and leader.id


READERS = [
    value for value in list(globals().values()) if isinstance(value, type) and getattr(value, "recipe", "")
]
