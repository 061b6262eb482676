"""The faults of the members and of whole clients. `network` has those of single connections."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from coord.testing import EmbeddedMember
from tests.robustness.simulation.recipes.network import SESSION_SECONDS, ClientNetwork
from tests.support.ensemble.lag import lagging

FAULTY_SECONDS: Final = 60.0
"""After this time the faults end, so that every scenario can finish."""


class Faults:
    """Injects faults. Each seed chooses its own mix, so some seeds have only one kind."""

    def __init__(self, network: ClientNetwork) -> None:
        self._network = network
        self._ensemble = network.ensemble
        self._random = network.random

    async def run(self, task_status: trio.TaskStatus[trio.CancelScope]) -> None:
        """Inject faults until the scope in `task_status` ends, and then undo all of them."""
        network, random = self._network, self._random
        network.move_after_event = random.choice([0.1, 0.5, 0.9])
        network.move_after_other = random.choice([0.0, 0.01, 0.05])
        network.events_have_zxids = random.random() < 0.75
        outages = [self._crash_leader, self._crash, self._restart, self._isolate_leader, self._isolate]
        with trio.move_on_after(FAULTY_SECONDS) as scope:
            task_status.started(scope)
            async with trio.open_nursery() as nursery:
                for member in self._ensemble.members:
                    nursery.start_soon(self._lag, member)
                if random.random() < 0.7:
                    nursery.start_soon(self._repeat, outages)
                if random.random() < 0.4:
                    nursery.start_soon(self._repeat, [self._cut_off_client])
                if random.random() < 0.3:
                    nursery.start_soon(self._repeat, [self._slow_down_replies])
        network.note("the faults end")
        network.move_after_event = 0
        network.move_after_other = 0
        network.cut_off.clear()
        network.slow.clear()
        self._ensemble.heal()
        for member in self._ensemble.members:
            if not member.running:
                await member.start()

    def _record(self, fault: str, victim: object) -> None:
        self._network.faults[fault] += 1
        self._network.note(f"{fault}: {victim}")

    async def _repeat(self, faults: list[Callable[[], Awaitable[None]]]) -> None:
        while True:
            await trio.sleep(self._random.uniform(0, 4))
            await self._random.choice(faults)()

    async def _lag(self, member: EmbeddedMember) -> None:
        """Let the member fall behind again and again. It still answers its clients and its leader."""
        while True:
            await trio.sleep(self._random.uniform(0, 1))
            if not member.running:
                continue
            self._record("lag", member.id)
            self._network.lagging.add(member.id)
            try:
                async with lagging(member):
                    await trio.sleep(self._random.uniform(0.1, 0.8))
            finally:
                self._network.lagging.remove(member.id)
            self._network.note(f"member {member.id} catches up")

    # -- outages, one at a time -------------------------------------------------------------------------

    def _any_member(self) -> EmbeddedMember:
        return self._random.choice(self._ensemble.members)

    async def _crash_leader(self) -> None:
        await self._stop("leader crash", await self._ensemble.wait_leader(), EmbeddedMember.kill)

    async def _crash(self) -> None:
        await self._stop("crash", self._any_member(), EmbeddedMember.kill)

    async def _restart(self) -> None:
        await self._stop("shutdown", self._any_member(), EmbeddedMember.stop)

    async def _stop(
        self, fault: str, member: EmbeddedMember, stop: Callable[[EmbeddedMember], Awaitable[None]]
    ) -> None:
        self._record(fault, member.id)
        with trio.CancelScope(shield=True):
            await stop(member)
        await trio.sleep(self._random.uniform(0, 2))
        with trio.CancelScope(shield=True):
            await member.start()

    async def _isolate_leader(self) -> None:
        await self._partition("isolated leader", await self._ensemble.wait_leader())

    async def _isolate(self) -> None:
        await self._partition("isolated member", self._any_member())

    async def _partition(self, fault: str, member: EmbeddedMember) -> None:
        self._record(fault, member.id)
        with self._ensemble.partition(member):
            await trio.sleep(self._random.choice([0.5, 3, 2 * SESSION_SECONDS]))

    # -- faults of clients ------------------------------------------------------------------------------

    async def _choose_client(self) -> str:
        """Return the name of a client. Holders are preferred."""
        name = self._random.choice(self._network.names)
        with trio.move_on_after(1):
            name, _ = await self._network.newest_holder.wait_transition()
        return name

    async def _slow_down_replies(self) -> None:
        """Let a client's replies trickle in, as behind a long download, often until its lease has ended."""
        name = await self._choose_client()
        self._record("slow replies", name)
        self._network.slow.add(name)
        await trio.sleep(self._random.choice([0.6, 1.1, 2]) * SESSION_SECONDS)
        self._network.slow.remove(name)

    async def _cut_off_client(self) -> None:
        """Drop a client's traffic, often until its session has expired."""
        name = await self._choose_client()
        self._record("cut-off client", name)
        self._network.cut_off.add(name)
        await trio.sleep(self._random.choice([0.6, 1.1, 2]) * SESSION_SECONDS)
        self._network.cut_off.remove(name)
