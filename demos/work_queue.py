"""A work queue whose workers are killed. Each item is done exactly once.

Three workers take parcels from a queue. Each parcel is entered in a ledger by the same transaction that
removes it from the queue. Two workers are killed while they hold a parcel, and one is frozen until the queue
is empty. Other workers take over their parcels, and the ledger ends up with every parcel exactly once.

Synopsis::

    coord demo work_queue                    # or: python -m demos.work_queue
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence
from typing import Final

import trio

import coord
from coord.recipes import ItemLost, Queue
from coord.testing import embedded_server

from ._support.runner import Runner, report, run_demo

PARCELS: Final = tuple(f"parcel-{number:02}" for number in range(1, 11))
KILLED: Final = ("anna", "bert")
FROZEN: Final = "carl"
SUBSTITUTES: Final = ("dora", "emil")
SESSION_SECONDS: Final = 1.5
WORK_SECONDS: Final = 0.5

QUEUE: Final = "/parcels"
LEDGER: Final = "/ledger"
"""Has one child per completion, so a parcel that was processed twice would appear twice."""


# -- a worker, which runs in its own process ---------------------------------------------------------


async def worker(name: str, server: str) -> None:
    async with coord.connect(server, timeout=SESSION_SECONDS) as zk:
        queue = Queue(zk, QUEUE)
        report("waits for parcels")
        while True:
            try:
                async with queue.take() as item:
                    parcel = item.data.decode()
                    report(f"has {parcel}")
                    await trio.sleep(WORK_SECONDS)  # the work
                    async with item.consume() as writes:  # all or nothing, and only while the item is ours
                        writes.create(f"{LEDGER}/{parcel} ", name.encode(), sequential=True)
                    report(f"has done {parcel}")
            except ItemLost:
                report(f"has lost {parcel}")


# -- the scenario ------------------------------------------------------------------------------------


async def scenario(runner: Runner) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        runner.step(f"three workers wait for parcels; {len(PARCELS)} are put into the queue")
        await zk.create(LEDGER)
        for name in (*KILLED, FROZEN):
            await runner.start(name, server.connect_string)
        for name in (*KILLED, FROZEN):
            await runner.wait_for_line("waits", name)
        await Queue(zk, QUEUE).put_all([parcel.encode() for parcel in PARCELS])
        for name in (*KILLED, FROZEN):
            await runner.wait_for_line("has done", name)

        runner.step(f"{' and '.join(KILLED)} are killed, {FROZEN} is frozen, each while holding a parcel")
        held: dict[str, str] = {}

        async def interrupt(name: str) -> None:
            held[name] = (await runner.wait_for_line("has parcel", name)).text.split()[1]
            if name == FROZEN:
                runner.freeze(name)
            else:
                await runner.kill(name)

        async with trio.open_nursery() as nursery:
            for name in (*KILLED, FROZEN):
                nursery.start_soon(interrupt, name)
        ledger = await entries(zk)
        runner.check(f"{', '.join(sorted(held.values()))} are not done", not ledger & Counter(held.values()))

        runner.step(
            f"{' and '.join(SUBSTITUTES)} do the rest, and the held parcels once their sessions have ended"
        )
        for name in SUBSTITUTES:
            await runner.start(name, server.connect_string)
        async with zk.watch_children(LEDGER) as states:
            async for names in states:
                if len(names or ()) >= len(PARCELS):
                    break
        again = [parcel for parcel in held.values() if runner.find_lines(f"has {parcel}")]
        runner.check("each held parcel was taken again, once", len(again) == len(held))

        runner.step(f"{FROZEN} wakes")
        runner.resume(FROZEN)
        await runner.wait_for_line(f"has lost {held[FROZEN]}", FROZEN)
        ledger = await entries(zk)
        runner.check(
            f"all {len(PARCELS)} parcels are in the ledger, each exactly once",
            ledger == Counter(PARCELS),
        )
        runner.check("the queue is empty", await Queue(zk, QUEUE).size() == 0)


async def entries(zk: coord.Client) -> Counter[str]:
    """How often each parcel is in the ledger."""
    return Counter(name.split()[0] for name in await zk.children(LEDGER))


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("work_queue", __doc__, scenario, worker, argv)


if __name__ == "__main__":
    sys.exit(main())
