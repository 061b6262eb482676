"""``python -m benchmarks.recipes.barriers``: counts the requests and bytes of a barrier, per member.

Each member has its own session, and all members act at the same moment. The bytes are the sum of both
directions. Each phase is counted until the traffic has stopped. Each member needs three file descriptors.
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

import coord
from benchmarks.harness.sample import Counters
from benchmarks.harness.servers import add_server_options, chosen_server
from benchmarks.recipes.brokers import Relay
from benchmarks.recipes.with_coord import sessions
from coord.recipes import KAZOO, BarrierBroken, CyclicBarrier, DoubleBarrier

SESSION_SECONDS: Final = 200.0
"""Long enough that hardly any heartbeats are counted."""
QUIET_SECONDS: Final = 0.3
"""How long the traffic must pause before a phase counts as ended."""


class Members:
    """Runs the phases for a group of clients, and prints the cost of each."""

    def __init__(self, clients: Sequence[coord.Client], relay: Relay, counters: Counters) -> None:
        self._clients = clients
        self._count = len(clients)
        self._relay = relay
        self._counters = counters

    async def measure(self) -> None:
        may_wait = trio.Event()
        may_exit = trio.Event()
        may_fail = trio.Event()
        done = trio.Semaphore(0)
        path = f"/barriers/{self._count:04}"  # the same length for each count

        async def finish(zk: coord.Client) -> None:
            async with CyclicBarrier(zk, f"{path}/cyclic", self._count) as member:
                done.release()
                await may_wait.wait()
                await member.wait()
                done.release()
                await may_exit.wait()

        async def fail(zk: coord.Client) -> None:
            with suppress(BarrierBroken, ZeroDivisionError):
                async with CyclicBarrier(zk, f"{path}/cyclic", self._count) as member:
                    done.release()
                    if member.index > 0:
                        await trio.sleep_forever()
                    await may_fail.wait()
                    raise ZeroDivisionError

        async def pass_round(zk: coord.Client) -> None:
            async with DoubleBarrier(zk, f"{path}/double", self._count, layout=KAZOO):
                pass

        def start(action: Callable[[coord.Client], Awaitable[None]]) -> None:
            async def run(zk: coord.Client) -> None:
                await action(zk)
                done.release()

            for zk in self._clients:
                nursery.start_soon(run, zk)

        async with trio.open_nursery() as nursery:
            for name, begin in (
                ("first group on a path", partial(start, finish)),
                ("wait()", may_wait.set),
                ("exit", may_exit.set),
                ("later group", partial(start, fail)),
                ("break", may_fail.set),
                ("DoubleBarrier, first round", partial(start, pass_round)),
                ("DoubleBarrier, later round", partial(start, pass_round)),
            ):
                async with self._counted(name):
                    begin()
                    for _ in self._clients:
                        await done.acquire()

    @asynccontextmanager
    async def _counted(self, name: str) -> AsyncIterator[None]:
        await self._wait_until_quiet()
        self._relay.bytes = 0
        with self._counters.window() as window:
            yield
            await self._wait_until_quiet()
        assert window.before is not None
        assert window.after is not None
        requests = (window.after.received - window.before.received) / self._count
        print(
            f"{self._count:7}  {name:28}{requests:9.1f}{self._relay.bytes / self._count:10,.0f}", flush=True
        )

    async def _wait_until_quiet(self) -> None:
        before = None
        while before != self._relay.bytes:
            before = self._relay.bytes
            await trio.sleep(QUIET_SECONDS)


async def _measure(server: str, count: int) -> None:
    relay = Relay(server)
    async with trio.open_nursery() as nursery:
        address = await nursery.start(relay.run)
        async with sessions(address, count, SESSION_SECONDS) as pool:
            await Members(pool.clients, relay, Counters(server)).measure()
        nursery.cancel_scope.cancel()


def main(argv: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.recipes.barriers", description=__doc__)
    parser.add_argument(
        "counts", nargs="*", type=int, default=[10, 100, 1000], help="the sizes of the groups"
    )
    add_server_options(parser)
    options = parser.parse_args(argv)
    print(f"members  {'phase':28}{'requests':>9}{'bytes':>10}")
    with chosen_server(options, quick=True) as (server, _):  # counts need no warm JVM
        for count in options.counts:
            trio.run(_measure, server, count)


if __name__ == "__main__":
    logging.disable(logging.WARNING)  # each member would log the break
    main(sys.argv[1:])
