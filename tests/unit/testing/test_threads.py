"""`coord.testing.server_in_thread` in tests without trio: with kazoo, threads and asyncio."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import shutil
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import Queue

import pytest
from kazoo.client import KazooClient, KazooState

import coord
from coord import aio, blocking
from coord.storage.files import StorageFailed
from coord.testing import (
    EnsembleHandle,
    ServerHandle,
    ensemble_in_thread,
    server_in_thread,
)
from recipes import LockLost
from tests.support.kazoo_client import SESSION_SECONDS, kazoo_client
from tests.support.waiting import WAIT_SECONDS, wait_until

LONG_SECONDS = 1000
"""Replace real time limits, which would make pytest abort the test."""


@pytest.fixture
def server() -> Iterator[ServerHandle]:
    with server_in_thread(tick_time=2) as server:
        yield server


@pytest.fixture
def ensemble() -> Iterator[EnsembleHandle]:
    with ensemble_in_thread() as ensemble:
        yield ensemble


@pytest.fixture
def client(server: ServerHandle) -> Iterator[KazooClient]:
    with kazoo_client(server.connect_string) as client:
        yield client


@pytest.fixture
def states(client: KazooClient) -> Queue[str]:
    """The changes of kazoo's session state, from now on."""
    states: Queue[str] = Queue()
    client.add_listener(states.put)
    return states


def until_state(states: Queue[str], state: str) -> None:
    wait_until(lambda: not states.empty() and states.get() == state, f"kazoo reports {state}")


def test_kazoo_is_notified_that_its_session_has_expired(
    server: ServerHandle, client: KazooClient, states: Queue[str]
) -> None:
    client.create("/e", ephemeral=True)
    session = client.client_id[0]
    assert server.sessions() == (session,)
    server.expire_session(client)
    assert server.sessions() == ()
    until_state(states, KazooState.LOST)
    until_state(states, KazooState.CONNECTED)
    assert client.client_id[0] != session
    assert client.exists("/e") is None


def test_kazoo_keeps_its_session_across_a_restart(
    server: ServerHandle, client: KazooClient, states: Queue[str]
) -> None:
    client.create("/e", b"1", ephemeral=True)
    server.restart()
    until_state(states, KazooState.SUSPENDED)
    until_state(states, KazooState.CONNECTED)
    assert client.get("/e")[0] == b"1"
    server.kill()
    assert not server.running
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((server.host, server.port))
    server.start()
    until_state(states, KazooState.CONNECTED)
    assert client.get("/e")[0] == b"1"


def test_kazoo_waits_during_a_partition(server: ServerHandle, client: KazooClient) -> None:
    with server.partition():
        creating = client.create_async("/late")
        with kazoo_not_started(server) as other:
            connecting = other.start_async()
            assert not creating.ready()
            assert not connecting.is_set()
            server.heal()
            assert creating.get(timeout=WAIT_SECONDS) == "/late"
            assert connecting.wait(WAIT_SECONDS)


@contextmanager
def kazoo_not_started(server: ServerHandle) -> Iterator[KazooClient]:
    client = KazooClient(server.connect_string)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def test_advancing_time_makes_kazoo_silent_to_the_server(
    server: ServerHandle, client: KazooClient, states: Queue[str]
) -> None:
    session = client.client_id[0]
    server.advance(SESSION_SECONDS * 2 / 3)
    client.exists("/")  # a heartbeat
    server.advance(SESSION_SECONDS * 2 / 3)
    assert session in server.sessions()
    server.advance(SESSION_SECONDS)
    assert session not in server.sessions()
    until_state(states, KazooState.LOST)


def test_dropped_connections_are_restored(
    server: ServerHandle, client: KazooClient, states: Queue[str]
) -> None:
    client.create("/e", ephemeral=True)
    server.drop_connections()
    until_state(states, KazooState.SUSPENDED)
    until_state(states, KazooState.CONNECTED)
    assert client.exists("/e")


def test_chroots_are_separate(server: ServerHandle) -> None:
    one, other = server.new_chroot("test_x[a/b]"), server.new_chroot()
    assert "/test_x-a-b-" in one
    with kazoo_client(one) as client, kazoo_client(other) as other_client:
        client.create("/a")
        assert client.get_children("/") == ["a"]
        assert other_client.get_children("/") == []


@pytest.mark.slow
def test_chroots_of_an_ensemble_and_of_its_members_are_separate(ensemble: EnsembleHandle) -> None:
    with kazoo_client(ensemble.connect_string) as client:
        client.create("/1")
    chroots = [handle.new_chroot().partition("/")[2] for handle in (ensemble, *ensemble.members, ensemble)]
    assert len({*chroots, "1"}) == 6


@pytest.mark.slow
def test_an_ensemble_survives_its_leader(ensemble: EnsembleHandle) -> None:
    states: Queue[str] = Queue()
    with kazoo_client(ensemble.connect_string) as client:
        client.create("/e", ephemeral=True)
        old = ensemble.kill_leader()
        assert not old.running
        new = ensemble.wait_leader()
        assert (new, ensemble.leader) == (ensemble.members[new.id - 1], new)
        client.retry(client.ensure_path, "/after")
        old.start()
        assert ensemble.wait_leader() is new
        client.add_listener(states.put)
        ensemble.expire_session(client)
        until_state(states, KazooState.LOST)
        until_state(states, KazooState.CONNECTED)
        assert client.exists("/e") is None


@pytest.mark.slow
def test_an_ensemble_without_a_majority_has_no_leader(ensemble: EnsembleHandle) -> None:
    leader = ensemble.wait_leader()
    with ensemble.partition(leader):
        assert ensemble.wait_leader() is not leader
    ensemble.kill_leader()
    ensemble.kill_leader()
    with pytest.raises(TimeoutError, match=r"the ensemble has no leader after 0\.1 s"):
        ensemble.wait_leader(0.1)
    ensemble.restore()
    assert all(member.running for member in ensemble.members)
    with pytest.raises(ValueError, match="must be from 1 to 3"):
        ensemble.partition(7)


@pytest.mark.slow
def test_the_leader_expires_a_session(ensemble: EnsembleHandle) -> None:
    leader = ensemble.wait_leader()
    follower = next(member for member in ensemble.members if member is not leader)
    with kazoo_client(ensemble.connect_string) as client:
        with pytest.raises(RuntimeError, match=r"running> is not the leader: call expire_session"):
            follower.expire_session(client)
        leader.expire_session(client)


def test_methods_of_a_server_that_has_ended_raise_an_error() -> None:
    with server_in_thread() as server:
        pass
    for use in (server.start, server.sessions, server.partition, server.new_chroot):
        with pytest.raises(RuntimeError, match=r"<EmbeddedServer 127\.0\.0\.1:\d+ down> has stopped"):
            use()


def test_a_program_with_asyncio_keeps_its_event_loop_to_itself() -> None:
    async def main() -> bytes:
        with server_in_thread() as server:
            reader, writer = await asyncio.open_connection(server.host, server.port)
            writer.write(b"ruok")
            answer = await reader.read()
            server.restart()
            writer.close()
            await writer.wait_closed()
            return answer

    assert asyncio.run(main()) == b"imok"


@pytest.mark.slow
def test_clients_for_threads_share_the_servers_time(server: ServerHandle) -> None:
    with blocking.connect(server.connect_string, timeout=10) as zk:
        zk.create("/e", ephemeral=True)
        session = zk.session.id
        server.advance(LONG_SECONDS)
        assert server.sessions() == (session,)
        with server.partition():
            server.advance(10)
            assert server.sessions() == ()
        with suppress(coord.SessionExpired):  # it may already be in the next session
            zk.exists("/e")
        zk.create("/e", ephemeral=True)
        server.expire_session(zk)
        with suppress(coord.SessionExpired):
            zk.exists("/e")
        assert zk.exists("/e") is None


@pytest.mark.slow
def test_a_thread_loses_its_lock_before_its_session_expires(server: ServerHandle) -> None:
    def hold(zk: blocking.Client) -> None:
        with blocking.Lock(zk, "/lock") as grant, server.partition():
            server.advance(35)
            assert not grant.lost
            server.advance(20)
            assert grant.lost
            assert len(server.sessions()) == 1

    with blocking.connect(server.connect_string, timeout=60) as zk, pytest.raises(LockLost):
        hold(zk)


@pytest.mark.slow
def test_clients_for_asyncio_share_the_servers_time(server: ServerHandle) -> None:
    async def main() -> None:
        async with aio.connect(server.connect_string, timeout=10) as zk:
            await zk.create("/e", ephemeral=True)
            server.advance(LONG_SECONDS)
            assert len(server.sessions()) == 1
            with server.partition():
                server.advance(10)
                assert server.sessions() == ()
            with suppress(coord.SessionExpired):  # it may already be in the next session
                await zk.exists("/e")
            await zk.create("/e", ephemeral=True)
            server.expire_session(zk)
            with suppress(coord.SessionExpired):
                await zk.exists("/e")
            assert await zk.exists("/e") is None

    asyncio.run(main())


def test_clients_that_are_still_open_are_closed_with_the_server() -> None:
    with server_in_thread() as server:
        zk = blocking.connect(server.connect_string).start()
        zk.create("/e", ephemeral=True)
    with pytest.raises(coord.ClientClosed):
        zk.exists("/e")


@pytest.mark.slow
def test_no_threads_are_left() -> None:
    gc.collect()
    threads, files = set(threading.enumerate()), open_files()
    for open_one in (server_in_thread, ensemble_in_thread):
        with open_one() as one:
            if isinstance(one, ServerHandle):
                one.partition()
                one.kill()
            else:
                one.members[0].partition()
                one.partition(1)
                one.kill_leader()
    # trio keeps an idle worker thread for ten seconds. Any other thread must have ended already.
    assert all(thread.name.startswith("Trio thread") for thread in set(threading.enumerate()) - threads)
    wait_until(lambda: set(threading.enumerate()) <= threads, "trio's idle worker threads end")
    assert open_files() == files


def open_files() -> int:
    return len(os.listdir("/dev/fd"))


@pytest.mark.slow
def test_the_block_raises_the_error_of_a_failed_server(tmp_path: Path) -> None:
    def write_until_it_has_ended(server: ServerHandle) -> None:
        with blocking.connect(server.connect_string) as zk:
            while server.running:
                with suppress(coord.ConnectionLost, TimeoutError):
                    zk.create("/a-", sequential=True, timeout=1)

    def play() -> None:
        with server_in_thread(data_dir=str(tmp_path), snap_count=10) as server:
            shutil.rmtree(tmp_path)  # while it is running
            write_until_it_has_ended(server)

    with pytest.raises(ExceptionGroup) as failed:
        play()
    assert failed.group_contains(StorageFailed)


def test_a_server_that_cannot_start_raises_an_error(server: ServerHandle) -> None:
    in_use = pytest.raises(OSError, check=lambda error: error.errno == errno.EADDRINUSE)
    with in_use, server_in_thread(port=server.port):
        pass
    with pytest.raises(TypeError, match="unknown server setting"), server_in_thread(nonsense=1):
        pass
