"""Tests SASL with Kerberos, against a real KDC in the test's directory."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.errors import ConfigError
from coord.security.kerberos import TOKEN_BYTES_MAX, KerberosAcceptor
from coord.security.kerberos_client import KerberosClient
from coord.security.sasl_settings import KerberosSettings, SaslFailed
from tests.support.kerberos_realm import BOB, SERVER, kerberos_realm
from tests.support.tools import require_module
from tests.unit.storage.other_user import SERVICE, only_root

pytestmark = pytest.mark.kerberos


@pytest.fixture(scope="module")
def realm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The directory with the realm's keytabs."""
    require_module("gssapi")
    directory = tmp_path_factory.mktemp("kerberos")
    with kerberos_realm(directory):
        yield directory


def settings(realm: Path, **others: bool) -> KerberosSettings:
    return KerberosSettings(principal=SERVER, keytab=realm / "server", **others)


def test_an_exchange_authenticates_the_user(realm: Path) -> None:
    server, client = KerberosAcceptor(settings(realm)).exchange(), KerberosClient("localhost", "zookeeper")
    tokens: list[bytes | None] = []
    token: bytes | None = b""
    while token is not None:
        token = client.step(token)
        if token is not None:
            tokens.append(token)
            assert server.user == ""
            tokens.append(token := server.step(token))
            token = token or b"" if server.user == "" else client.step(b"")
    assert server.user == client.user == BOB
    # As ZooKeeper's clients expect it: the third token is empty, and the last reply has none.
    assert len(tokens) == 6
    assert (tokens[2], tokens[5]) == (b"", None)
    with pytest.raises(SaslFailed, match="after the end"):
        server.step(b"")


def test_the_name_without_realm(realm: Path) -> None:
    server = KerberosAcceptor(settings(realm, remove_realm=True)).exchange()
    client = KerberosClient("localhost", "zookeeper")
    reply = server.step(client.step(b"") or b"")
    reply = server.step(client.step(reply or b"") or b"")
    assert server.step(client.step(reply or b"") or b"") is None
    assert server.user == "bob"


@pytest.mark.parametrize("token", [b"", b"garbage", b"x" * (TOKEN_BYTES_MAX + 1)])
def test_a_malformed_token_is_refused(realm: Path, token: bytes) -> None:
    server = KerberosAcceptor(settings(realm)).exchange()
    with pytest.raises(SaslFailed):
        server.step(token)
    assert server.user == ""


def test_acting_as_another_user_is_refused(realm: Path) -> None:
    """ZooKeeper allows this for a user whose realm has no rule."""
    gssapi = require_module("gssapi")
    server = KerberosAcceptor(settings(realm)).exchange()
    name = gssapi.Name("zookeeper@localhost", gssapi.NameType.hostbased_service)
    client = gssapi.SecurityContext(name=name, usage="initiate")
    client.step(server.step(client.step()))
    server.step(b"")
    with pytest.raises(SaslFailed, match=f"{BOB} asks to act as another user"):
        server.step(client.wrap(b"\1\0\0\0super", False).message)
    assert server.user == ""


def test_a_service_that_the_realm_does_not_know(realm: Path) -> None:
    with pytest.raises(SaslFailed, match="not found in Kerberos database"):
        KerberosClient("localhost", "other")


def test_a_keytab_without_the_key(realm: Path) -> None:
    with pytest.raises(ConfigError, match=f"bob: no key for {SERVER}: "):
        KerberosAcceptor(KerberosSettings(principal=SERVER, keytab=realm / "bob"))
    with pytest.raises(ConfigError, match="missing: no key for "):
        KerberosAcceptor(KerberosSettings(principal=SERVER, keytab=realm / "missing"))


@only_root
def test_a_keytab_of_another_user_is_reported_with_its_owner(realm: Path, monkeypatch) -> None:
    monkeypatch.setenv("KRB5_CLIENT_KTNAME", str(realm / "bob"))
    monkeypatch.setenv("KRB5CCNAME", "MEMORY:without-tickets")
    settings = KerberosSettings(principal=SERVER, keytab=realm / "server")
    KerberosAcceptor(settings)
    os.seteuid(SERVICE)
    try:
        with pytest.raises(ConfigError, match=r"server: cannot be read: .* belongs to root"):
            KerberosAcceptor(settings)
        with pytest.raises(SaslFailed, match=r"bob: cannot be read: .* belongs to root"):
            KerberosClient("localhost", SERVER)
    finally:
        os.seteuid(0)


def test_a_refused_ticket_fails_the_exchange_at_once(realm: Path) -> None:
    """The server logs and audits only a `SaslFailed`, and the client sends no further token."""
    server = KerberosAcceptor(KerberosSettings(principal=BOB, keytab=realm / "bob")).exchange()
    ticket = KerberosClient("localhost", "zookeeper").step(b"")
    with pytest.raises(SaslFailed, match=SERVER):
        server.step(ticket or b"")
    assert server.user == ""
