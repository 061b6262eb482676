"""Every command says when a secured server refuses it, and none blames TLS for another failure."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest
import trio

import coord
from coord import blocking
from coord.__main__ import main
from coord.cli.bench.engine import Engine
from coord.cli.bench.sessions import open_sessions
from coord.client.connection.hosts import Address, Host
from coord.tools.tls import diagnose_closure
from tests.integration.cli.test_connection_options import EXAMPLES
from tests.support.certificates import Authority
from tests.support.servers import HOST, free_port
from tests.support.waiting import WAIT_SECONDS, time_limit

pytestmark = pytest.mark.slow

UNTRUSTED = "the server requires a client certificate that it trusts"
REASONS = {"no TLS": "it needs TLS", "no certificate": UNTRUSTED, "foreign certificate": UNTRUSTED}
EXIT_CODES = {"members": 0, "version": 0, "yield": 1, "top": 1, "lock": 125, "elect": 125, "once": 125}
"""All other commands exit with 3."""
LINES = {name: example.line for name, example in EXAMPLES.items()} | {"shell": "shell -c 'ls /'"}
SECONDS = (0.2, 1, WAIT_SECONDS)
"""A command retries until its time limit. A longer limit is needed only on a busy machine."""


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def tls_lines(authority):
    return f"ssl.keyStore.location={authority.issue(HOST)}\nssl.trustStore.location={authority.file}\n"


@contextmanager
def serving(directory, port, lines):
    """Run a server with these lines in its zoo.cfg, and yield the address of `port` once it listens."""
    (directory / "myid").write_text("1")
    (directory / "zoo.cfg").write_text(f"dataDir={directory}\nadmin.enableServer=false\n{lines}")
    command = [sys.executable, "-m", "coord", "serve", str(directory / "zoo.cfg")]

    async def wait_until_listening():
        with time_limit("the server's port"):
            while True:
                try:
                    return await (await trio.open_tcp_stream(HOST, port)).aclose()
                except OSError:
                    await trio.sleep(0.05)

    with (directory / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            trio.run(wait_until_listening)
            yield f"{HOST}:{port}"
        finally:
            process.kill()


def serving_tls_only(directory, lines):
    port = free_port()
    return serving(directory, port, f"secureClientPort={port}\nsecureClientPortAddress={HOST}\n{lines}")


@pytest.fixture(scope="module")
def secure(tmp_path_factory, tls_lines):
    with serving_tls_only(tmp_path_factory.mktemp("server"), tls_lines) as address:
        yield address


@pytest.fixture(scope="module")
def options(authority, tmp_path_factory):
    foreign = Authority(tmp_path_factory.mktemp("foreign")).issue()
    return {
        "no TLS": "",
        "no certificate": f"--tls-ca {authority.file}",
        "foreign certificate": f"--tls-ca {authority.file} --tls-cert {foreign}",
    }


@pytest.fixture
def run_until(capsys):
    def run(reason, line, limits=SECONDS):
        """Return the exit code and all output of the first run that prints `reason`."""
        for seconds in limits:
            code = main(["--timeout", str(seconds), *shlex.split(line)])
            output = "".join(capsys.readouterr())
            if reason in output:
                return code, output
        pytest.fail(f"expected {reason!r}, got {output!r}")

    return run


@pytest.mark.parametrize("mistake", REASONS)
@pytest.mark.parametrize("command", LINES)
def test_a_refused_command_names_the_reason(run_until, ok, secure, options, tmp_path, command, mistake):
    if command == "import":
        ok("create /node")
        (tmp_path / "export").write_text(ok("export /node"))
    line = LINES[command].format(directory=tmp_path)
    code, _ = run_until(REASONS[mistake], f"--server {secure} {options[mistake]} {line}")
    assert code == EXIT_CODES.get(command, 3)


@pytest.mark.parametrize("mistake", REASONS)
def test_the_console_names_the_reason(secure, options, mistake):
    line = f"--server {secure} {options[mistake]} console --port 0"
    with subprocess.Popen([sys.executable, "-m", "coord", *line.split()], stdout=subprocess.PIPE) as process:
        try:
            url = process.stdout.readline().decode().strip()
            with pytest.raises(HTTPError) as caught:
                build_opener(ProxyHandler({})).open(f"{url}api/children?path=/", timeout=WAIT_SECONDS)
            with caught.value as response:
                assert REASONS[mistake] in response.read().decode()
        finally:
            process.kill()


def test_version_notes_an_omitted_server_only_on_standard_error(run, server, secure, closed_address):
    ran = run(f"--server {server},{secure},{closed_address} --json version")
    assert ran.code == 0
    assert [json.loads(line).get("server") for line in ran.out.splitlines()] == [None, server]
    assert json.loads(ran.err) == {"note": f"cannot query {secure}: it needs TLS"}


def test_the_error_still_names_every_server_after_a_diagnosis(run_until, secure, closed_address):
    _, output = run_until("it needs TLS", f"--server {closed_address},{secure} ls /")
    assert f"{closed_address}: " in output


def test_tree_notes_a_server_whose_watches_it_cannot_count(run, server, secure):
    ran = run(f"--server {server},{secure} tree /")
    assert ran.code == 0
    assert f"cannot count the watches of {secure}: it needs TLS" in ran.err
    assert run(f"--server {server} tree /").err == ""


def test_bench_names_the_reason_for_its_own_connections(secure):
    host = Host(HOST, int(secure.rpartition(":")[2]))
    with Engine(1) as engine, pytest.raises(coord.ConnectionLost, match="it needs TLS"):
        trio.run(open_sessions, engine, [host], 1, (), "/")


@pytest.mark.parametrize("line", ["ls /", "members"])
def test_a_certificate_for_another_address_is_suspected(run_until, authority, tls_lines, tmp_path, line):
    with serving_tls_only(tmp_path, f"{tls_lines}ssl.clientHostnameVerification=true\n") as address:
        options = f"--server {address} --tls-ca {authority.file} --tls-cert {authority.issue()}"
        run_until("it may have refused the client's certificate", f"{options} {line}")


@pytest.mark.parametrize("cause", ["no quorum", "no quorum, unified port", "maxClientCnxns"])
def test_tls_is_not_blamed_for_another_cause(run_until, tls_lines, tmp_path, cause):
    port = free_port()
    members = "".join(f"server.{n}={HOST}:{free_port()}:{free_port()}\n" for n in (1, 2, 3))
    lines = {
        "no quorum": members,
        "no quorum, unified port": f"{members}{tls_lines}client.portUnification=true\n",
        "maxClientCnxns": "maxClientCnxns=1\n",
    }[cause]
    with ExitStack() as stack:
        address = stack.enter_context(
            serving(tmp_path, port, f"clientPort={port}\nclientPortAddress={HOST}\n{lines}")
        )
        if cause == "maxClientCnxns":
            stack.enter_context(blocking.connect(address))
        assert trio.run(diagnose_closure, Address(Host(HOST, port), HOST)) == ""
        for line, text in ("ls /", "no answer from"), ("members", address), ("yield", "the leader"):
            _, output = run_until(text, f"--server {address} {line}", SECONDS[1:])
            assert "TLS" not in output
            assert "certificate" not in output


@pytest.mark.parametrize(
    "line",
    [
        "create /a",
        "create -p /a/b",
        "ls /",
        "get /a",
        "tree /",
        "locks /",
        "leader /a",
        "unlock /a",
        "queue /a",
        "topics describe",
        "multi 'create /a'",
        "lock /a/b -- true",
        "elect /a -- true",
        "once --every 1h /a -- true",
        "shell -c 'create /a'",
    ],
)
def test_a_missing_chroot_under_a_locked_root_is_named(run, ok, server, line):
    ok("setAcl / world:anyone:r")
    ran = run(f"--server {server}/order {line}")
    assert ran.code != 0
    assert ran.err.count("the chroot /order does not exist") == 1


def test_an_existing_chroot_is_not_blamed(refused, ok, server):
    ok("create /orders '' world:anyone:r")
    for line in "get /a", "create /a/b", "create -p /a/b", "unlock /a":
        assert "chroot" not in refused(f"--server {server}/orders {line}")[1]


def test_a_refused_backup_mentions_both_kinds_of_super_user(refused, ok, tmp_path):
    ok("create /private '' world:anyone:c")
    code, message = refused(f"backup {tmp_path}/backup")
    assert (code, "--tls-cert" in message, "COORD_AUTH" in message) == (4, True, True)
