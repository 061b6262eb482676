"""What the scenarios share: the clients, and the checks of a critical section and of its data."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio

from coord import BadVersion, Client, ConnectionLost, SessionExpired
from recipes import Grant, GrantLost, Item, Retry
from tests.robustness.recipe_exploration.contenders import CriticalSection
from tests.robustness.simulation.recipes.network import ClientNetwork

CLIENTS: Final = 4
REGISTERS: Final = [f"/registers/{number}" for number in range(CLIENTS)]


class Register:
    """A znode whose version counts its writes. It knows which writes were acknowledged to any client."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.acknowledged = 0

    async def read(self, zk: Client, expected: int | None = None) -> int:
        """Return the version, which must include the writes acknowledged so far, or the `expected` ones.

        This is a plain read, so only the recipe can ensure that.
        """
        expected = self.acknowledged if expected is None else expected
        _, stat = await zk.get(self.path)
        assert stat.version >= expected, f"a client reads version {stat.version} after version {expected}"
        return stat.version

    async def write(self, zk: Client) -> None:
        while True:
            with Retry():
                stat = await zk.set(self.path, b"")
                self.acknowledged = max(self.acknowledged, stat.version)
                return

    async def increment(self, grant: Grant | Item, version: int) -> None:
        """Write once, as the only holder of `grant`, who has read `version`."""
        try:
            with suppress(ConnectionLost):  # the write may have been applied
                async with grant.transaction() as transaction:
                    transaction.set(self.path, b"", version=version)
                self.acknowledged = version + 1
        except BadVersion:
            raise AssertionError(f"the holder has read version {version}, which was not the last") from None


class Workload:
    def __init__(self, network: ClientNetwork, clients: list[Client], done: Counter[str]) -> None:
        self.network = network
        self.random = network.random
        self.clients = clients
        self.done = done
        """Statistics, which show that the scenarios do their work."""
        self.registers = [Register(path) for path in REGISTERS]
        self.sections: defaultdict[int, CriticalSection] = defaultdict(CriticalSection)
        self._tokens: Counter[int] = Counter()

    async def prepare(self) -> None:
        for path in REGISTERS:
            await self.clients[0].create(path, make_parents=True)
        for zk in self.clients:
            await zk.sync()

    async def pause(self, longest: float = 0.3) -> None:
        """Sleep for a random time, and often not at all."""
        await trio.sleep(max(0, self.random.uniform(-longest / 2, longest)))

    def exists(self, path: str) -> bool:
        """Whether any member has applied the creation of this znode."""
        servers = (member.server for member in self.network.ensemble.members if member.running)
        return any(path in server.replica.machine.tree.nodes for server in servers)

    async def on_all_clients(self, fn: Callable[[Client], Awaitable[None]]) -> None:
        async with trio.open_nursery() as nursery:
            for zk in self.clients:
                nursery.start_soon(fn, zk)

    async def contend(self, attempt: Callable[[Client], Awaitable[None]], times: int = 5) -> None:
        """Have every client make several attempts, each of which may fail as a recipe may."""

        async def repeat(zk: Client) -> None:
            for _ in range(times):
                await self.pause()
                with self.tolerating_losses(), suppress(trio.TooSlowError, trio.WouldBlock):
                    await attempt(zk)

        await self.on_all_clients(repeat)

    def wait_options(self) -> dict[str, object]:
        """Return the arguments of an acquisition. Some contenders give up, and so leave from the middle."""
        return self.random.choice([{}, {}, {}, {}, {"timeout": self.random.uniform(0, 1)}, {"wait": False}])

    @contextmanager
    def tolerating_losses(self) -> Iterator[None]:
        try:
            yield
        except (GrantLost, SessionExpired, ConnectionLost) as error:
            self.done[type(error).__name__] += 1

    def record_grant(self, zk: Client, grant: Grant | Item, kind: str) -> None:
        name = self.network.names[self.clients.index(zk)]
        self.network.note(f"{name} holds {grant!r}")
        self.network.newest_holder.value = name
        self.done[kind] += 1

    async def write_exclusively(self, zk: Client, grant: Grant | Item, number: int = 0) -> None:
        """Check that the holder is alone, has the newest token, and sees its predecessors' writes."""
        register = self.registers[number]
        self.record_grant(zk, grant, "exclusive grants")
        with self.sections[number].entered("writer", {}):
            assert grant.token > self._tokens[number], "the token is not greater than its predecessor's"
            self._tokens[number] = grant.token
            version = await register.read(zk)
            await self.pause()
            await register.increment(grant, version)
            await self.pause(0.1)

    async def read_shared(self, zk: Client, grant: Grant, limit: int) -> None:
        """Check that there is no writer, at most `limit` readers, and that the last write is visible."""
        self.record_grant(zk, grant, "shared grants")
        with self.sections[0].entered("reader", {"reader": limit - 1}):
            await self.registers[0].read(zk)
            await self.pause()
