"""Every command honors the connection options, on the command line and in a shell.

The servers require TLS, a client certificate and credentials. The znodes that the commands use exist only
below the chroot. A command that drops one of these options therefore fails.
"""

from __future__ import annotations

import json
import shlex
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from itertools import count
from pathlib import Path
from threading import Event
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

import pytest
import trio
from cryptography.hazmat.primitives import serialization
from trio.testing import MockClock

import coord
from coord.__main__ import PROGRAMS
from coord.cli.bench.engine import Engine
from coord.cli.bench.sessions import open_sessions
from coord.cli.command_line import cli
from coord.cli.completion import complete_path
from coord.cli.runner import NO_CONNECTION
from coord.client.connection.hosts import parse_connect_string
from coord.security.sasl_settings import SaslSettings
from coord.security.tls_context import create_server_context
from tests.integration.cli.results import Ran
from tests.support.certificates import Authority
from tests.support.servers import HOST
from tests.support.threaded_server import ThreadedServer
from tests.support.tls_servers import TlsFront
from tests.support.waiting import WAIT_SECONDS


class Example(NamedTuple):
    """A command line, and a text in its output that proves that the server has answered."""

    line: str
    output: str = ""
    exit_code: int = 0


EXAMPLES = {
    "create": Example("create /node/new", "/node/new"),
    "get": Example("get /node", "in the chroot"),
    "set": Example("set /node x"),
    "ls": Example("ls /node", "child"),
    "stat": Example("stat /node", "numChildren = 1"),
    "delete": Example("delete /node/child"),
    "deleteall": Example("deleteall /node"),
    "getAcl": Example("getAcl /node", "anyone"),
    "setAcl": Example("setAcl /node world:anyone:cdrwa"),
    "sync": Example("sync /node"),
    "getEphemerals": Example("getEphemerals /node"),
    "getAllChildrenNumber": Example("getAllChildrenNumber /node", "1"),
    "setquota": Example("setquota -n 5 /node", "chroot", 2),
    "listquota": Example("listquota /node", "chroot", 2),
    "delquota": Example("delquota /node", "chroot", 2),
    "whoami": Example("whoami", "ann"),
    "addauth": Example("addauth digest bob:secret"),
    "multi": Example("multi 'check /node'"),
    "tree": Example("tree /node", "child"),
    "export": Example("export /node", "child"),
    "import": Example("import --on-conflict skip {directory}/export /node/copy"),
    "lock": Example("lock /node/lock -- true"),
    "elect": Example("elect /node/election -- true"),
    "once": Example("once --every 1h /node/job -- true"),
    "jobs": Example("jobs /node/child", "", 1),
    "queue": Example("queue /node/child --layout curator", "0 delayed"),
    "status": Example("status /node", "/node"),
    "locks": Example("locks /node", "", 1),
    "unlock": Example("unlock /node", "/node", 1),
    "leader": Example("leader /node", "/node", 1),
    "brokers": Example("brokers", "0 brokers", 1),
    "topics": Example("topics describe", "no broker cluster", 1),
    "watch": Example("watch --count 1 /node", "/node"),
    "top": Example("top --once", "standalone"),
    "members": Example("members", "standalone"),
    "yield": Example("yield", "is the leader of an ensemble", 1),
    "config": Example("config", "a standalone server has none", 1),
    "reconfig": Example("reconfig --remove 2", "reconfig", 1),
    "backup": Example("backup {directory}/backup"),
    "raise-tokens": Example("raise-tokens --above 1", "only the super user", 4),
    "version": Example("version", f"{HOST}:"),
    "bench": Example("bench --op set --requests 2 --clients 2 --warm-up 0", "set: 2 replies"),
}
TESTED_SEPARATELY = {"shell", "console", "completion"}
CONNECTION_OPTIONS = {"servers", "seconds", "auth", "default_acl", "tls", "tls_ca", "tls_cert", "tls_key"}
WAYS_TO_RUN = [
    *(pytest.param(command, False, id=command) for command in EXAMPLES),
    *(pytest.param(command, True, id=f"{command} in a shell") for command in EXAMPLES if command != "bench"),
]
"""The shell has no `bench`."""
KEY_PASSWORD = "key password"

_chroot_numbers = count()


def test_every_command_has_an_example() -> None:
    """The `PROGRAMS` have their own parsers, and do not accept the connection options."""
    assert EXAMPLES.keys() | TESTED_SEPARATELY == cli.all_commands().keys() - PROGRAMS


def test_every_global_option_is_known() -> None:
    """If this fails because of a new connection option, make the fixture `options` depend on it."""
    assert {option.name for option in cli.params} == CONNECTION_OPTIONS | {"version", "as_json"}


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def tls_options(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The TLS options for a client whose private key is encrypted and in a separate file."""
    combined = authority.issue(common_name="ann").read_bytes()
    directory = tmp_path_factory.mktemp("client")
    (directory / "certificate").write_bytes(combined[combined.index(b"-----BEGIN CERTIFICATE") :])
    key = serialization.load_pem_private_key(combined, None)
    encryption = serialization.BestAvailableEncryption(KEY_PASSWORD.encode())
    encrypted = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    (directory / "key").write_bytes(encrypted)
    return f"--tls --tls-ca {authority.file} --tls-cert {directory}/certificate --tls-key {directory}/key"


class Protected(NamedTuple):
    """A server that accepts only clients with credentials of this scheme."""

    scheme: str
    plain_address: str
    tls_address: str

    def do(self, action):
        """Return the result of the async function `action` for an authenticated client without a chroot."""

        async def connect_and_act():
            async with coord.connect(self.plain_address, auth=[(self.scheme, "ann:secret")]) as zk:
                return await action(zk)

        return trio.run(connect_and_act)


@pytest.fixture(scope="module", params=["digest", "sasl"])
def protected(request: pytest.FixtureRequest, authority: Authority) -> Iterator[Protected]:
    scheme = request.param
    sasl = SaslSettings(users={"ann": "secret"}, required=True) if scheme == "sasl" else None
    with (
        ThreadedServer(enforced_schemes=frozenset({scheme}), sasl=sasl) as server,
        TlsFront(server.address, create_server_context(authority.server_settings())) as tls_address,
    ):
        yield Protected(scheme, server.address, tls_address)


@pytest.fixture
def options(protected: Protected, tls_options: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """All connection options. The chroot is new, and contains /node/child."""
    chroot = f"/chroot-{next(_chroot_numbers):04}"

    async def create_znodes(zk: coord.Client) -> None:
        await zk.ensure_path(f"{chroot}/node/child")
        await zk.set(f"{chroot}/node", b"in the chroot")

    protected.do(create_znodes)
    monkeypatch.setenv("COORD_TLS_PASSWORD", KEY_PASSWORD)
    return (
        f"--server {protected.tls_address}{chroot} --timeout {WAIT_SECONDS} "
        f"--auth {protected.scheme}:ann:secret --acl auth::cdrwa {tls_options}"
    )


def command_line(command: str, directory: Path, *, in_shell: bool) -> str:
    line = EXAMPLES[command].line.format(directory=directory)
    return f"shell -c {shlex.quote(line)}" if in_shell else line


def top_level_znodes(protected: Protected) -> set[str]:
    return set(protected.do(lambda zk: zk.children("/")))


def open_znodes(protected: Protected) -> set[str]:
    """The znodes below /node in the newest chroot that have the open ACL."""

    async def find(zk: coord.Client) -> set[str]:
        node = f"/{max(set(await zk.children('/')) - {'zookeeper'})}/node"
        names = await zk.children(node) if await zk.exists(node) else []
        found = set()
        for name in names:
            with suppress(coord.NoNode):  # an empty container
                if (await zk.get_acl(f"{node}/{name}"))[0] == [*coord.OPEN_ACL]:
                    found.add(name)
        return found

    return protected.do(find)


@contextmanager
def changing_data(protected: Protected) -> Iterator[None]:
    """Keep changing /node in the newest chroot, so that a command that waits for a change ends."""
    stopped = Event()

    async def change(zk: coord.Client) -> None:
        chroots = set(await zk.children("/")) - {"zookeeper"}
        newest = max(chroots)
        while not await trio.to_thread.run_sync(stopped.wait, 0.01):
            await zk.set(f"/{newest}/node", b"changed")

    with ThreadPoolExecutor() as pool:
        changes = pool.submit(protected.do, change)
        try:
            yield
        finally:
            stopped.set()
        changes.result()


@pytest.mark.slow
@pytest.mark.parametrize(("command", "in_shell"), WAYS_TO_RUN)
def test_a_command_uses_credentials_tls_and_the_chroot(
    run: Callable[[str], Ran],
    protected: Protected,
    options: str,
    tmp_path: Path,
    command: str,
    in_shell: bool,
) -> None:
    if command == "import":
        assert run(f"{options} export -o {tmp_path}/export /node").code == 0
    before = top_level_znodes(protected)
    with changing_data(protected) if command == "watch" else nullcontext():
        ran = run(f"{options} {command_line(command, tmp_path, in_shell=in_shell)}")
    assert ran.code == EXAMPLES[command].exit_code, ran.err
    assert EXAMPLES[command].output in ran.out + ran.err
    assert top_level_znodes(protected) == before
    assert open_znodes(protected) <= {"child", "copy"}  # an import keeps the ACLs of its file


@pytest.mark.parametrize("command", ["config", "lock"])
@pytest.mark.slow
def test_additional_sessions_use_the_credentials_of_addauth(
    run: Callable[[str], Ran], tmp_path: Path, command: str
) -> None:
    with ThreadedServer(enforced_schemes=frozenset({"digest"})) as server:
        line = f"addauth digest ann:secret; {command_line(command, tmp_path, in_shell=False)}"
        ran = run(f"--server {server.address} shell -c {shlex.quote(line)}")
    assert ran.code == EXAMPLES[command].exit_code, ran.err
    assert EXAMPLES[command].output in ran.out + ran.err


@pytest.mark.slow
def test_bench_reports_refused_sasl_credentials() -> None:
    """The command's own session fails first, so only a direct call reaches this error."""
    with ThreadedServer(sasl=SaslSettings(users={"ann": "secret"})) as server, Engine(1) as engine:
        hosts, _ = parse_connect_string(server.address)
        with pytest.raises(coord.AuthFailed, match="SASL"):
            trio.run(open_sessions, engine, hosts, 1, [("sasl", "ann:wrong")], "/")


@pytest.mark.slow
def test_the_console_uses_the_options(options: str) -> None:
    command = [sys.executable, "-m", "coord", *shlex.split(options), "console", "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as console:
        try:
            url = f"{console.stdout.readline().strip()}api/children?path=/node"
            with build_opener(ProxyHandler({})).open(url, timeout=WAIT_SECONDS) as response:
                assert '"child"' in json.dumps(json.load(response))
        finally:
            console.terminate()


@pytest.mark.slow
def test_completion_uses_the_options(options: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.cli.completion.TIMEOUT_SECONDS", WAIT_SECONDS)
    context = cli.make_context("coord", [*shlex.split(options), "get"])
    assert [item.value for item in complete_path(context, None, "/node/")] == ["/node/child"]


@pytest.mark.sampled
@pytest.mark.parametrize(("command", "in_shell"), WAYS_TO_RUN)
def test_a_command_gives_up_after_the_timeout(
    run: Callable[[str], Ran], clock: MockClock, tmp_path: Path, command: str, in_shell: bool
) -> None:
    if command == "import":
        assert run(f"export -o {tmp_path}/export /zookeeper").code == 0
    clock.autojump_threshold = 0
    with socket.create_server((HOST, 0)) as silent:
        address = f"{HOST}:{silent.getsockname()[1]}"
        ran = run(f"--server {address} --timeout 1.5 {command_line(command, tmp_path, in_shell=in_shell)}")
    assert ran.code >= NO_CONNECTION
    assert " 1.5 s" in ran.err
