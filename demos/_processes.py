"""The processes of brokers: stops, freezes, wakes and kills them, and ends all with the demo.

How one is started is up to the subclass: `_cluster` has our brokers, `_kafka` Apache Kafka's.
"""

from __future__ import annotations

import os
import signal
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from typing import Self

import trio


class BrokerProcesses(ABC):
    """Each broker is in a process group of its own, and none outlives the `async with`."""

    def __init__(self, racks: Mapping[int, str]) -> None:
        """`racks` has the rack of each broker."""
        self.racks = dict(racks)
        self.processes: dict[int, trio.Process] = {}
        self.stopped: set[int] = set()

    @abstractmethod
    async def start(self, broker: int) -> None: ...

    @abstractmethod
    def errors(self) -> str:
        """What the brokers say went wrong."""

    async def kill(self, broker: int) -> None:
        process = self.processes.pop(broker)
        self.stopped.discard(broker)
        with suppress(ProcessLookupError, PermissionError):  # it has ended; macOS says EPERM of a zombie
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()

    def ask_to_leave(self, broker: int) -> None:
        self.processes[broker].terminate()

    async def ended(self, broker: int) -> None:
        """Wait until a broker that was asked to leave has ended."""
        await self.processes[broker].wait()
        await self.kill(broker)  # what is left of its group

    def stop(self, broker: int) -> None:
        self.stopped.add(broker)
        self.processes[broker].send_signal(signal.SIGSTOP)

    def wake(self, broker: int) -> None:
        self.stopped.discard(broker)
        self.processes[broker].send_signal(signal.SIGCONT)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        with trio.CancelScope(shield=True):  # SIGKILL also ends a frozen process, so this does not take long
            for broker in list(self.processes):
                await self.kill(broker)
