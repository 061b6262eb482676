"""Twelve callers with wrong clocks share a limit of ten calls per second.

Each call needs a permit from a rate limiter. One host's wall clock is an hour fast, and another's is an hour
slow. The API records the calls, which never exceed the limit, even when a host is killed.

Synopsis::

    coord demo rate_limit                    # or: python -m demos.rate_limit
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple
from unittest.mock import patch

import trio

import coord
from coord.internal.guest.async_values import AsyncValue
from coord.recipes import RateLimiter
from coord.testing import embedded_server

from ._support.runner import Runner, report, run_demo

CLOCK_ERRORS: Final = {"anna": 0, "bert": 3600, "carl": -3600}
"""The error of each host's wall clock, in seconds."""
CALLERS_PER_HOST: Final = 4
LIMIT: Final = 10
PERIOD_SECONDS: Final = 1.0
SESSION_SECONDS: Final = 1.5


# -- a host, which runs several callers in its own process -------------------------------------------


async def host(name: str, server: str, port: str) -> None:
    async def caller(limiter: RateLimiter, number: int) -> None:
        while True:
            asked = time.monotonic()
            await limiter.acquire()
            async with await trio.open_tcp_stream("127.0.0.1", int(port)) as stream:
                await stream.send_all(f"{name}-{number} {asked}".encode())

    with patch("time.time", lambda: time.time_ns() / 1e9 + CLOCK_ERRORS[name]):
        async with coord.connect(server, timeout=SESSION_SECONDS) as zk, trio.open_nursery() as nursery:
            limiter = RateLimiter(zk, "/api/rate", LIMIT, PERIOD_SECONDS)
            report(f"starts {CALLERS_PER_HOST} callers, with a clock error of {CLOCK_ERRORS[name]} s")
            for number in range(CALLERS_PER_HOST):
                nursery.start_soon(caller, limiter, number)


# -- the API -----------------------------------------------------------------------------------------


class Call(NamedTuple):
    """A call, whose permit was granted between two times on the machine's monotonic clock."""

    caller: str
    asked: float
    arrived: float


class Api:
    """A server that records calls, and is unaware of the rate limiter."""

    def __init__(self) -> None:
        self.calls: AsyncValue[tuple[Call, ...]] = AsyncValue(())

    async def serve(self, stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):  # the caller is gone
            if request := await stream.receive_some():
                caller, asked = request.decode().split()
                self.calls.value += (Call(caller, float(asked), time.monotonic()),)

    async def wait_for_callers(self, hosts: Sequence[str]) -> None:
        """Wait for two periods' worth of calls, including one from each caller on `hosts`."""
        callers = {f"{name}-{number}" for name in hosts for number in range(CALLERS_PER_HOST)}
        start = len(self.calls.value)
        await self.calls.wait_value(
            lambda calls: len(calls) > start + 2 * LIMIT and callers <= {c.caller for c in calls[start:]}
        )

    def peak(self) -> int:
        """Return the highest number of permits that were certainly granted within one period."""
        calls = self.calls.value
        return max(
            sum(first.asked <= call.asked and call.arrived < first.asked + PERIOD_SECONDS for call in calls)
            for first in calls
        )


# -- the scenario ------------------------------------------------------------------------------------


async def scenario(runner: Runner) -> None:
    api = Api()
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = str(listeners[0].socket.getsockname()[1])
    runner.nursery.start_soon(trio.serve_listeners, api.serve, listeners)
    async with embedded_server() as server:
        runner.step(f"the callers on {len(CLOCK_ERRORS)} hosts share {LIMIT} calls per second")
        for name in CLOCK_ERRORS:
            await runner.start(name, server.connect_string, port)
        await api.wait_for_callers(list(CLOCK_ERRORS))
        runner.add_line(f"has had {len(api.calls.value)} calls, from every caller", who="the API")
        runner.check(f"no second had more than {LIMIT} permits", api.peak() <= LIMIT)

        runner.step("bert is killed while his callers wait for permits")
        await runner.kill("bert")
        await api.wait_for_callers(["anna", "carl"])
        runner.add_line(f"has had {len(api.calls.value)} calls", who="the API")
        runner.check("the other callers continued within the limit", api.peak() <= LIMIT)
        await runner.kill_all()


def main(argv: Sequence[str] | None = None) -> int:
    return run_demo("rate_limit", __doc__, scenario, host, argv)


if __name__ == "__main__":
    sys.exit(main())
