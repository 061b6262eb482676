"""A contender's process, which is started again each time it is killed."""

from __future__ import annotations

import math
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import trio

from tests.robustness.recipe_soak.records import Record
from tests.robustness.recipe_soak.store import lines
from tests.robustness.recipe_soak.suspendable_machine import SuspendableMachine


class Held(NamedTuple):
    token: int
    port: int
    """The port of the server that the holder is connected to, or 0."""
    path: str


@dataclass
class Contender(Record):
    machine: SuspendableMachine | None = None
    """The machine that it runs on, if that can be suspended."""
    process: trio.Process | None = None
    told_at: float = 0.0
    """When it last reported a loss."""
    stopped: bool = False
    spared: bool = False
    """Whether another fault is in progress, during which it must not be killed or stopped."""
    ending: bool = False

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.returncode is None

    async def live(self) -> str:
        """Keep restarting the process until it is terminated. Return a description of an abnormal exit, or
        "".
        """
        log = Path(self.spec.directory) / "log"
        while True:
            with log.open("ab") as errors:
                process = self.process = await trio.lowlevel.open_process(
                    self.spec.command(),
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                    start_new_session=True,
                )
            if self.ending:  # `terminate` was called between two processes
                process.terminate()
            assert process.stdout is not None
            has_begun = False
            async for line in lines(process.stdout):
                has_begun = True
                self.take(line.decode())
                if line == b"told":
                    self.told_at = trio.current_time()
            status = await process.wait()
            if self.ending and (status == 0 or (status == -signal.SIGTERM and not has_begun)):
                return ""  # a process that is still starting has no signal handler yet
            if status != -signal.SIGKILL:
                last = log.read_text(errors="replace")[-3000:]
                return f"{self.spec.who} ended by itself, status {status}:\n{last}"

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process and its children."""
        if self.process is not None and self.runs:
            os.killpg(self.process.pid, number)

    def terminate(self) -> None:
        self.ending = True
        if self.process is not None and self.runs:
            self.process.terminate()

    @contextmanager
    def stopping(self) -> Iterator[None]:
        since = trio.current_time()
        self.stops.append((since, math.inf))
        self.stopped = True
        self.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.signal(signal.SIGCONT)
            self.stopped = False
            self.stops[-1] = (since, trio.current_time())

    async def hold_on(self) -> Held | None:
        """Tell it to hold on to its next grant, and return that grant, or None if it was killed first."""
        assert self.process is not None
        assert self.process.stdin is not None
        before = len(self.output["holding"])
        try:
            await self.process.stdin.send_all(b"hold on\n")
        except trio.BrokenResourceError:
            return None
        if not await self.wait_for_output("holding", before):
            return None
        token, server, path = self.output["holding"][-1].split(" ")
        port = int(server.rpartition(":")[2] or 0)
        if self.machine is not None and port:
            port = self.machine.port_behind(port)
        return Held(int(token), port, path)

    async def wait_for_output(self, word: str, before: int) -> bool:
        """Wait until it has written `word` more than `before` times. Return False if it is killed first."""
        process = self.process
        while len(self.output[word]) <= before:
            if self.process is not process or not self.runs:
                return False
            await trio.sleep(0.005)
        return True
