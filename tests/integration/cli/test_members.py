"""`coord members`, `config` and `yield`, against a real ensemble."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path

import pytest
import trio

import coord
from coord.config import Config
from coord.security.tls_settings import ClientAuth
from coord.server.server import Server
from coord.tools.server_queries import (
    CommandFailed,
    client_addresses,
    config,
    members,
    query_servers,
    yield_leadership,
)
from tests.integration.cli.recorder import Recorder
from tests.support.certificates import Authority
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.servers import HOST, free_port
from tests.support.waiting import time_limit


@pytest.mark.slow
async def test_leadership_transfer_while_clients_write(ensemble: EnsembleProcesses) -> None:
    """No client gets an error, and all of them continue."""
    with time_limit("the end of the test"):
        async with trio.open_nursery() as nursery:
            done: list[int] = []

            async def write(server_id: int) -> None:
                async with coord.connect(ensemble.hosts(server_id)) as zk:
                    await zk.create(f"/{server_id}")
                    while True:
                        await zk.set(f"/{server_id}", b"x")
                        done.append(server_id)

            async def all_write() -> None:
                before = len(done)
                await ensemble.until(lambda: set(done[before:]) == set(ensemble.ids))

            for server_id in ensemble.ids:
                nursery.start_soon(write, server_id)
            for _ in range(3):
                await all_write()
                old = await ensemble.leader()
                said = Recorder()
                await yield_leadership(ensemble.hosts(), said)
                new = await ensemble.until_all_serve()
                assert new != old
                assert said.lines == [
                    f"{ensemble.hosts(new)} is now the leader (previously {ensemble.hosts(old)})"
                ]
            await all_write()
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_the_exit_status_of_sync_shows_whether_there_is_a_leader(tmp_path: Path) -> None:
    """The manual recommends `coord sync /` for scripts, because `coord members` succeeds without a leader."""

    async def status_of(*arguments: str) -> int:
        command = [sys.executable, "-m", "coord", "--server", ensemble.hosts(), *arguments]
        return (await trio.run_process(command, check=False)).returncode

    with time_limit("the end of the test"):
        async with EnsembleProcesses(tmp_path, config={"readonlymode.enabled": "true"}) as ensemble:
            leader = await ensemble.until_all_serve()
            assert await status_of("sync", "/") == 0
            for follower in set(ensemble.ids) - {leader}:
                ensemble.kill(follower)
            assert await status_of("--timeout", "3", "sync", "/") == 3
            assert await status_of("members") == 0


@pytest.mark.slow
async def test_silent_servers_are_listed(tmp_path: Path) -> None:
    with time_limit("the end of the test"):
        async with EnsembleProcesses(tmp_path, config={"4lw.commands.whitelist": "srvr"}) as ensemble:
            leader = await ensemble.leader()
            with pytest.raises(
                CommandFailed, match="did not transfer the leadership: ydld is not executed because"
            ):
                await yield_leadership(ensemble.hosts(), Recorder())
            ensemble.kill(leader)
            await ensemble.leader(ensemble.running)
            listed = Recorder()
            await members(ensemble.hosts(), listed)
            assert str(listed.lines[leader - 1]).endswith("clients -  Connection refused")
            modes = [str(line).split()[1] for line in listed.lines]
            assert modes[leader - 1] == "unreachable"
            assert sorted(modes) == ["follower", "leader", "unreachable"]
            assert [
                server.name for server in await query_servers(ensemble.hosts())
            ] == ensemble.hosts().split(",")
            ensemble.kill(*ensemble.running)
            with pytest.raises(CommandFailed, match=r"none of .* is the leader"):
                await yield_leadership(ensemble.hosts(), Recorder())


@pytest.mark.slow
async def test_why_a_server_is_silent(tmp_path: Path) -> None:
    tls = Authority(tmp_path).server_settings(client_auth=ClientAuth.NONE)

    async def hang_up(stream: trio.SocketStream) -> None:
        await stream.receive_some()

    async with trio.open_nursery() as nursery:
        config = Config(client_port=-1, secure_client_port=0, secure_client_port_address=HOST, tls=tls)
        server = await nursery.start(Server(config).run)
        (listener,) = await nursery.start(partial(trio.serve_tcp, hang_up, 0, host=HOST))
        other = listener.socket.getsockname()[1]
        found = await query_servers(f"{HOST}:{server.secure_port},{HOST}:{other},{HOST}:{free_port()}")
        nursery.cancel_scope.cancel()
    reasons = ["it needs TLS", "it closed the connection", "Connection refused"]
    assert [server.status.reason for server in found] == reasons


@pytest.mark.slow
async def test_the_members_of_the_ensemble_are_those_of_its_configuration(
    ensemble: EnsembleProcesses,
) -> None:
    with time_limit("the end of the test"):
        said = Recorder()
        async with coord.connect(ensemble.hosts()) as zk:
            await config(zk, said, with_stat=True)
            with pytest.raises(CommandFailed, match="lists no client addresses"):
                await config(zk, said, for_clients=True)
        lines = said.lines[0]
        assert isinstance(lines, bytes)
        assert [line.partition(b"=")[0] for line in lines.splitlines()[:4]] == [
            b"server.1",
            b"server.2",
            b"server.3",
            b"version",
        ]
        assert b"cZxid = " in lines


def test_addresses_for_clients_are_those_after_the_semicolon() -> None:
    lines = (
        "server.1=a:2888:3888:participant;0.0.0.0:2181\nserver.2=b:2888:3888:participant;b:2182\nversion=1f"
    )
    assert client_addresses(lines) == "1f 0.0.0.0:2181,b:2182"
