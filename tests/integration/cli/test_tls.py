"""Commands over TLS: by options and by the environment."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from coord.security.tls_context import accepting
from tests.integration.cli.conftest import Coord, Ran, Refused
from tests.support.certificates import Authority
from tests.support.tls_servers import TlsFront


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def certificate(authority: Authority) -> Path:
    return authority.issue(common_name="ann")


@pytest.fixture(scope="module")
def secure(server: str, authority: Authority) -> Iterator[str]:
    """The address of a port that demands a certificate."""
    with TlsFront(server, accepting(authority.server_settings())) as address:
        yield address


@pytest.fixture
def options(secure: str, authority: Authority, certificate: Path) -> str:
    return f"--server {secure} --tls-ca {authority.file} --tls-cert {certificate}"


@pytest.mark.parametrize(
    "line",
    [
        "create -e /over-tls x",
        "config",
        "members",
        "version",
        "top --once",
        "tree /zookeeper",
        'shell -c "create -e /over-tls x; members; ls /"',
    ],
)
def test_every_kind_of_command(ok: Coord, run: Callable[[str], Ran], options: str, line: str) -> None:
    ran = run(f"{options} {line}")
    assert (ran.code, ran.err) == (0, "") or "standalone" in ran.err, ran.err
    assert "silent" not in ran.out


def test_bench(run: Callable[[str], Ran], options: str) -> None:
    ran = run(f"{options} bench --op set --requests 20 --clients 2 --warm-up 0")
    assert ran.code == 0, ran.err
    assert "set: 20 replies" in ran.out


def test_a_command_under_a_lock_can_connect_as_well(
    run: Callable[[str], Ran], options: str, authority: Authority, tmp_path: Path
) -> None:
    ran = run(f"{options} lock /over-tls-lock -- sh -c 'echo $COORD_TLS_CA > {tmp_path}/ca'")
    assert (ran.code, ran.err) == (0, "")
    assert (tmp_path / "ca").read_text() == f"{authority.file}\n"


def test_options_may_follow_the_command(ok: Coord, options: str) -> None:
    assert ok(f"whoami {options}")


def test_the_environment(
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


def test_what_is_wrong(refused: Refused, server: str, secure: str, authority: Authority) -> None:
    """One line with the server's address, and an exit code."""

    def why(options: str) -> str:
        """The command tries until its time is over. A busy machine may need more for the first answer."""
        for seconds in (0.5, 2, 8, 30):
            code, message = refused(f"{options} --timeout {seconds} ls /")
            assert code == 3
            _, _, reason = message.partition(f" within {seconds:g} s: ")
            if reason and "no answer" not in reason:
                break
        return message

    assert f"{secure}: its certificate is not accepted: " in why(f"--server {secure} --tls")
    demand = why(f"--server {secure} --tls-ca {authority.file}")
    assert "it demands a client certificate that it accepts" in demand
    assert "TLS" in why(f"--server {server} --tls-ca {authority.file}")
    assert refused("--tls-ca none.pem ls /") == (2, "none.pem: cannot be read: No such file or directory")
    assert refused("--tls-key a.key ls /")[0] == 2
