"""Offers a recipe more calls than it can serve, in virtual time. Each request takes 4 ms."""

from __future__ import annotations

import random
from contextlib import suppress
from typing import NamedTuple

import trio

ROUND_TRIP = 0.004
PROCESSES = 4


class Outcome(NamedTuple):
    """One call that has ended. The times count from the start of the load."""

    process: int
    began: float
    ended: float
    is_granted: bool


async def offer(calls, rate, seconds):
    """Start `rate` calls per second at random times, divided among `calls`, one function per process. A call
    does not wait for earlier ones. Those that are unfinished after `seconds` are cancelled."""
    start, outcomes = trio.current_time(), []

    async def call_once(process):
        began, is_granted = trio.current_time() - start, False
        with suppress(trio.TooSlowError, trio.WouldBlock):
            await calls[process]()
            is_granted = True
        outcomes.append(Outcome(process, began, trio.current_time() - start, is_granted))

    arrivals = random.Random(1)
    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            while True:
                nursery.start_soon(call_once, arrivals.randrange(len(calls)))
                await trio.sleep(arrivals.expovariate(rate))
    return outcomes


def grants_per_second(outcomes, since, until):
    return sum(outcome.is_granted and since <= outcome.ended < until for outcome in outcomes) / (
        until - since
    )
