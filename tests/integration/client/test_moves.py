"""Moves to a preferred server in real time: with writers in threads, and on Apache ZooKeeper."""

from __future__ import annotations

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest
import trio

import coord
import coord.blocking
from coord.client.connection import mover
from coord.client.connection.probes import CONNECTION_ERRORS, send_four_letter_word
from coord.wire.server_status import parse_status
from recipes import Lock
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.forwarding import Direction, forward, listen
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import time_limit, until, wait_until

CLIENTS = 12


@pytest.fixture(autouse=True)
def _frequent_probes(monkeypatch):
    monkeypatch.setattr(mover, "STABLE_SECONDS", 0.5)
    monkeypatch.setattr(mover, "PROBE_SECONDS", 0.3)
    monkeypatch.setattr(mover, "PAUSE_SECONDS_MAX", 0.5)


def count_up(zk, path, stop):
    """Write until `stop`. A failed write raises, and so does the one after a lost or repeated write."""
    zk.create(path)
    version = 0
    while not stop.is_set():
        version = zk.set(path, b"", version=version).version
    return version


def move_while_writing(ensemble):
    near = ensemble.hosts(1)
    stop = threading.Event()
    with ExitStack() as stack:
        clients = [
            stack.enter_context(coord.blocking.connect(ensemble.hosts(), prefer=near, timeout=30))
            for _ in range(CLIENTS)
        ]
        sessions = [zk.session.id for zk in clients]
        assert all(zk.session.server != near for zk in clients)
        writers = clients + clients[: CLIENTS // 2]  # a sole writer also reads its replies directly
        pool = stack.enter_context(ThreadPoolExecutor(len(writers)))
        stack.callback(stop.set)
        counts = [pool.submit(count_up, zk, f"/{number}", stop) for number, zk in enumerate(writers)]
        trio.from_thread.run_sync(ensemble.spawn, 1)
        wait_until(lambda: all(zk.session.server == near for zk in clients))
        stop.set()
        assert all(count.result() > 0 for count in counts)
        assert [zk.session.id for zk in clients] == sessions


@pytest.mark.slow
async def test_no_write_of_a_thread_fails_during_a_move(tmp_path):
    interval = sys.getswitchinterval()
    async with EnsembleProcesses(tmp_path) as ensemble:
        ensemble.kill(1)
        await ensemble.leader()
        sys.setswitchinterval(1e-5)
        try:
            await trio.to_thread.run_sync(move_while_writing, ensemble)
        finally:
            sys.setswitchinterval(interval)


def zookeeper_ensemble(directory):
    """Three members with local sessions and a whitelist without `srvr`, which are not started yet."""
    config = {f"server.{number}": f"{HOST}:{free_port()}:{free_port()}" for number in (1, 2, 3)}
    config |= {"initLimit": "10", "syncLimit": "5", "4lw.commands.whitelist": "ruok"}
    config |= {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    members = []
    for number in (1, 2, 3):
        member = ZooKeeperMember(directory / str(number), config, implementation=Implementation.ZOOKEEPER)
        (member.directory / "data").mkdir()
        (member.directory / "data" / "myid").write_text(str(number))
        members.append(member)
    return members


class ZooKeeperMember(ServerProcess):
    def _command(self):
        return [part.replace("ZooKeeperServerMain", "quorum.QuorumPeerMain") for part in super()._command()]


@pytest.mark.java
async def test_on_apache_zookeeper_a_lock_holder_moves_and_a_local_session_stays(tmp_path, monkeypatch):
    refusals = []
    try_resuming = mover.try_resuming

    async def record_refusal(request, *arguments):
        is_resumed = await try_resuming(request, *arguments)
        if not is_resumed:
            refusals.append(request.session_id)
        return is_resumed

    monkeypatch.setattr(mover, "try_resuming", record_refusal)
    near, *others = members = zookeeper_ensemble(tmp_path)
    hosts = [member.hosts for member in members]
    with ExitStack() as stack:
        for member in others:
            member.spawn()
            stack.callback(member.kill)
        async with (
            coord.connect(hosts, prefer=near.hosts) as holder,
            coord.connect(hosts, prefer=near.hosts) as local,
            Lock(holder, "/lock") as grant,
        ):
            local_id = local.session.id
            await holder.create("/a")
            near.spawn()
            stack.callback(near.kill)
            version = 0
            with time_limit("the move of the lock's holder"):
                while holder.session.server != near.hosts:
                    version = (await holder.set("/a", b"", version=version)).version
                    await trio.sleep(0.005)
            await until(lambda: refusals)
            await local.create("/b")
            assert refusals == [local_id] == [local.session.id]
            assert local.session.server != near.hosts
            assert await holder.session.confirm()
            assert not grant.lost


async def srvr(member):
    with trio.move_on_after(5), suppress(*CONNECTION_ERRORS):
        async with await trio.open_tcp_stream(HOST, member.port) as stream:
            return await send_four_letter_word(stream, "srvr")
    return ""


class Frontend:
    """Forwards connections to a `member`. Without one, it answers `srvr` with `stale_status`, as a member
    that lags would, and counts the probes and the handshakes."""

    def __init__(self):
        self.member = None
        self.stale_status = ""
        self.probes = 0
        self.handshakes = 0

    async def serve(self, client):
        async with client:
            with suppress(*CONNECTION_ERRORS):
                if self.member is not None:
                    server = await trio.open_tcp_stream(HOST, self.member.port)
                    await forward(Direction(client), Direction(server))
                elif (request := await client.receive_some()) == b"srvr":
                    self.probes += 1
                    await client.send_all(self.stale_status.encode())
                elif request:
                    self.handshakes += 1


async def elected(members):
    """Wait until all members serve, and return them with the leader last."""

    async def in_order():
        modes = {member: parse_status(await srvr(member)).mode for member in members}
        return set(modes.values()) == {"follower", "leader"} and sorted(members, key=modes.get)

    return await until(in_order, interval=0.1)


@pytest.mark.java
async def test_on_apache_zookeeper_a_client_of_a_new_leader_moves_while_nobody_writes(tmp_path):
    members = zookeeper_ensemble(tmp_path)
    frontend = Frontend()
    with ExitStack() as stack:
        for member in members:
            member.config["localSessionsEnabled"] = "false"
            member.spawn()
            stack.callback(member.kill)
        *survivors, old_leader = await elected(members)
        async with trio.open_nursery() as nursery:
            near = f"{HOST}:{await listen(nursery, frontend.serve)}"
            async with coord.connect([near, old_leader.hosts], prefer=near, timeout=30) as zk:
                session_id = zk.session.id
                await zk.create("/a")
                created = zk.session.last_zxid
                # The first ping starts the only liveness check, whose write must precede the election.
                await until(lambda: zk.session.last_zxid > created)
                old_leader.kill()
                follower, leader = await elected(survivors)
                zk.set_hosts([near, leader.hosts])
                await zk.exists("/a")
                epoch_start = zk.session.last_zxid
                stale_status = await srvr(follower)
                assert parse_status(stale_status).zxid < epoch_start
                frontend.stale_status = stale_status
                frontend.handshakes = 0
                await until(lambda: zk.session.last_zxid > epoch_start)
                probes = frontend.probes
                await until(lambda: frontend.probes > probes + 30)  # several attempts to move
                assert frontend.handshakes == 0
                assert zk.session.last_zxid == epoch_start + 1
                frontend.member = follower
                await until(lambda: zk.session.server == near)
                assert await zk.exists("/a")
                assert zk.session.id == session_id
            nursery.cancel_scope.cancel()
