"""Members of a `CyclicBarrier` that a test controls."""

from __future__ import annotations

import trio

from coord import Client
from recipes import CyclicBarrier
from tests.support.waiting import until

PATH = "/training"
ROOT = PATH + "/cyclic-barrier"


class Worker:
    """A task that enters the barrier, and then does what it is told."""

    def __init__(self, zk: Client, nursery: trio.Nursery, count: int, data: str = "", **options) -> None:
        self.member = None
        self.steps = 0
        self.outcome: BaseException | str | None = None
        self.scope = trio.CancelScope()
        self._send, self._orders = trio.open_memory_channel(100)
        nursery.start_soon(self._run, CyclicBarrier(zk, PATH, count, data, **options))

    def tell(self, *orders) -> None:
        """An order is "wait", "end", an exception, or an async function that takes the member."""
        for order in orders:
            self._send.send_nowait(order)

    async def result(self) -> BaseException | str:
        await until(lambda: self.outcome is not None)
        return self.outcome

    async def _run(self, barrier: CyclicBarrier) -> None:
        with self.scope:
            try:
                async with barrier as self.member:
                    while (order := await self._orders.receive()) != "end":
                        await self._obey(order)
                self.outcome = "finished"
            except Exception as error:
                self.outcome = error
        self.outcome = self.outcome or "cancelled"

    async def _obey(self, order) -> None:
        if isinstance(order, Exception):
            raise order
        await (self.member.wait() if order == "wait" else order(self.member))
        self.steps += 1


async def group_of(nursery: trio.Nursery, *clients: Client, **options) -> list[Worker]:
    workers = [Worker(zk, nursery, len(clients), f"w{n}", **options) for n, zk in enumerate(clients)]
    await until(lambda: all(worker.member for worker in workers))
    return workers
