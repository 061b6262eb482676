"""Simulates a machine that can be suspended, such as a laptop or a virtual machine.

During a suspension, its process is stopped and its monotonic clocks do not advance. When it resumes, its
connections are dead, but have not been closed.

Synopsis::

    machine = SuspendableMachine(directory, ports_of_the_servers)  # before its process starts
    await machine.plug_in(nursery)
    start_process(machine.hosts)
    process.send_signal(SIGSTOP)
    with machine.asleep():
        ...
    process.send_signal(SIGCONT)
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from tests.robustness.recipe_soak.clocks import ASLEEP, asleep_file
from tests.robustness.recipe_soak.tcp_proxy import HOST, TcpProxy


class SuspendableMachine:
    def __init__(self, directory: str, ports: Sequence[int]) -> None:
        """`directory` is its process's directory, and `ports` are the servers' client ports."""
        self._proxies = [TcpProxy(port) for port in ports]
        self._file = asleep_file(directory)
        self._seconds = 0.0
        self._file.write_bytes(ASLEEP.pack(0.0))

    async def plug_in(self, nursery: trio.Nursery) -> None:
        for tcp_proxy in self._proxies:
            await nursery.start(tcp_proxy.run)

    @property
    def hosts(self) -> str:
        return ",".join(f"{HOST}:{tcp_proxy.port}" for tcp_proxy in self._proxies)

    def port_behind(self, port: int) -> int:
        """The port of the server that the process reaches through this one."""
        return next(tcp_proxy.target for tcp_proxy in self._proxies if tcp_proxy.port == port)

    @contextmanager
    def asleep(self) -> Iterator[None]:
        """Suspend the machine for the block. The process must be stopped during that time."""
        since = time.monotonic()
        for tcp_proxy in self._proxies:
            tcp_proxy.cut()
        try:
            yield
        finally:
            for tcp_proxy in self._proxies:
                tcp_proxy.heal(forget=True)
            self._seconds += time.monotonic() - since
            with self._file.open("r+b") as file:
                file.write(ASLEEP.pack(self._seconds))
