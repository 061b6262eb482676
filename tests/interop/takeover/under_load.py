"""Migrates a ZooKeeper to coord and back, while clients hold locks, wait, watch and write::

    ZOOKEEPER_CLASSPATH='/path/to/*' python -m tests.interop.takeover.under_load --members 3 --znodes 100000

With ``--by-network``, coord runs at other addresses and cannot see ZooKeeper's files.

Each client must keep its session, its ephemeral znode and its locks through both migrations, and each fencing
token must be larger than the previous ones. The program prints the write downtime and its breakdown.
"""

from __future__ import annotations

import argparse
import logging
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path

import trio

import coord
from coord.recipes import Lock
from coord.storage.zookeeper.data_directories import DIRECTORY
from tests.interop.curator.driver import missing_curator
from tests.interop.takeover import kazoo_contenders
from tests.interop.takeover.curator_contenders import CuratorContenders
from tests.interop.takeover.kazoo_contenders import Contender
from tests.interop.takeover.zookeeper_process import ZooKeeperProcess
from tests.support.servers import HOST, Implementation, free_ports, serves
from tests.support.waiting import time_limit, until, wait_until

CONTENDERS = 4
"""The number of contenders for each lock."""
SESSION_SECONDS = 35


class Servers:
    """One server, or the members of an ensemble, of ZooKeeper or of coord, always at the same addresses."""

    def __init__(self, directory: Path, count: int) -> None:
        ports = free_ports(2 * count)
        lines = {
            f"server.{member_id}": f"{HOST}:{ports[2 * member_id - 2]}:{ports[2 * member_id - 1]}"
            for member_id in range(1, count + 1)
        }
        ensemble = {"initLimit": "10", "syncLimit": "5", **lines} if count > 1 else {}
        options = {"zookeeperPasswords": "true", "snapCount": "20000", **ensemble}
        self.members = [
            ZooKeeperProcess(directory / str(member_id), options, implementation=Implementation.ZOOKEEPER)
            for member_id in range(1, count + 1)
        ]
        self.hosts = ",".join(member.hosts for member in self.members)
        self.use_data("data")

    def use_data(self, name: str) -> None:
        """Name the directory for the next start."""
        for number, member in enumerate(self.members, 1):
            data = member.directory / name
            data.mkdir()
            (data / "myid").write_text(str(number))
            member.config["dataDir"] = str(data)

    def data_of(self, member: ZooKeeperProcess) -> Path:
        return Path(member.config["dataDir"])

    def start(self, implementation: Implementation) -> None:
        for member in self.members:
            member.implementation = implementation
            member.spawn()
        self.wait()

    def wait(self) -> None:
        """Wait until one of the servers accepts sessions."""
        wait_until(lambda: any(serves(member.port, 1) for member in self.members))

    def stop(self) -> ZooKeeperProcess:
        """Stop all servers, the leader last. Return the leader, which has all writes."""
        last = max(self.members, key=_leads)
        for member in self.members:
            if member is not last:
                member.stop()
        last.stop()
        return last

    def kill(self) -> None:
        for member in self.members:
            member.kill()


def _leads(member: ZooKeeperProcess) -> bool:
    with socket.create_connection((HOST, member.port), 5) as sock:
        sock.sendall(b"srvr")
        return b"leader" in b"".join(iter(lambda: sock.recv(4096), b""))


class Clients:
    """What all clients have seen."""

    def __init__(self, hosts: str, count: int) -> None:
        self.hosts = hosts
        self.count = count
        self.ready = 0
        self.seen: dict[int, bytes] = {}
        """The last signal that each client's watch has delivered."""
        self.tokens: dict[int, list[int]] = {}
        """The fencing tokens of each lock's grants."""
        self.release = {number: trio.Event() for number in range(0, count, CONTENDERS)}
        self.created: list[int] = []
        """The czxids of the created znodes."""
        self.written: set[str] = set()
        self.answered: list[float] = []
        """The times at which writes were acknowledged."""

    async def run(self, number: int) -> None:
        """Hold an ephemeral znode, watch the signal, and contend for a lock."""
        async with coord.connect(self.hosts, timeout=SESSION_SECONDS) as zk, trio.open_nursery() as nursery:
            await zk.create(f"/held/{number}", ephemeral=True)
            mine = zk.session.id
            nursery.start_soon(self._contend, zk, number // CONTENDERS)
            async with zk.watch_data("/signal") as signals:
                self.ready += 1
                async for node in signals:
                    assert node is not None
                    assert zk.session.id == mine, "a session was lost"
                    self.seen[number] = node.data

    async def _contend(self, zk: coord.Client, number: int) -> None:
        while True:
            async with Lock(zk, f"/locks/{number}") as grant:
                self.tokens.setdefault(number, []).append(grant.token)
                await self.release[number * CONTENDERS].wait()

    async def write(self) -> None:
        """Create znodes one at a time, and continue after errors."""
        async with coord.connect(self.hosts, timeout=SESSION_SECONDS) as zk:
            while True:
                try:
                    path, stat = await zk.create_with_stat("/written/n-", sequential=True)
                except coord.ConnectionLost:
                    continue
                self.created.append(stat.czxid)
                self.written.add(path)
                self.answered.append(time.monotonic())

    def pause(self, since: float) -> float:
        """The longest time without an answer, in ms."""
        times = [moment for moment in self.answered if moment >= since]
        return 1000 * max(after - before for before, after in pairwise(times))


async def fill(hosts: str, znodes: int) -> None:
    async with coord.connect(hosts, timeout=SESSION_SECONDS) as zk:
        for path in ("/held", "/locks", "/written", "/data", "/signal"):
            await zk.create(path)
        for first in range(0, znodes, 500):
            async with zk.transaction() as some:
                for number in range(first, min(first + 500, znodes)):
                    some.create(f"/data/{number}", b"x" * 100)


@contextmanager
def timed(steps: dict[str, float], name: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    steps[name] = 1000 * (time.monotonic() - began)


def run_coord(*arguments: str | Path, log: Path) -> subprocess.Popen[bytes]:
    with log.open("ab") as output:
        return subprocess.Popen(
            [sys.executable, "-m", "coord", *map(str, arguments)], stdout=output, stderr=output
        )


def take_over(servers: Servers) -> dict[str, float]:
    """First migrate as many followers as ZooKeeper can spare, so that they can vote at once. Then migrate the
    leader, on whose machine coord waits for ZooKeeper to exit, and then the others."""
    steps: dict[str, float] = {}
    leader = max(servers.members, key=_leads)
    others = [member for member in servers.members if member is not leader]
    waiting = run_coord("serve", "--take-over", leader.directory / "zoo.cfg", log=leader.log)
    wait_until(lambda: b"following ZooKeeper" in leader.log.read_bytes())
    if others:
        with timed(steps, "prepare the other members"):
            [(until, token)] = re.findall(rb"--until (\S+) --token (\S+)", leader.log.read_bytes())
            values = "--until", until.decode(), "--token", token.decode()
            runs = [
                run_coord(
                    "migrate",
                    servers.data_of(follower),
                    follower.directory / "zoo.cfg",
                    *values,
                    log=follower.log,
                )
                for follower in others
            ]
            assert [run.wait() for run in runs] == [0] * len(runs)
    for member in others[: len(others) // 2]:
        member.stop()
        start_coord(member)
    with timed(steps, "stop ZooKeeper's leader"):
        leader.stop()
    with timed(steps, "until coord serves"):
        leader.process, leader.implementation = waiting, Implementation.COORD
        wait_until(lambda: serves(leader.port, 1))
    for member in others[len(others) // 2 :]:
        member.stop()
        start_coord(member)
    return steps


def take_over_by_network(theirs: Servers, ours: Servers) -> dict[str, float]:
    """The first new member follows ZooKeeper, and the others are seeded. ZooKeeper's leader stops last."""
    steps: dict[str, float] = {}
    lines = [
        theirs.members[0].config[f"server.{member_id}"] for member_id in range(1, len(theirs.members) + 1)
    ]
    first, *others = ours.members
    first.arguments = "--take-over", "--from", ",".join(line.rpartition(":")[0] for line in lines)
    first.implementation = Implementation.COORD
    first.spawn()
    wait_for_line(first, "following ZooKeeper until it stops")
    for member in others:
        copied = ours.data_of(member) / "coord" / "snapshots"
        shutil.copytree(ours.data_of(first) / "coord-prepared" / "coord" / "snapshots", copied)
        start_coord(member)
    leader = max(theirs.members, key=_leads)
    with timed(steps, "stop ZooKeeper's followers"):
        for member in theirs.members:
            if member is not leader:
                member.stop()
    with timed(steps, "until coord has everything"):
        wait_for_line(first, "stop ZooKeeper's leader")
    with timed(steps, "stop ZooKeeper's leader"):
        leader.stop()
    with timed(steps, "until coord serves"):
        ours.wait()
    first.arguments = ()
    return steps


def wait_for_line(member: ZooKeeperProcess, text: str) -> None:
    wait_until(lambda: text.encode() in member.log.read_bytes() or member.has_ended, member.tail)
    assert text.encode() in member.log.read_bytes(), member.tail()


def start_coord(member: ZooKeeperProcess) -> None:
    member.implementation = Implementation.COORD
    member.spawn()
    wait_for_line(member, " listening ")


def give_back(servers: Servers) -> dict[str, float]:
    steps: dict[str, float] = {}
    with timed(steps, "stop coord"):
        last = servers.stop()
    with timed(steps, "coord migrate --to-zookeeper"):
        config = last.directory / "zoo.cfg"
        servers.use_data("back")
        target = servers.data_of(last)
        assert run_coord("migrate", config, "--to-zookeeper", target, log=last.log).wait() == 0
        for member in servers.members:
            if member is not last:
                shutil.copytree(target / DIRECTORY, servers.data_of(member) / DIRECTORY)
    with timed(steps, "start ZooKeeper"):
        servers.start(Implementation.ZOOKEEPER)
    return steps


async def check(clients: Clients, signal: bytes, kazoos: list[Contender]) -> None:
    """Check that nothing was lost, and that watches and locks still work."""
    written = len(clients.created)
    await until(lambda: len(clients.created) != written)
    grants = {number: len(tokens) for number, tokens in clients.tokens.items()}
    async with coord.connect(clients.hosts, timeout=SESSION_SECONDS) as zk:
        await zk.set("/signal", signal)
        await until(lambda: set(clients.seen.values()) == {signal})
        assert len(await zk.children("/held")) == clients.count + len(kazoos)
        written = clients.written.copy()
        assert written <= {f"/written/{name}" for name in await zk.children("/written")}, "a write was lost"
    await trio.to_thread.run_sync(kazoo_contenders.check, kazoos, signal)
    assert grants == {number: len(tokens) for number, tokens in clients.tokens.items()}, "a lock was lost"
    for number, event in clients.release.items():
        clients.release[number] = trio.Event()
        event.set()
    await until(lambda: all(len(tokens) > grants[number] for number, tokens in clients.tokens.items()))
    for tokens in (clients.created, *clients.tokens.values()):
        assert tokens == sorted(set(tokens)), "tokens must rise"


async def main(members: int, znodes: int, sessions: int, by_network: bool) -> None:
    if reason := missing_curator():
        raise SystemExit(reason)
    with tempfile.TemporaryDirectory() as directory:
        servers = later = Servers(Path(directory), members)
        hosts = servers.hosts
        changes = [partial(take_over, servers)]
        if by_network:
            later = Servers(Path(directory) / "new", members)
            hosts = f"{hosts},{later.hosts}"
            changes = [partial(take_over_by_network, servers, later)]
        changes.append(partial(give_back, later))
        logging.disable(logging.WARNING)
        try:
            servers.start(Implementation.ZOOKEEPER)
            await fill(servers.hosts, znodes)
            with kazoo_contenders.contenders(hosts) as kazoos:
                clients = Clients(hosts, sessions)
                async with trio.open_nursery() as nursery:
                    curator = CuratorContenders(hosts, SESSION_SECONDS)
                    await nursery.start(curator.run, Path(directory) / "curator")
                    nursery.start_soon(clients.write)
                    for number in range(sessions):
                        nursery.start_soon(clients.run, number)
                    await until(
                        lambda: clients.ready >= sessions and len(clients.tokens) >= sessions // CONTENDERS
                    )
                    for change in changes:
                        began = time.monotonic()
                        steps = await trio.to_thread.run_sync(change)
                        name = change.func.__name__
                        with time_limit("all clients continue after the switch"):
                            await check(clients, name.encode(), kazoos)
                            await curator.swap()
                        print(f"{name}: no write for {clients.pause(began):.0f} ms")
                        for name, ms in steps.items():
                            print(f"  {name}: {ms:.0f} ms")
                    nursery.cancel_scope.cancel()
        finally:
            servers.kill()
            later.kill()


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--znodes", type=int, default=1000)
    parser.add_argument("--sessions", type=int, default=40)
    parser.add_argument("--by-network", action="store_true")
    options = parser.parse_args()
    trio.run(main, options.members, options.znodes, options.sessions, options.by_network)
