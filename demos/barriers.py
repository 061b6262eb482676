"""Workers take each step together, and all of them notice when one is killed.

A `Barrier` holds the workers back until the input is ready. A `CyclicBarrier` then starts a job when all
three workers have arrived, and keeps them in step. One worker is killed during a step. When its session
expires, the others get `BarrierBroken`. The worker is restarted, and a new group finishes the job.

Synopsis::

    coord demo barriers                      # or: python -m demos.barriers
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

import trio

import coord
from coord.recipes import Barrier, BarrierLost, CyclicBarrier
from coord.testing import embedded_server

from ._support.runner import Runner, report, run_demo

SURVIVORS: Final = ("anna", "bert")
SLOW: Final = "carl"
WORKERS: Final = (*SURVIVORS, SLOW)
STEPS: Final = (1, 2)
SESSION_SECONDS: Final = 4.0
OBSERVE_SECONDS: Final = 0.3
"""How long the demo watches for a worker that passes a barrier too early."""

INPUT: Final = "/input-not-ready"
JOB: Final = "/job"


# -- a worker, which runs in its own process ---------------------------------------------------------


async def worker(name: str, server: str, behavior: str = "works") -> None:
    async with coord.connect(server, timeout=SESSION_SECONDS) as zk:
        report("waits for the input")
        await Barrier(zk, INPUT).wait()
        while True:
            try:
                await run_job(zk, name, behavior)
                break
            except BarrierLost as error:  # includes BarrierBroken, which means that another worker has failed
                report(f"gets {type(error).__name__}: {error}")
        report("has finished the job")
        await trio.sleep_forever()


async def run_job(zk: coord.Client, name: str, behavior: str) -> None:
    report("waits for the other workers")
    async with CyclicBarrier(zk, JOB, count=len(WORKERS), data=name) as member:
        for step in STEPS:
            report(f"begins step {step} on shard {member.index}")
            if behavior == "hangs":
                await trio.sleep_forever()
            await member.wait()


# -- the scenario ------------------------------------------------------------------------------------


async def scenario(runner: Runner) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        runner.step("two workers start while the barrier is closed")
        barrier = Barrier(zk, INPUT)
        await barrier.close()
        for name in SURVIVORS:
            await runner.start(name, server.connect_string)
        await observe(runner, "waits for the input")
        runner.check("no worker passes the closed barrier", not runner.find_lines("other workers"))

        runner.step("the input is ready, so the barrier opens")
        await barrier.open()
        await observe(runner, "waits for the other workers")
        runner.check("the job does not start with two of three workers", not runner.find_lines("begins"))

        runner.step(f"{SLOW} arrives, and hangs in the first step")
        await runner.start(SLOW, server.connect_string, "hangs")
        await runner.wait_for_line("begins step 1", SLOW)
        await observe(runner, "begins step 1")
        runner.check(f"no worker begins step 2 while {SLOW} is in step 1", not runner.find_lines("step 2"))

        runner.step(f"{SLOW} is killed, and its session expires")
        await runner.kill(SLOW)
        await observe(runner, "waits for the other workers")
        errors = runner.find_lines(f"gets BarrierBroken.*{SLOW}")
        runner.check(f"the others get BarrierBroken, which names {SLOW}", len(errors) == len(SURVIVORS))
        runner.check("no worker continues without a full group", not runner.find_lines("begins"))

        runner.step(f"{SLOW} is restarted")
        await runner.start(SLOW, server.connect_string)
        for name in WORKERS:
            await runner.wait_for_line("has finished the job", name)
        steps = runner.find_lines("begins")
        runner.check("a new group takes all steps, and finishes", len(steps) == len(WORKERS) * len(STEPS))


async def observe(runner: Runner, text: str) -> None:
    """Wait until both survivors have printed `text`, and give them time to continue if they can."""
    for name in SURVIVORS:
        await runner.wait_for_line(text, name)
    await trio.sleep(OBSERVE_SECONDS)


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("barriers", __doc__, scenario, worker, argv)


if __name__ == "__main__":
    sys.exit(main())
