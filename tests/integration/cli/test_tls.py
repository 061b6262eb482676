"""Commands over TLS, configured by options or by environment variables."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from trio.testing import MockClock

from coord.security.tls_context import create_server_context
from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.certificates import Authority
from tests.support.tls_servers import TlsFront
from tests.support.waiting import WAIT_SECONDS


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def certificate(authority: Authority) -> Path:
    return authority.issue(common_name="ann")


@pytest.fixture
def secure(server: str, authority: Authority) -> Iterator[str]:
    """The address of a port that demands a certificate."""
    with TlsFront(server, create_server_context(authority.server_settings())) as address:
        yield address


@pytest.fixture
def options(secure: str, authority: Authority, certificate: Path) -> str:
    return f"--server {secure} --tls-ca {authority.file} --tls-cert {certificate}"


@pytest.mark.sampled
@pytest.mark.parametrize(
    "line",
    [
        "create -e /over-tls x",
        "members",
        "version",
        "top --once",
        "tree /zookeeper",
        'shell -c "create -e /over-tls x; members; ls /"',
    ],
)
def test_every_kind_of_command(run: Callable[[str], Ran], options: str, line: str) -> None:
    ran = run(f"{options} {line}")
    assert (ran.code, ran.err) == (0, "")
    assert "unreachable" not in ran.out


def test_config_reaches_the_server(refused: Refused, options: str) -> None:
    """A standalone server has no configuration, and the command can know this only from its reply."""
    code, message = refused(f"{options} config")
    assert (code, "standalone" in message) == (1, True), message


@pytest.mark.slow
def test_bench_connects_with_tls(run: Callable[[str], Ran], options: str) -> None:
    ran = run(f"{options} bench --op set --requests 20 --clients 2 --warm-up 0")
    assert ran.code == 0, ran.err
    assert "set: 20 replies" in ran.out


@pytest.mark.slow
def test_a_command_under_a_lock_can_connect_as_well(
    run: Callable[[str], Ran], options: str, authority: Authority, tmp_path: Path
) -> None:
    ran = run(f"{options} lock /over-tls-lock -- sh -c 'echo $COORD_TLS_CA > {tmp_path}/ca'")
    assert (ran.code, ran.err) == (0, "")
    assert (tmp_path / "ca").read_text() == f"{authority.file}\n"


def test_options_may_follow_the_command(ok: Coord, options: str) -> None:
    assert ok(f"whoami {options}")


def test_tls_files_can_come_from_the_environment(
    ok: Coord, secure: str, authority: Authority, certificate: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORD_TLS_CA", str(authority.file))
    monkeypatch.setenv("COORD_TLS_CERT", str(certificate))
    assert ok(f"--server {secure} ls /")


@pytest.mark.parametrize("variable", ["COORD_TLS_CA", "COORD_TLS_CERT", "COORD_TLS_KEY"])
def test_an_empty_variable_does_not_switch_tls_off(
    refused: Refused, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setenv(variable, "")
    code, message = refused("ls /")
    assert code == 2
    assert f"{variable} is empty" in message


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--server {secure} --tls", "{secure}: the server's certificate was rejected: "),
        ("--server {secure} --tls-ca {ca}", "the server requires a client certificate that it trusts"),
        ("--server {plain} --tls-ca {ca}", "TLS"),
    ],
    ids=["unknown authority", "no client certificate", "plain port"],
)
def test_a_failed_handshake_is_explained(
    refused: Refused,
    server: str,
    secure: str,
    authority: Authority,
    clock: MockClock,
    options: str,
    reason: str,
) -> None:
    """The command retries until its timeout. The clock jumps there when the client has logged the reason."""
    names = {"plain": server, "secure": secure, "ca": authority.file}
    reason = reason.format(**names)

    class JumpToTimeout(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if reason in record.getMessage():
                clock.jump(WAIT_SECONDS)

    logger, handler = logging.getLogger("coord.client"), JumpToTimeout()
    logger.addHandler(handler)
    try:
        code, message = refused(f"{options.format(**names)} --timeout {WAIT_SECONDS} ls /")
    finally:
        logger.removeHandler(handler)
    assert code == 3
    assert reason in message.partition(f" within {WAIT_SECONDS:g} s: ")[2]


def test_wrong_files_are_usage_errors(refused: Refused) -> None:
    assert refused("--tls-ca none.pem ls /") == (2, "none.pem: cannot be read: No such file or directory")
    assert refused("--tls-key a.key ls /")[0] == 2
