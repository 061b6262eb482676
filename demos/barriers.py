"""Workers start and finish together at barriers, although one is killed.

A `Barrier` holds the workers back until the input is ready. A `DoubleBarrier` then starts a phase when all
three workers have arrived, and ends it when all have finished. One worker is killed during the phase. The
others wait for it until its session expires, and then continue.

Synopsis::

    coord demo barriers                      # or: python -m demos.barriers
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

import trio

import coord
from coord.recipes import Barrier, DoubleBarrier
from coord.testing import embedded_server

from ._stage import Stage, perform, say

SURVIVORS: Final = ("anna", "bert")
SLOW: Final = "carl"
SESSION_SECONDS: Final = 4.0
OBSERVE_SECONDS: Final = 0.3
"""How long the demo watches for a worker that passes a barrier too early."""

INPUT: Final = "/input-not-ready"
PHASE: Final = "/phase"


# -- a worker, which runs in its own process ------------------------------------------------------------


async def worker(name: str, server: str) -> None:
    async with coord.connect(server, timeout=SESSION_SECONDS) as zk:
        say("waits for the input")
        await Barrier(zk, INPUT).wait()
        say("waits for the other workers")
        async with DoubleBarrier(zk, PHASE, count=3):
            say("starts the phase")
            if name == SLOW:
                await trio.sleep_forever()
            say("has finished its share")
        say("leaves the phase")
        await trio.sleep_forever()


# -- the scenario ---------------------------------------------------------------------------------------


async def play(stage: Stage) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        stage.step("two workers start while the barrier is closed")
        barrier = Barrier(zk, INPUT)
        await barrier.close()
        for name in SURVIVORS:
            await stage.start(name, server.connect_string)
        await observe(stage, "waits for the input")
        stage.prove("no worker passes the closed barrier", not stage.heard("other workers"))

        stage.step("the input is ready, so the barrier opens")
        await barrier.open()
        await observe(stage, "waits for the other workers")
        stage.prove("the phase does not start with two of three workers", not stage.heard("starts"))

        stage.step(f"{SLOW} arrives, and takes much longer than the others")
        await stage.start(SLOW, server.connect_string)
        await stage.hears("starts the phase", SLOW)
        await observe(stage, "has finished")
        stage.prove(f"no worker leaves the phase while {SLOW} is working", not stage.heard("leaves"))

        stage.step(f"{SLOW} is killed, and its session expires")
        await stage.kill(SLOW)
        for name in SURVIVORS:
            await stage.hears("leaves the phase", name)
        stage.prove("the other workers have left the phase", len(stage.heard("leaves")) == len(SURVIVORS))


async def observe(stage: Stage, text: str) -> None:
    """Wait until both survivors have printed `text`, and give them time to continue if they can."""
    for name in SURVIVORS:
        await stage.hears(text, name)
    await trio.sleep(OBSERVE_SECONDS)


def main(argv: Sequence[str] | None = None) -> int:
    return perform("barriers", __doc__, play, worker, argv)


if __name__ == "__main__":
    sys.exit(main())
