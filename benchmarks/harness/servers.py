"""Runs the servers of all benchmarks as processes: coord or Apache ZooKeeper, standalone or as an ensemble.

`Ensemble` gives both kinds of server the same zoo.cfg. Both sync writes to disk before they acknowledge them,
as in production. `scale_servers` and `standalone_server` are presets for it. Memory and CPU time are read
from /proc, which requires Linux.

Synopsis::

    with Ensemble.temporary(Implementation.COORD, 3) as ensemble:
        ensemble.hosts  # "127.0.0.1:12001,127.0.0.1:12002,127.0.0.1:12003"
        ensemble.leader().kill()
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import Final, Self

from benchmarks.harness.java import KEY_PASSWORD, ZOOKEEPER, java_command, missing_zookeeper
from benchmarks.harness.warm_up import WarmUp
from benchmarks.harness.wire import HOST, delete_all_znodes, four_letter_word, serves
from coord.operating.commands.ensemble import free_ports
from coord.wire.server_status import parse_status


class Implementation(StrEnum):
    """A server implementation."""

    COORD = "coord"
    ZOOKEEPER = "zookeeper"

    @property
    def full_name(self) -> str:
        return "Apache ZooKeeper" if self is Implementation.ZOOKEEPER else "coord"


def installed() -> list[Implementation]:
    """Return the server implementations that can run on this machine."""
    return [Implementation.COORD] if missing_zookeeper() else list(Implementation)


START_SECONDS: Final = 120.0
END_SECONDS: Final = 15.0
POLL_SECONDS: Final = 0.01
PROBE_SECONDS: Final = 0.1
IDLE_SECONDS: Final = 0.1
IDLE_CPU_SECONDS: Final = 0.025
"""An ensemble is idle if it uses less than this CPU time in `IDLE_SECONDS`."""
JAVA_OPTIONS: Final = (
    "-Xmx1000m",  # as in zkServer.sh
    "-Dzookeeper.maxResponseCacheSize=10000",  # as large as coord's reply cache
    "-Dzookeeper.snapCount=133333",  # on average a snapshot per 100,000 transactions, as in coord
    "-Dzookeeper.globalOutstandingLimit=100000",  # no load is throttled, as in coord
)
KEEP_COMPILER_THREADS: Final = "-XX:-UseDynamicNumberOfCompilerThreads"
"""By default, an idle compiler thread can end, and `WarmUp` would miss its CPU time."""

COORD_COMMAND: Final = (sys.executable, "-m", "coord", "serve")
GC_LOG_COMMAND: Final = (sys.executable, "-m", "benchmarks.harness.gc_log")
STANDALONE_TICK_MS: Final = 10_000
STANDALONE_SESSION_MS_MAX: Final = 4 * 3600 * 1000
"""A long session timeout keeps the pings of idle clients out of the counts of requests."""


class Member:
    """One server, with its directory and client port. It can be killed and restarted with the same data."""

    def __init__(
        self,
        implementation: Implementation,
        directory: Path,
        port: int,
        command: Sequence[str] = COORD_COMMAND,
        java_options: Sequence[str] = JAVA_OPTIONS,
        prefix: Sequence[str] = (),
    ) -> None:
        """`prefix` is prepended to the command, for example to run it in another network namespace."""
        self._prefix = prefix
        self.port = port
        self.address = (HOST, port)
        self.config = directory / "zoo.cfg"
        self.implementation, self._directory, self._command = implementation, directory, command
        self._java_options = (*java_options, KEEP_COMPILER_THREADS)
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        assert self._process is not None, "the server is not running"
        return self._process.pid

    def start(self) -> None:
        """Start the process. Returns before the server is ready."""
        command = [*self._command, str(self.config)]
        if self.implementation == Implementation.ZOOKEEPER:
            command = [
                *java_command(self._directory, ZOOKEEPER, options=self._java_options),
                str(self.config),
            ]
        with (self._directory / "server.log").open("ab") as log:
            command = [*self._prefix, *command]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait(self, seconds: float = START_SECONDS) -> None:
        """Wait until the server accepts sessions. Raise `OSError` if it exits or the timeout expires."""
        deadline = time.monotonic() + seconds
        # ZooKeeper may never answer a connection that arrives as it starts, so the first probe is short.
        while not (four_letter_word(self.port, "ruok", PROBE_SECONDS) and serves(self.port)):
            if self.has_ended() or time.monotonic() > deadline:
                raise OSError(f"a server does not serve: {self.last_log_line()}")
            time.sleep(POLL_SECONDS)

    @property
    def has_finished_startup(self) -> bool:
        """Whether a coord server has finished the work that it defers until after startup."""
        return (self._directory / "data/coord/version").exists()

    def has_ended(self) -> bool:
        return self._process is None or self._process.poll() is not None

    def last_log_line(self) -> str:
        lines = self.log().splitlines()
        return lines[-1] if lines else "no log"

    def log(self) -> str:
        return (self._directory / "server.log").read_text(encoding="utf-8", errors="replace")

    def is_leader(self) -> bool:
        """Whether the server reports that it is the leader or standalone."""
        return parse_status(four_letter_word(self.port, "srvr")).mode in ("leader", "standalone")

    def kill(self) -> None:
        self._end(signal.SIGKILL)

    def stop(self) -> None:
        self._end(signal.SIGTERM)

    def _end(self, signal_number: signal.Signals) -> None:
        process, self._process = self._process, None
        if process is None:
            return
        process.send_signal(signal_number)
        try:
            process.wait(END_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def configure(self, line: str) -> None:
        """Add a line to zoo.cfg. It takes effect at the next start."""
        with self.config.open("a", encoding="utf-8") as config:
            config.write(line + "\n")

    def gc_pauses(self, since: float, until: float) -> list[float]:
        """Return the duration of each garbage collection that began between two readings of the monotonic
        clock. The list is empty unless the server was started with `GC_LOG_COMMAND`."""
        try:
            lines = Path(f"{self.config}.pauses").read_text(encoding="ascii").splitlines()
        except OSError:
            return []
        pairs = [(float(began), float(seconds)) for began, seconds in map(str.split, lines)]
        return [seconds for began, seconds in pairs if since <= began < until]

    def pause(self) -> None:
        """Suspend the process with SIGSTOP, and wait until it has stopped."""
        os.kill(self.pid, signal.SIGSTOP)
        os.waitpid(self.pid, os.WUNTRACED)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def cpu_seconds(self) -> float:
        """Return the user and system CPU time of the process, and of its children that have ended."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

    def has_child_process(self) -> bool:
        """coord builds each snapshot in a child process."""
        for children in Path(f"/proc/{self.pid}/task").glob("*/children"):
            with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
                if children.read_text():
                    return True
        return False

    def memory_bytes(self) -> int:
        """Return the resident memory of the process."""
        return memory_of(self.pid)


def jvms_of(members: Iterable[Member]) -> list[Member]:
    return [member for member in members if member.implementation is Implementation.ZOOKEEPER]


class Ensemble:
    """A standalone server or an ensemble of `size` members, on free ports."""

    def __init__(
        self,
        implementation: Implementation,
        size: int,
        directory: Path,
        *,
        config: Mapping[str, str] | None = None,
        command: Sequence[str] = COORD_COMMAND,
        key_store: Path | None = None,
        java_options: Sequence[str] = JAVA_OPTIONS,
        observers: int = 0,
        separate_hosts: bool = False,
    ) -> None:
        """Create the members' directories. Raise `OSError` if this kind of server cannot run here.

        - `config` adds or overrides keys in each zoo.cfg.
        - `command` starts a coord server. `java_options` apply to ZooKeeper.
        - With a `key_store` from `java.make_key_store`, each member also has a TLS client port.
        - The last `observers` members do not vote.
        - With `separate_hosts`, each member has its own loopback address for its peers, so that `config` can
          give all members the same port, such as ``observerMasterPort``.
        """
        if implementation == Implementation.ZOOKEEPER and (reason := missing_zookeeper()):
            raise OSError(f"{implementation.full_name} cannot run: {reason}")
        self.start_seconds = 0.0
        """The time from the start until all members were ready."""
        ports = free_ports([0] * 4 * size)
        self.members = []
        voters, server_lines = size - observers, {}
        for index in range(size if size > 1 else 0):
            host = f"127.0.0.{index + 1}" if separate_hosts else HOST
            role = ":observer" if index >= voters else ""
            server_lines[f"server.{index + 1}"] = (
                f"{host}:{ports[size + index]}:{ports[2 * size + index]}{role}"
            )
        for index in range(size):
            subdirectory = directory / f"{implementation}{index + 1}"
            keys = {} if key_store is None else _tls_keys(key_store, ports[3 * size + index])
            if index >= voters:
                keys["peerType"] = "observer"
            make_directory(subdirectory, index + 1, ports[index], server_lines | keys | dict(config or {}))
            self.members.append(Member(implementation, subdirectory, ports[index], command, java_options))
        self.hosts = ",".join(f"{HOST}:{port}" for port in ports[:size])
        self.addresses = [member.address for member in self.members]
        self._tls_ports = dict(zip(self.members, ports[3 * size :], strict=True))

    @classmethod
    @contextmanager
    def temporary(
        cls,
        implementation: Implementation,
        size: int,
        *,
        config: Mapping[str, str] | None = None,
        command: Sequence[str] = COORD_COMMAND,
        key_store: Path | None = None,
    ) -> Iterator[Self]:
        """Run an ensemble in a temporary directory for the duration of the block."""
        with tempfile.TemporaryDirectory(prefix=f"{implementation}-") as directory:
            ensemble = cls(
                implementation, size, Path(directory), config=config, command=command, key_store=key_store
            )
            with ensemble.running():
                yield ensemble

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start all members, and kill them at the end of the block."""
        try:
            self.start()
            yield
        finally:
            for member in self.members:
                member.kill()

    def start(self) -> None:
        """Start all members and wait until they are ready. Raise `OSError` if one fails."""
        began = time.monotonic()
        for member in self.members:
            member.start()
        self.wait_until_ready()
        self.start_seconds = time.monotonic() - began

    def wait_until_ready(self) -> None:
        """Wait until every member accepts sessions. Raise `OSError` if one exits or times out."""
        for member in self.members:
            member.wait()

    def wait_until_idle(self) -> None:
        """Wait for background work, such as a snapshot, which would slow the next measurement down."""
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(IDLE_SECONDS)
            has_children = any(member.has_child_process() for member in self.members)
            if not has_children and self.cpu_seconds() - before < IDLE_CPU_SECONDS:
                return
        raise OSError(f"the servers are still busy {START_SECONDS:g} s after the load: use an idle machine")

    def delete_all_znodes(self) -> None:
        """Restore the empty tree, and wait until the ensemble is idle."""
        delete_all_znodes(self.addresses[0])
        self.wait_until_idle()

    def leader(self) -> Member:
        """Wait for a leader, and return it. Raises `OSError` if that takes too long."""
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            for member in self.members:
                if not member.has_ended() and member.is_leader():
                    return member
            time.sleep(POLL_SECONDS)
        raise OSError("no member leads")

    def followers_first(self, *, tls: bool = False) -> str:
        """Return a connection string that ends with the leader, so that a lone client uses a follower.

        `tls` requires a key store.
        """
        leader = self.leader()
        members = sorted(self.members, key=lambda member: member is leader)
        ports = [self._tls_ports[member] if tls else member.port for member in members]
        return ",".join(f"{HOST}:{port}" for port in ports)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Suspend all members during the block. Data sent to them waits in their socket buffers."""
        try:
            for member in self.members:
                member.pause()
            yield
        finally:
            for member in self.members:
                member.resume()

    def cpu_seconds(self) -> float:
        return sum(member.cpu_seconds() for member in self.members)

    def memory_bytes(self) -> int:
        """Return the resident memory of the largest member."""
        return max(member.memory_bytes() for member in self.members)


@contextmanager
def side_by_side(
    implementations: Iterable[Implementation], size: int, *, quick: bool, key_store: Path | None = None
) -> Iterator[tuple[dict[Implementation, Ensemble], WarmUp]]:
    """Keep an ensemble of each implementation running, and yield them with the warm-up of their JVMs."""
    with ExitStack() as stack:
        ensembles = {
            implementation: stack.enter_context(Ensemble.temporary(implementation, size, key_store=key_store))
            for implementation in implementations
        }
        members = [member for ensemble in ensembles.values() for member in ensemble.members]
        yield ensembles, WarmUp(jvms_of(members), quick=quick)


@contextmanager
def scale_servers(
    implementation: Implementation,
    size: int,
    directory: Path,
    config: Mapping[str, str] = {},
    observers: int = 0,
) -> Iterator[list[Member]]:
    """Run an ensemble with the settings of the scale benchmarks, and yield its members when they are ready.

    The settings are longer time limits, a larger Java heap, and a log of coord's garbage collections.
    """
    ensemble = Ensemble(
        implementation,
        size,
        directory,
        config={"initLimit": "30", "syncLimit": "15", **config},
        command=GC_LOG_COMMAND,
        java_options=(*JAVA_OPTIONS, "-Xmx3g"),  # the last heap limit applies
        observers=observers,
        separate_hosts=True,
    )
    with ensemble.running():
        yield ensemble.members


@contextmanager
def standalone_server(
    implementation: Implementation = Implementation.COORD, *, quick: bool = False
) -> Iterator[tuple[str, WarmUp]]:
    """Run one server for the client and recipes benchmarks, and yield its connection string and warm-up."""
    config = {
        "tickTime": str(STANDALONE_TICK_MS),
        "minSessionTimeout": str(STANDALONE_TICK_MS),
        "maxSessionTimeout": str(STANDALONE_SESSION_MS_MAX),
    }
    with Ensemble.temporary(implementation, 1, config=config) as ensemble:
        warm_up = WarmUp(jvms_of(ensemble.members), quick=quick)
        warm_up.run_steady_load(ensemble.addresses)
        yield ensemble.hosts, warm_up


def add_server_options(parser: argparse.ArgumentParser) -> None:
    """Add the command-line options that `chosen_server` reads."""
    group = parser.add_mutually_exclusive_group()
    group.add_argument(
        "--server", metavar="HOST:PORT", help="use a running server that is warm and has no other clients"
    )
    group.add_argument("--zookeeper", action="store_true", help="start Apache ZooKeeper")


@contextmanager
def chosen_server(options: argparse.Namespace, *, quick: bool = False) -> Iterator[tuple[str, WarmUp]]:
    """Like `standalone_server`, for the server that `options` select. The default is a new coord server."""
    if options.server:
        yield options.server, WarmUp(quick=quick)
        return
    with standalone_server(
        Implementation.ZOOKEEPER if options.zookeeper else Implementation.COORD, quick=quick
    ) as server:
        yield server


def memory_of(pid: int) -> int:
    """The resident memory of a process, in bytes."""
    status = Path(f"/proc/{pid}/status").read_text()
    match = re.search(r"^VmRSS:\s*(\d+) kB$", status, re.MULTILINE)
    return int(match[1]) * 1024 if match else 0


def precise_cpu_seconds(pid: int) -> float:
    """Return the CPU time of the live threads of a process, with nanosecond resolution.

    `Member.cpu_seconds` has a resolution of only 10 ms, but includes threads that have exited.
    """
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def make_directory(directory: Path, my_id: int, port: int, keys: Mapping[str, str]) -> None:
    """Create a member's directory with its myid file and zoo.cfg. `keys` override the defaults."""
    data = directory / "data"
    data.mkdir(parents=True)
    (data / "myid").write_text(f"{my_id}\n")
    defaults = {
        "tickTime": "2000",
        "initLimit": "10",
        "syncLimit": "5",
        "dataDir": str(data),
        "clientPort": str(port),
        "clientPortAddress": HOST,
        "maxClientCnxns": "0",
        "admin.enableServer": "false",
        "4lw.commands.whitelist": "*",
    }
    (directory / "zoo.cfg").write_text(
        "".join(f"{key}={value}\n" for key, value in (defaults | dict(keys)).items())
    )


def _tls_keys(key_store: Path, port: int) -> dict[str, str]:
    """Return the zoo.cfg keys for TLS. ZooKeeper needs Netty for it, which then serves the plain port too."""
    return {
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        "secureClientPort": str(port),
        "secureClientPortAddress": HOST,
        "ssl.keyStore.location": str(key_store),
        "ssl.keyStore.password": KEY_PASSWORD,
        "ssl.clientAuth": "none",
    }
