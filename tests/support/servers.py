"""A real server as a process on a free port of 127.0.0.1: coord's, or Apache ZooKeeper's from Debian.

Synopsis::

    with ServerProcess(tmp_path, {"snapCount": "200"}) as server:
        server.hosts  # "127.0.0.1:40123"
        server.kill()  # SIGKILL; start() or restart() brings it back on the same port and data

`start` returns once a session could be opened, not when the port is open. The implementation is coord unless
the environment says ``COORD_TEST_ZOOKEEPER=1`` or the caller names one: the same tests then run against
Apache ZooKeeper, which checks the tests themselves. Output goes to ``server.log`` in the directory.

coord's server is forked from a process that has already imported it (see `forking`). Tests of startup,
imports and signals pass ``forked=False``. A test that changes the environment always gets a new interpreter.
"""

from __future__ import annotations

import atexit
import os
import random
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache
from itertools import cycle, islice
from pathlib import Path
from types import TracebackType
from typing import Self

import benchmarks.harness.java
from benchmarks.harness.java import ZOOKEEPER, missing_zookeeper
from benchmarks.harness.servers import Implementation
from benchmarks.harness.wire import serves
from coord.internal.system.sockets import allow_rebinding
from coord.operating.commands.ensemble import NON_EPHEMERAL_PORTS
from tests.support.forking.forked_process import ForkedProcess, can_fork
from tests.support.tools import require
from tests.support.waiting import WAIT_SECONDS, wait_until

HOST = "127.0.0.1"
KILL_SIGNAL = signal.SIGTERM if sys.platform == "win32" else signal.SIGKILL
"""The signal with which `Popen.send_signal` kills a process."""
FAST_STARTUP_OPTIONS = ("-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto")


def chosen_implementation() -> Implementation:
    """Which server the tests run against, as the environment chooses."""
    return Implementation.ZOOKEEPER if os.environ.get("COORD_TEST_ZOOKEEPER") == "1" else Implementation.COORD


def skip_if_server_missing() -> None:
    """Skip the test if it should run against Apache ZooKeeper, and that is not installed."""
    if chosen_implementation() is Implementation.ZOOKEEPER:
        require(missing_zookeeper())


def java_command(
    directory: Path, main_class: str, *properties: str, jars: Sequence[str] = (), classes: Path | None = None
) -> list[str]:
    """Return the command that runs `main_class` with Debian's ZooKeeper jars, `jars` and the directory
    `classes` on its class path. It logs little, to standard error."""
    return benchmarks.harness.java.java_command(
        directory, main_class, *properties, options=FAST_STARTUP_OPTIONS, jars=jars, classes=classes
    )


PORTS_PER_BLOCK = 400
_locks = ExitStack()
"""Holds this process's block of ports until the process ends."""
atexit.register(_locks.close)


@cache
def _our_block() -> range:
    """Return ports that no other test process on this machine uses, so that a server finds its port free
    after a restart.

    A process owns a block of ports while it listens on the first one. Unlike a lock file, this works for all
    users and leaves nothing behind."""
    starts = NON_EPHEMERAL_PORTS[::PORTS_PER_BLOCK]
    for first in _shuffled(starts):
        with suppress(OSError):
            _locks.enter_context(socket.create_server((HOST, first)))
            return range(first + 1, min(first + PORTS_PER_BLOCK, NON_EPHEMERAL_PORTS.stop))
    raise AssertionError(f"other test processes own all {len(starts)} blocks of ports")


@cache
def _our_ports() -> Iterator[int]:
    return cycle(_shuffled(_our_block()))


def _shuffled(ports: range) -> list[int]:
    return random.SystemRandom().sample(ports, len(ports))  # tests may seed the module's generator


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        allow_rebinding(probe)
        try:
            probe.bind((HOST, port))
            probe.listen()  # with SO_REUSEADDR, `bind` alone may succeed on a port in use
        except OSError:
            return False
    return True


def own_host(member: int) -> str:
    """Return a loopback address for this member alone. Linux provides all of 127.0.0.0/8."""
    return f"127.0.1.{member}"


def free_port() -> int:
    """Return a free port that this function has not returned recently.

    The port is outside of the ephemeral range. A client that keeps retrying a stopped server's port could
    otherwise get that port as its source port, and connect to itself.
    """
    return free_port_range(1).start


def free_port_range(count: int) -> range:
    """Return consecutive free ports, for a program that derives its ports from the first one."""
    for first in islice(_our_ports(), PORTS_PER_BLOCK):
        ports = range(first, first + count)
        if ports[-1] in _our_block() and all(map(_is_free, ports)):
            return ports
    raise AssertionError(f"this process has no free range of {count} port(s)")


def errors_in(stderr: str) -> list[str]:
    """Return a client's error output without its warning that a `local:` server is slow to start, which is
    normal on a busy machine."""
    slow_start = re.compile(r"no connection to local:.*: no answer in time; still trying")
    return [line for line in stderr.splitlines() if not slow_start.fullmatch(line)]


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


class ServerProcess:
    """One standalone server: its directory, its zoo.cfg, its port, and the process while it runs."""

    FORKABLE_COMMAND = (sys.executable, "-m", "coord", "serve")
    """The start of the commands that behave the same if coord has already been imported."""

    def __init__(
        self,
        directory: Path,
        config: Mapping[str, str] | None = None,
        *,
        implementation: Implementation | None = None,
        properties: Mapping[str, str] | None = None,
        text: str | None = None,
        forked: bool = True,
    ) -> None:
        """`config` adds to (or overrides) the keys of zoo.cfg; `properties` are those that Apache ZooKeeper
        reads from Java's system properties only (without "zookeeper."); coord gets them in zoo.cfg. `text` is
        all of zoo.cfg, instead."""
        self.implementation = implementation or chosen_implementation()
        self.directory = directory
        self.directory.mkdir(parents=True, exist_ok=True)
        self.port = free_port()
        self.hosts = f"{HOST}:{self.port}"
        self.log = directory / "server.log"
        self.process: subprocess.Popen[bytes] | ForkedProcess | None = None
        self.started_in = 0.0
        self._forked = forked and self.implementation is Implementation.COORD
        self._text = text
        self._properties = dict(properties or {})
        self.config = {
            "tickTime": "2000",
            "dataDir": (directory / "data").as_posix(),
            "clientPort": str(self.port),
            "clientPortAddress": HOST,
            "maxClientCnxns": "0",
            "admin.enableServer": "false",
            "4lw.commands.whitelist": "*",
            **(config or {}),
        }

    @property
    def pid(self) -> int:
        assert self.process is not None, "the server is not running"
        return self.process.pid

    @property
    def has_ended(self) -> bool:
        """Whether the process has exited without being stopped."""
        return self.process is not None and self.process.poll() is not None

    def start(self) -> Self:
        """Returns when a session can be opened; raises `RuntimeError` with the end of the log otherwise."""
        began = time.monotonic()
        process = self.spawn()

        # Apache ZooKeeper never answers a connection that arrives too early. Retry with a growing timeout,
        # because the machine may be slow.
        def is_ready() -> bool:
            assert process.poll() is None
            return serves(self.port, max(0.5, (time.monotonic() - began) / 2))

        try:
            wait_until(is_ready, interval=0.02)
        except AssertionError:
            self.kill()
            raise RuntimeError(
                f"the {self.implementation.value} server did not start:\n{self.tail()}"
            ) from None
        self.started_in = time.monotonic() - began
        return self

    def spawn(self) -> subprocess.Popen[bytes] | ForkedProcess:
        """Start the process with the current `config`, without waiting for it."""
        assert self.process is None, "the server is running already"
        command = self._command()
        is_forkable = tuple(command[: len(self.FORKABLE_COMMAND)]) == self.FORKABLE_COMMAND
        with self.log.open("ab") as log:
            if self._forked and is_forkable and can_fork():
                self.process = ForkedProcess(command[1:], self.log)
            else:
                self.process = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
                )
        return self.process

    def stop(self) -> int:
        """Send SIGTERM and return the exit status. A process that does not exit is killed.

        Windows has no such signal, so the process is killed at once there."""
        return self._end(signal.SIGTERM)

    def kill(self) -> int:
        """Send SIGKILL, to simulate a crash."""
        return self._end(KILL_SIGNAL)

    def restart(self) -> Self:
        self.stop()
        return self.start()

    def pause(self) -> None:
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def tail(self, lines: int = 40) -> str:
        if not self.log.exists():
            return ""
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def wait_for_log(self, text: str) -> None:
        wait_until(lambda: text in self.tail(1000), lambda: f"{text!r} in this log:\n{self.tail()}")

    def _end(self, how: signal.Signals) -> int:
        process, self.process = self.process, None
        if process is None:
            return 0
        process.send_signal(how)
        try:
            return process.wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise RuntimeError(
                f"the {self.implementation.value} server did not stop:\n{self.tail()}"
            ) from None

    def _command(self) -> list[str]:
        lines = dict(self.config)
        if self.implementation is Implementation.COORD:
            lines |= self._properties
        path = self.directory / "zoo.cfg"
        text = "".join(f"{key}={value}\n" for key, value in lines.items())
        path.write_text(text if self._text is None else self._text)
        (self.directory / "data").mkdir(exist_ok=True)
        if self.implementation is Implementation.COORD:
            return [sys.executable, "-m", "coord", "serve", str(path)]
        # Most property names begin with "zookeeper.", but a few do not.
        properties = [
            f"-D{prefix}{key}={value}"
            for key, value in self._properties.items()
            for prefix in ("zookeeper.", "")
        ]
        return [*java_command(self.directory, ZOOKEEPER, *properties), str(path)]

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()
