"""Runs a trio program that ends normally on SIGTERM."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable

import trio


def run_trio(rounds: Callable[[], Awaitable[None]]) -> None:
    async def until_terminated() -> None:
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(rounds)
                await anext(aiter(signals))
                nursery.cancel_scope.cancel(reason="SIGTERM")

    trio.run(until_terminated)
