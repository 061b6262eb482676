"""Machines that run real servers on real disks, all in this process and in virtual time.

The clock jumps whenever all servers are idle, so a minute passes in seconds, and a busy machine does not
make a server late.

Synopsis::

    async def scenario(cluster):
        cluster.machines[0].start()
        await cluster.write_everywhere()


    run_cluster(scenario, directory, joined=True)
"""

from __future__ import annotations

import gc
import io
import logging
import os
import re
import shutil
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple, TypeVar

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.client.extensions import raise_tokens
from coord.config.membership import Membership
from coord.errors import CoordError
from coord.internal.logs import TextFormatter
from coord.internal.tasks import leaf_exceptions
from coord.operating.commands import inspect
from coord.operating.commands.serve import read_config
from coord.operating.hooks import OperatorHooks
from coord.operating.joining.joined_member import create_joined_member
from coord.server.environment import Environment
from coord.server.supervisor import Supervisor
from tests.support.network import (
    CLIENT_PORT,
    ELECTION_PORT,
    PEER_PORT,
    MultiHostNetwork,
    current_host,
)
from tests.support.waiting import time_limit

Result = TypeVar("Result")

IDLE_SECONDS = 0.002
"""The clock jumps after this much real time without work, in which the disk threads can finish."""
RESTART_SECONDS = 3.0
"""A server that exits with an error is restarted after this time, as by systemd."""
REQUEST_SECONDS = 2.0
LIMIT_SECONDS = 100.0
"""The limit of every wait, in virtual time. Replacing a member takes a minute."""
SUPER_USER = ("digest", "super:recovery-test")

_NOISE = ("session opened", "connection closed", "resolves to a loopback address")
_SETTINGS = """\
tickTime=4000
reconfigEnabled=true
standaloneEnabled=false
DigestAuthenticationProvider.superDigest=super:qZ0qsjcthoy3Doo1Kj2xi4V2Ifw=
"""


class VirtualTime(Environment):
    def now_ms(self) -> int:
        return int(trio.current_time() * 1000)


class Write(NamedTuple):
    """A write that a server has acknowledged."""

    path: str
    machine: str
    sent_at: float
    token: int
    """Its zxid, which a lock would have granted as its fencing token."""


class View(NamedTuple):
    """What a server returned after it had acknowledged a write."""

    paths: frozenset[str]
    voters: frozenset[str]
    """The hosts of the voters in the server's configuration."""
    is_voter: bool
    """Whether the server's own id is a voter's. A replacement has a voter's host before it has its vote."""


class Machine:
    """A host with a directory, which holds zoo.cfg, the saved members file and dataDir."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        self.name = f"{cluster.name}{number}"
        self.member_id = number
        """Used only in a static ensemble."""
        self.own_host = ""
        """The host in its own line of its zoo.cfg, if the other members know it by another one."""
        self.host = cluster.network.add_host(f"{self.name}.test")
        self.directory = cluster.directory / self.name
        self.zoo_cfg = self.directory / "zoo.cfg"
        self.data_dir = self.directory / "data"
        self._cluster = cluster
        self._running: tuple[trio.CancelScope, trio.Event] | None = None

    @property
    def server_line(self) -> str:
        return f"server.{self.member_id}={self.host.name}:{PEER_PORT}:{ELECTION_PORT};{CLIENT_PORT}"

    def configure(self, members: Iterable[Machine]) -> None:
        """Write zoo.cfg. A static member also gets `myid`, and a server line for each of `members`."""
        self.data_dir.mkdir(parents=True, exist_ok=True)
        lines = [f"dataDir={self.data_dir}", f"memberSecretFile={self._cluster.secret_file}"]
        if self._cluster.joined:
            lines.append(f"clientPort={CLIENT_PORT}")
        else:
            own_line = self.server_line.replace(self.host.name, self.own_host or self.host.name)
            lines += [own_line if member is self else member.server_line for member in members]
            (self.data_dir / "myid").write_text(f"{self.member_id}\n")
        self.zoo_cfg.write_text(_SETTINGS + "\n".join(lines) + "\n")

    @property
    def is_running(self) -> bool:
        return self._running is not None

    def start(self) -> None:
        assert self._running is None
        self._running = trio.CancelScope(), trio.Event()
        with self.host.current():
            self._cluster.nursery.start_soon(self._supervise, *self._running)

    async def kill(self) -> None:
        """Stop the server without the leadership transfer that SIGTERM causes."""
        if self._running is not None:
            (scope, ended), self._running = self._running, None
            scope.cancel()
            await ended.wait()

    async def _supervise(self, scope: trio.CancelScope, ended: trio.Event) -> None:
        with scope:
            while True:
                self.host.log.append(f"{trio.current_time():7.2f} (the server starts at {self.host.address})")
                try:
                    await self._serve()
                except* (CoordError, OSError) as group:
                    for error in leaf_exceptions(group):
                        logging.getLogger("coord.server").error("server failed: %s", error)
                await trio.sleep(RESTART_SECONDS)
        ended.set()

    async def _serve(self) -> None:
        """Do what `coord serve` does, apart from handling signals."""
        environment = VirtualTime(can_be_paused=False, linger_seconds=0)
        config = read_config(self.zoo_cfg, {}, joins=self._cluster.joined)
        if not self._cluster.joined:
            await Supervisor(config, environment, hooks=OperatorHooks).run()
            return
        member = create_joined_member(config, self.zoo_cfg, self._cluster.join_name, environment=environment)

        async def run_until(end: Callable[[], Awaitable[object]]) -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(member.run)
                await end()
                nursery.cancel_scope.cancel()

        await member.serve(run_until, trio.sleep_forever)

    async def command(self, main: Callable[[Sequence[str]], int], *options: str) -> tuple[int, str]:
        """Run a command with this machine's zoo.cfg. Return its exit status and its output."""
        with self.host.current(), redirect_stdout(io.StringIO()) as output:
            status = await trio.to_thread.run_sync(main, [str(self.zoo_cfg), *options])
        return status, output.getvalue()

    async def highest_token(self) -> int:
        """Return the highest token that `coord inspect` prints for this disk, or 0 if it prints none."""
        _, output = await self.command(lambda _: inspect.main([str(self.data_dir)]))
        found = re.search(r"highest possible fencing token: (\d+)", output)
        return int(found[1]) if found else 0

    async def raise_tokens(self, above: int) -> None:
        """Do what `coord raise-tokens` does."""
        with time_limit("the tokens are raised", LIMIT_SECONDS):
            async with self.client() as zk:
                await raise_tokens(zk, above)

    def client(self) -> coord.Client:
        return coord.connect(f"{self.host.address}:{CLIENT_PORT}", auth=[SUPER_USER])


class Cluster:
    def __init__(
        self,
        directory: Path,
        nursery: trio.Nursery,
        network: MultiHostNetwork,
        *,
        joined: bool,
        name: str = "zk",
    ) -> None:
        self.name = name
        self.join_name = f"{name}.test"
        self.directory, self.nursery, self.network, self.joined = directory, nursery, network, joined
        self.secret_file = directory / "secret"
        self.secret_file.touch(0o600)
        self.secret_file.write_text("only members know this secret")
        self.machines = [Machine(self, number) for number in (1, 2, 3)]
        self.writes: list[Write] = []
        self.views: dict[Machine, View] = {}
        """The views of the machines that acknowledged a write in the last round."""
        self.write_prefix = "write"
        self._write_numbers = count()

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.is_running]

    async def write_everywhere(self) -> None:
        """Try one write through each running server. Then read `views` from those that acknowledged it."""
        acknowledged: list[Machine] = []
        self.views = {}

        async def write(machine: Machine, zk: coord.Client) -> None:
            path, now = f"/{self.write_prefix}-{next(self._write_numbers)}", trio.current_time()
            _, stat = await zk.create_with_stat(path)
            self.writes.append(Write(path, machine.name, now, stat.czxid))
            acknowledged.append(machine)

        async def read(machine: Machine, zk: coord.Client) -> None:
            await zk.sync("/")
            paths = frozenset(f"/{name}" for name in await zk.children("/"))
            config = Membership.from_text((await zk.get("/zookeeper/config"))[0].decode())
            hosts = frozenset(config.members[voter].host for voter in config.voters)
            member_id = zk.session.id >> 56  # The high byte names the member that opened the session.
            self.views[machine] = View(paths, hosts, is_voter=member_id in config.voters)

        await on_each(self.running, write)
        await on_each(acknowledged, read)

    async def write_for(self, seconds: float) -> None:
        deadline = trio.current_time() + seconds
        while trio.current_time() < deadline:
            await self.write_everywhere()
            await trio.sleep(1)

    async def write_until(self, condition: Callable[[], object], what: str) -> None:
        with time_limit(what, LIMIT_SECONDS):
            await self.write_everywhere()
            while not condition():
                await trio.sleep(1)
                await self.write_everywhere()

    def all_serve(self) -> bool:
        """Whether all running servers acknowledged a write in the last round, and have the same data."""
        return len(self.views) == len(self.running) and len({view.paths for view in self.views.values()}) == 1

    def is_healthy(self) -> bool:
        """Whether `all_serve`, and the running servers are exactly the voters, at their current addresses."""
        addresses = sorted(machine.host.address for machine in self.running)
        return self.all_serve() and all(
            view.is_voter
            and sorted(self.network.records.get(host, [host])[0] for host in view.voters) == addresses
            for view in self.views.values()
        )


async def on_each(
    machines: Iterable[Machine], action: Callable[[Machine, coord.Client], Awaitable[None]]
) -> None:
    """Run `action` with a new session on each machine, concurrently. A server may refuse or not answer."""

    async def attempt(machine: Machine) -> None:
        with trio.move_on_after(REQUEST_SECONDS), suppress(CoordError):
            async with machine.client() as zk:
                await action(machine, zk)

    async with trio.open_nursery() as nursery:
        for machine in machines:
            nursery.start_soon(attempt, machine)


def copy_directory(source: Path, target: Path) -> None:
    """Replace `target` with a copy of `source`, without sockets and temporary files."""

    def skipped(directory: str, names: list[str]) -> list[str]:
        return [name for name in names if name.endswith(".tmp") or Path(directory, name).is_socket()]

    if target.exists():
        shutil.rmtree(target)
    shutil.copytree(source, target, ignore=skipped)


def run_cluster(scenario: Callable[[Cluster], Awaitable[Result]], directory: Path, *, joined: bool) -> Result:
    """Run the scenario with three machines. It prints their logs, which pytest shows on failure."""
    network = MultiHostNetwork()

    async def main() -> Result:
        with network.installed():
            async with trio.open_nursery() as nursery:
                result = await scenario(Cluster(directory, nursery, network, joined=joined))
                nursery.cancel_scope.cancel()
        return result

    clock = MockClock(autojump_threshold=IDLE_SECONDS)
    try:
        with _logging_by_host(clock), _restoring_the_collector(), _without_fsync():
            return trio.run(main, clock=clock)
    finally:
        for host in network.hosts:
            print(f"--- {host.name}", *host.log, sep="\n")


@contextmanager
def _logging_by_host(clock: MockClock) -> Iterator[None]:
    class HostHandler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if (host := current_host.get()) is not None and not str(record.msg).startswith(_NOISE):
                _, line = TextFormatter().format(record).split(" ", 1)
                host.log.append(f"{clock.current_time():7.2f} {line}")

    logger, handler = logging.getLogger("coord"), HostHandler()
    level, propagate = logger.level, logger.propagate
    logger.setLevel(logging.INFO)
    logger.propagate = False
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
        logger.propagate = propagate


@contextmanager
def _restoring_the_collector() -> Iterator[None]:
    """Each server changes the garbage collector's settings, and they do not stop in reverse order."""
    thresholds = gc.get_threshold()
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)
        gc.enable()


@contextmanager
def _without_fsync() -> Iterator[None]:
    """No scenario cuts the power, and virtual time would race ahead while a slow disk syncs."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("fsync", "fdatasync"):
            patch.setattr(os, name, lambda fd: None, raising=False)
        yield
