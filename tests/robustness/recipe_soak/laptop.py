"""A machine that is suspended: its process is stopped, its clocks are held back, and its connections are gone
when it wakes up, without notice.

Synopsis::

    laptop = Laptop(directory, ports_of_the_servers)  # before its process starts
    await laptop.plug_in(nursery)
    start_process(laptop.hosts)
    process.send_signal(SIGSTOP)
    with laptop.asleep():
        ...
    process.send_signal(SIGCONT)
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from tests.robustness.recipe_soak.cable import HOST, Cable
from tests.robustness.recipe_soak.clocks import ASLEEP, asleep_file


class Laptop:
    def __init__(self, directory: str, ports: Sequence[int]) -> None:
        """`directory` is that of its process; `ports` are the servers'."""
        self._cables = [Cable(port) for port in ports]
        self._file = asleep_file(directory)
        self._seconds = 0.0
        self._file.write_bytes(ASLEEP.pack(0.0))

    async def plug_in(self, nursery: trio.Nursery) -> None:
        for cable in self._cables:
            await nursery.start(cable.run)

    @property
    def hosts(self) -> str:
        return ",".join(f"{HOST}:{cable.port}" for cable in self._cables)

    def port_behind(self, port: int) -> int:
        """The port of the server that the process reaches through this one."""
        return next(cable.target for cable in self._cables if cable.port == port)

    @contextmanager
    def asleep(self) -> Iterator[None]:
        """Suspend the machine for the block. The process must be stopped during that time."""
        since = time.monotonic()
        for cable in self._cables:
            cable.cut()
        try:
            yield
        finally:
            for cable in self._cables:
                cable.mend(forget=True)
            self._seconds += time.monotonic() - since
            with self._file.open("r+b") as file:
                file.write(ASLEEP.pack(self._seconds))
