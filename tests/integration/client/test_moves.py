"""Moves to a preferred server in real time: with writers in threads, and on Apache ZooKeeper."""

from __future__ import annotations

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import trio

import coord
import coord.blocking
from coord.client.connection import mover
from recipes import Lock
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.servers import HOST, Flavour, ServerProcess, free_port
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
        member = ZooKeeperMember(directory / str(number), config, flavour=Flavour.ZOOKEEPER)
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
