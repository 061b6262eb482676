"""coord on macOS. On Linux, every process that these tests start runs under the simulation in
tests/support/darwin. On a Mac they run without it."""

from __future__ import annotations

import os
import re
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from textwrap import dedent

import pytest

from benchmarks.harness.wire import serves
from tests.support.certificates import Authority
from tests.support.rawclient import RawClient, four_letters
from tests.support.servers import HOST, Implementation, ServerProcess, errors_in, free_port
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
IS_SIMULATED = sys.platform == "linux"
only_simulated = pytest.mark.skipif(not IS_SIMULATED, reason="controls the simulation, which needs Linux")

PORTS = ("secureClientPort", "observerMasterPort", "admin.serverPort", "metricsProvider.httpPort")


@pytest.fixture(scope="module", autouse=True)
def simulated_processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Switch the simulation on for child processes. Return the file with their command lines."""
    directory = tmp_path_factory.mktemp("darwin")
    shutil.copy(ROOT / "tests/support/darwin/sitecustomize.py", directory)
    processes = directory / "processes"
    processes.touch()
    with pytest.MonkeyPatch.context() as patch:
        if IS_SIMULATED:
            patch.setenv("PYTHONPATH", str(directory), prepend=os.pathsep)
        yield processes


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[ServerProcess]]:
    """Three members. The first one opens every kind of port."""
    directory = tmp_path_factory.mktemp("ensemble")
    authority = Authority(directory)
    stores = {"keyStore": authority.issue(HOST), "trustStore": authority.file}
    every_port = {
        **{key: str(free_port()) for key in PORTS},
        **{f"{use}.{kind}.location": str(stores[kind]) for use in ("ssl", "ssl.quorum") for kind in stores},
        "secureClientPortAddress": HOST,
        "admin.enableServer": "true",
        "admin.portUnification": "true",
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpHost": HOST,
    }
    common = {f"server.{number}": f"{HOST}:{free_port()}:{free_port()}" for number in (1, 2, 3)}
    common |= {"initLimit": "10", "syncLimit": "5", "snapCount": "20"}
    with ExitStack() as stack:
        members = []
        for number, own in enumerate((every_port, {}, {}), 1):
            member = ServerProcess(directory / str(number), common | own, implementation=Implementation.COORD)
            (member.directory / "data").mkdir()
            (member.directory / "data/myid").write_text(str(number))
            stack.callback(member.kill)
            member.spawn()
            members.append(member)
        for member in members:
            wait_until_serving(member)
        wait_until(lambda: members[0].tail(1000).count("listening for HTTP") == 2, members[0].tail)
        yield members


def wait_until_serving(member: ServerProcess) -> None:
    wait_until(lambda: member.has_ended or serves(member.port, 1), member.tail, interval=0.05)
    assert not member.has_ended, member.tail()


def python(*arguments: object, **options) -> str:
    """Run Python, and return its output. It must succeed and print no error."""
    command = [sys.executable, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, **options)
    assert (done.returncode, errors_in(done.stderr)) == (0, [])
    return done.stdout


def run(program: str, *arguments: object, **options) -> str:
    return python("-c", dedent(program), *arguments, **options)


@only_simulated
def test_the_simulation_hides_linux() -> None:
    found = run("""
        import os, resource, select, socket, sys
        print(sys.platform, hasattr(select, "epoll"), hasattr(os, "fdatasync"), os.path.exists("/proc/self"))
        print(resource.getrlimit(resource.RLIMIT_NOFILE) == (256, resource.RLIM_INFINITY))
        for family, address in (socket.AF_INET, ("127.0.0.2", 0)), (socket.AF_UNIX, "/" * 104):
            with socket.socket(family) as sock:
                try:
                    sock.bind(address)
                except OSError as error:
                    print(error.strerror or error)
    """)
    expected = [
        "darwin False False False",
        "True",
        "Cannot assign requested address",
        "AF_UNIX path too long",
    ]
    assert found.splitlines() == expected


def test_the_program_in_the_readme(simulated_processes: Path) -> None:
    program = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    assert '"local:"' in program
    directory = Path(tempfile.mkdtemp())
    try:
        output = run(program.replace('"local:"', f'"local:{directory}"'))
    finally:
        shutil.rmtree(directory, ignore_errors=True)  # this ends the server
    assert re.fullmatch(r"only one process gets here at a time; fencing token \d+\n", output)
    assert not IS_SIMULATED or str(directory / "coord") in simulated_processes.read_text()


def test_reset_connections_on_every_port(ensemble: list[ServerProcess]) -> None:
    server = ensemble[0]
    members = server.config["server.1"].split(":")[1:]
    ports = [server.port, *map(int, members), *(int(server.config[key]) for key in PORTS)]
    server.pause()  # so that each reset arrives before the connection is accepted
    try:
        for port in ports * 3:  # macOS reports it in one of three ways
            with socket.create_connection((HOST, port), WAIT_SECONDS) as sock:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    finally:
        server.resume()
    for port in ports:  # once this connection is closed, the server has accepted those before it
        with suppress(ConnectionError):
            four_letters(port, b"x" * 1024 + b"\r\n\r\n")
    wait_until_serving(server)
    assert not re.search("ERROR|Traceback|Invalid argument", server.tail(1000)), server.tail(1000)


def test_the_three_client_flavors(ensemble: list[ServerProcess]) -> None:
    program = """
        import asyncio, sys, trio
        import coord, recipes
        from coord import aio, blocking

        async def count(connect, Lock, hosts):
            async with connect(hosts) as zk, Lock(zk, "/flavors/lock"):
                await zk.create("/flavors/n", sequential=True)
                print(len(await zk.children("/flavors")))

        trio.run(count, coord.connect, recipes.Lock, sys.argv[1])
        asyncio.run(count(aio.connect, aio.Lock, sys.argv[2]))
        with blocking.connect(sys.argv[3]) as zk, blocking.Lock(zk, "/flavors/lock"):
            zk.create("/flavors/n", sequential=True)
            print(len(zk.children("/flavors")))
    """
    assert run(program, *(member.hosts for member in ensemble)).split() == ["2", "3", "4"]


def test_coord_lock_runs_a_command_with_its_watchdog(
    ensemble: list[ServerProcess], simulated_processes: Path
) -> None:
    output = python("-m", "coord", "--server", ensemble[1].hosts, "lock", "/job", "--", "echo", "locked")
    assert output == "locked\n"
    assert not IS_SIMULATED or "watchdog.py" in simulated_processes.read_text()


@pytest.mark.parametrize(("script", "expected"), [("ls /zookeeper\n", "config"), (None, "")])
def test_the_shell_reads_a_file_to_its_end(
    ensemble: list[ServerProcess], tmp_path: Path, script: str | None, expected: str
) -> None:
    """kqueue never reports the end of a regular file, and it refuses /dev/null."""
    file = tmp_path / "script" if script else Path(os.devnull)
    file.write_text(script or "")
    with file.open() as stdin:
        assert expected in python("-m", "coord", "--server", ensemble[1].hosts, "shell", stdin=stdin)


def test_a_fork_of_the_server_makes_a_backup(ensemble: list[ServerProcess], tmp_path: Path) -> None:
    output = python("-m", "coord", "--server", ensemble[1].hosts, "backup", tmp_path / "backup")
    assert "znodes as of" in output


def test_a_server_raises_and_reports_its_limit_of_open_files(ensemble: list[ServerProcess]) -> None:
    metrics = dict(line.split("\t") for line in four_letters(ensemble[1].port, b"mntr").decode().splitlines())
    assert int(metrics["zk_max_file_descriptor_count"]) >= 1024
    assert int(metrics["zk_open_file_descriptor_count"]) > 3


def leaders(ensemble: list[ServerProcess]) -> list[ServerProcess]:
    return [
        member
        for member in ensemble
        if member.process and b"Mode: leader" in four_letters(member.port, b"srvr")
    ]


def test_the_ensemble_saves_snapshots_and_survives_its_leader(ensemble: list[ServerProcess]) -> None:
    (leader,) = leaders(ensemble)
    with RawClient.open(leader.port) as zk:
        for number in range(40):
            assert zk.create(f"/n{number}").err == 0
    wait_until(lambda: any("snapshot written" in member.tail(1000) for member in ensemble), leader.tail)
    leader.kill()
    wait_until(lambda: leaders(ensemble), "a new leader")
    leader.start()
    with RawClient.open(leader.port) as zk:
        assert zk.exists("/n39").err == 0


@only_simulated
def test_files_and_their_names_are_flushed_from_the_drives_cache(tmp_path: Path) -> None:
    program = """
        import pathlib, sitecustomize, sys, trio
        from coord.cli.output_file import output_file
        from coord.storage.files import replace_durably

        async def write(file):
            async with output_file(None, str(file)) as write:
                await write(b"backup")

        directory = pathlib.Path(sys.argv[1])
        replace_durably(directory / "epochs", [b"1"])
        trio.run(write, directory / "backup")
        print(*sitecustomize.full_syncs)
        sitecustomize.has_full_sync = False
        replace_durably(directory / "on_smb", [b"2"])
    """
    flushed = run(program, tmp_path).split()
    assert flushed == [str((tmp_path / name).stat().st_ino) for name in ("epochs", ".", "backup", ".")]
    assert (tmp_path / "on_smb").read_bytes() == b"2"


@only_simulated
def test_a_suspension_counts_exactly_once() -> None:
    """The client adds it to trio's clock, which therefore must not count it. A correction by NTP must not
    hide a part of it."""
    program = """
        import sitecustomize
        from coord.bridge.portal import SteadyClock
        from coord.internal.system.posix import watchdog
        from coord.client.connection.session_guard import suspended_seconds
        from coord.server.environment import Environment

        server = lambda: Environment().now_ms() / 1000
        clocks = suspended_seconds, SteadyClock().current_time, watchdog.now, server
        before = [clock() for clock in clocks]
        sitecustomize.slew(-1000)
        sitecustomize.suspend(5000)
        print(*(round((clock() - began) / 1000) for clock, began in zip(clocks, before)))
    """
    assert run(program).split() == ["5", "0", "4", "4"]


@only_simulated
def test_members_probe_idle_connections_and_tolerate_a_reset() -> None:
    program = """
        import socket, struct, trio
        from coord.server.network.member_sockets import set_socket_options

        async def main():
            with socket.create_server(("127.0.0.1", 0)) as listener:
                async with await trio.open_tcp_stream(*listener.getsockname()) as stream:
                    set_socket_options(stream)
                    print(stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPALIVE))
                    with listener.accept()[0] as other:
                        other.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    await trio.lowlevel.wait_readable(stream.socket)
                    set_socket_options(stream)

        trio.run(main)
    """
    assert int(run(program)) < 60, "the default is two hours"


def test_a_port_is_in_use_even_if_it_can_be_bound() -> None:
    """With SO_REUSEADDR, macOS lets a socket bind to a port on which a server listens by another address. A
    takeover must still notice a running ZooKeeper. On Linux, SO_REUSEPORT has that effect."""
    program = """
        import functools, socket
        from coord.operating.takeover.local_standby import is_port_in_use

        socket.create_server = functools.partial(socket.create_server, reuse_port=True)
        with socket.create_server(("127.0.0.1", 0)) as zookeeper:
            port = zookeeper.getsockname()[1]
            print(is_port_in_use("127.0.0.1", port), is_port_in_use("0.0.0.0", port))
        print(is_port_in_use("127.0.0.1", port), is_port_in_use("127.0.0.1", -1))
    """
    assert run(program).split() == ["True", "True", "False", "False"]
