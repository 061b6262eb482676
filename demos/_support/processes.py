"""Starts, stops, freezes and kills the broker processes of the broker cluster demo.

`DemoCluster` runs the brokers in `broker`. `kafka.KafkaCluster` runs Apache Kafka's.
"""

from __future__ import annotations

import tempfile
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Self

import trio

from coord.internal.system.process_groups import freeze, kill_process_group, resume
from coord.internal.system.processes import ask_to_stop

from .runner import open_actor


class BrokerProcesses(ABC):
    """Broker processes, each in its own process group. All are killed at the end of ``async with``."""

    def __init__(self, racks: Mapping[int, str]) -> None:
        """`racks` has the rack of each broker."""
        self.racks = dict(racks)
        self.processes: dict[int, trio.Process] = {}
        self.frozen: set[int] = set()

    @abstractmethod
    async def start(self, broker: int) -> None: ...

    @abstractmethod
    def errors(self) -> str:
        """Return the brokers' error output."""

    async def kill(self, broker: int) -> None:
        process = self.processes.pop(broker)
        self.frozen.discard(broker)
        await kill_process_group(process)

    async def terminate(self, broker: int) -> None:
        await ask_to_stop(self.processes[broker])

    async def wait_for_exit(self, broker: int) -> None:
        """Wait until a broker exits after `terminate`."""
        await self.processes[broker].wait()
        await self.kill(broker)  # kill the rest of its process group

    def freeze(self, broker: int) -> None:
        self.frozen.add(broker)
        freeze(self.processes[broker])

    def resume(self, broker: int) -> None:
        self.frozen.discard(broker)
        resume(self.processes[broker])

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        with trio.CancelScope(shield=True):  # SIGKILL also ends a frozen process, so this does not take long
            for broker in list(self.processes):
                await self.kill(broker)


class DemoCluster(BrokerProcesses):
    """Runs `broker.BrokerProcess` for each broker."""

    def __init__(self, server: str, racks: dict[int, str]) -> None:
        """`racks` has the rack of each broker."""
        super().__init__(racks)
        self._server = server
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 (closed with the cluster)

    async def start(self, broker: int) -> None:
        options = {"--server": self._server, "--id": broker, "--rack": self.racks[broker]}
        arguments = [argument for pair in options.items() for argument in map(str, pair)]
        self.processes[broker] = await open_actor("broker_cluster", "broker", *arguments, stderr=self._errors)

    def errors(self) -> str:
        """What the brokers have written to standard error."""
        self._errors.seek(0)
        return self._errors.read().decode(errors="replace")

    async def __aexit__(self, *_: object) -> None:
        await super().__aexit__()
        self._errors.close()
