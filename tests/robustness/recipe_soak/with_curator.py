"""A contender with Curator. It only uses the lock, because each one is a JVM."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from threading import Event

from tests.interop.curator.driver import CuratorError, Jvm
from tests.robustness.recipe_soak.coord_rounds import increment
from tests.robustness.recipe_soak.order import Order
from tests.robustness.recipe_soak.renewing import PATIENCE_SECONDS, NotOurs, renewing
from tests.robustness.recipe_soak.until_terminated import run_trio
from tests.robustness.recipe_soak.visits import by_trio


async def locks(order: Order, jvm: Jvm) -> None:
    async with jvm.talk() as curator, curator.client(order.hosts, timeout=order.timeout) as zk:
        mutex = await zk.mutex(order.path)
        while True:
            held = await mutex.acquire(PATIENCE_SECONDS)
            if held is None or held.token < 0:
                raise NotOurs
            async with by_trio(order.store) as visit:
                await increment(visit, order, held.token)
            await mutex.release()


def run(order: Order, asked: Event) -> None:
    async def main() -> None:
        with Jvm(Path(order.directory), own_group=False) as jvm:
            await renewing(partial(locks, order, jvm), CuratorError)

    run_trio(main)
