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

from tests.robustness.recipe_soak.laptop import Laptop
from tests.robustness.recipe_soak.records import Record
from tests.robustness.recipe_soak.store import lines


class Held(NamedTuple):
    token: int
    port: int
    """of the server that the holder is connected to; 0 if there is none"""
    path: str


@dataclass
class Contender(Record):
    laptop: Laptop | None = None
    """the machine that it runs on, if that can be suspended"""
    process: trio.Process | None = None
    told_at: float = 0.0
    """when it last reported a loss"""
    stopped: bool = False
    spared: bool = False
    """protects it from being killed or stopped, because of another fault"""
    ending: bool = False

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.returncode is None

    async def live(self) -> str:
        """Run until it is told to end; returns what was wrong with its end."""
        log = Path(self.order.directory) / "log"
        while True:
            with log.open("ab") as errors:
                process = self.process = await trio.lowlevel.open_process(
                    self.order.command(),
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                    start_new_session=True,
                )
            assert process.stdout is not None
            has_begun = False
            async for line in lines(process.stdout):
                has_begun = True
                self.take(line.decode())
                if line == b"told":
                    self.told_at = trio.current_time()
            status = await process.wait()
            if self.ending and (status == 0 or (status == -signal.SIGTERM and not has_begun)):
                return ""  # who was still being started does not handle the signal yet
            if status != -signal.SIGKILL:
                last = log.read_text(errors="replace")[-3000:]
                return f"{self.order.who} ended by itself, status {status}:\n{last}"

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
        """Tell it to hold on to its next grant, which is returned; None if it was killed before."""
        assert self.process is not None
        assert self.process.stdin is not None
        before = len(self.said["holding"])
        try:
            await self.process.stdin.send_all(b"hold on\n")
        except trio.BrokenResourceError:
            return None
        if not await self.says("holding", before):
            return None
        token, server, path = self.said["holding"][-1].split(" ")
        port = int(server.rpartition(":")[2] or 0)
        if self.laptop is not None and port:
            port = self.laptop.port_behind(port)
        return Held(int(token), port, path)

    async def says(self, word: str, before: int) -> bool:
        """Wait until it has written this word more than `before` times; False if it is killed in the
        meantime."""
        process = self.process
        while len(self.said[word]) <= before:
            if self.process is not process or not self.runs:
                return False
            await trio.sleep(0.005)
        return True
