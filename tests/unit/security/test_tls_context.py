"""Tests which peers a TLS context accepts, with real handshakes in memory."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from coord.errors import ConfigError
from coord.security.tls_context import create_client_context, create_server_context, openssl_name
from coord.security.tls_settings import ClientAuth, TlsSettings
from tests.support.certificates import Authority, pem


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def shake_hands(server: TlsSettings, client: TlsSettings, host: str = "localhost") -> ssl.SSLObject:
    """Return the server's side of an open connection. Raises `ssl.SSLError` if one side refuses."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    near = create_client_context(client).wrap_bio(to_client, to_server, server_hostname=host)
    far = create_server_context(server).wrap_bio(to_server, to_client, server_side=True)
    for _ in range(4):
        for side in (near, far):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                pass
    assert near.version() == far.version()
    return far


# -- certificates ---------------------------------------------------------------------------------------


def test_each_side_knows_the_other(authority: Authority) -> None:
    client = TlsSettings.from_files(ca=authority.file, cert=authority.issue(common_name="ann"))
    certificate = shake_hands(authority.server_settings(), client).getpeercert()
    assert certificate
    assert (("commonName", "ann"),) in certificate["subject"]


@pytest.mark.parametrize(
    ("wanted", "welcome"), [(ClientAuth.NEED, False), (ClientAuth.WANT, True), (ClientAuth.NONE, True)]
)
def test_a_client_without_a_certificate(authority: Authority, wanted: ClientAuth, welcome: bool) -> None:
    server = authority.server_settings(client_auth=wanted)
    client = TlsSettings.from_files(ca=authority.file)
    if welcome:
        assert not shake_hands(server, client).getpeercert()
    else:
        with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
            shake_hands(server, client)


@pytest.mark.parametrize("wanted", [ClientAuth.NEED, ClientAuth.WANT])
def test_a_foreign_client_is_refused(authority: Authority, tmp_path: Path, wanted: ClientAuth) -> None:
    foreign = Authority(tmp_path, "foreign").issue(common_name="eve")
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_VERIFY_FAILED"):
        shake_hands(
            authority.server_settings(client_auth=wanted),
            TlsSettings.from_files(ca=authority.file, cert=foreign),
        )


def test_a_server_with_another_name(authority: Authority) -> None:
    server = authority.server_settings("zk1.example.com", client_auth=ClientAuth.NONE)
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        shake_hands(server, TlsSettings.from_files(ca=authority.file))
    shake_hands(server, TlsSettings.from_files(ca=authority.file, hostname_verification=False))


def test_any_certificate_can_be_trusted(authority: Authority, tmp_path: Path) -> None:
    """As in Java, this includes a certificate that is not a CA's."""
    file = authority.issue("localhost")
    own = tmp_path / "own.pem"
    own.write_text("".join(file.read_text().partition("-----END CERTIFICATE-----\n")[:2]))
    shake_hands(TlsSettings(key_store=pem(file), client_auth=ClientAuth.NONE), TlsSettings.from_files(ca=own))


def test_an_authority_that_has_a_new_key(tmp_path: Path) -> None:
    """Java keeps only one of two certificates with the same subject."""
    old, new = (Authority(tmp_path, name, subject="Us") for name in ("old", "new"))
    both = tmp_path / "both.pem"
    both.write_text(old.file.read_text() + new.file.read_text())
    for authority in (old, new):
        server = authority.server_settings(client_auth=ClientAuth.NONE)
        shake_hands(server, TlsSettings.from_files(ca=both))


def test_a_server_needs_a_key_store_and_a_trust_store(authority: Authority) -> None:
    with pytest.raises(ConfigError, match="requires a key store"):
        create_server_context(TlsSettings())
    with pytest.raises(ConfigError, match="there is no trust store"):
        create_server_context(TlsSettings(key_store=pem(authority.issue("localhost"))))


# -- revoked certificates -------------------------------------------------------------------------------


def test_revoked_clients_are_refused(authority: Authority) -> None:
    good, bad = (authority.issue(common_name=name) for name in ("ann", "eve"))
    server = authority.server_settings(check_revoked=True)
    with pytest.raises(ConfigError, match="has no certificate revocation list"):
        create_server_context(server)
    authority.revoke(bad)
    shake_hands(server, TlsSettings.from_files(ca=authority.file, cert=good))
    with pytest.raises(ssl.SSLError, match="certificate revoked"):
        shake_hands(server, TlsSettings.from_files(ca=authority.file, cert=bad))


def test_a_damaged_list_of_revoked_certificates(authority: Authority) -> None:
    server = authority.server_settings(check_revoked=True)
    with authority.file.open("a") as opened:
        opened.write("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n")
    with pytest.raises(ConfigError, match="a certificate revocation list is damaged"):
        create_server_context(server)


# -- protocols ------------------------------------------------------------------------------------------

OLDER = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"


@pytest.mark.parametrize(
    ("protocols", "suites", "spoken"),
    [
        (("TLSv1.2", "TLSv1.3"), (), "TLSv1.3"),
        (("TLSv1.2", "TLSv1.1"), (), "TLSv1.2"),
        (("TLSv1.2", "TLSv1.3"), (OLDER,), "TLSv1.2"),
        (("TLSv1.2", "TLSv1.3"), (OLDER, "TLS_AES_256_GCM_SHA384"), "TLSv1.3"),
        (("TLSv1.2", "TLSv1.3"), ("TLS_AES_256_GCM_SHA384",), "TLSv1.3"),
    ],
)
def test_the_configured_tls_version_is_negotiated(
    authority: Authority, protocols: tuple[str, ...], suites: tuple[str, ...], spoken: str
) -> None:
    server = authority.server_settings(protocols=protocols, cipher_suites=suites, client_auth=ClientAuth.NONE)
    connection = shake_hands(server, TlsSettings.from_files(ca=authority.file))
    assert connection.version() == spoken
    if suites and spoken == "TLSv1.2":
        assert (connection.cipher() or [""])[0] == openssl_name(OLDER)


@pytest.mark.parametrize(
    ("settings", "fault"),
    [
        (TlsSettings(protocols=("TLSv1.1", "SSLv3")), "none of the protocols TLSv1.1, SSLv3 is TLSv1.2 or"),
        (TlsSettings(cipher_suites=("TLS_NO_WITH_SUCH",)), "none of the cipher suites TLS_NO_WITH_SUCH"),
        (TlsSettings(protocols=("TLSv1.2",), cipher_suites=("TLS_AES_128_GCM_SHA256",)), "with TLSv1.2"),
        (TlsSettings(protocols=("TLSv1.3",), cipher_suites=(OLDER,)), "with TLSv1.3"),
        (TlsSettings(check_revoked=True), "revocation checks require a trust store"),
    ],
)
def test_settings_that_leave_nothing(settings: TlsSettings, fault: str) -> None:
    with pytest.raises(ConfigError, match=fault):
        create_client_context(settings)


@pytest.mark.parametrize(
    ("suite", "name"),
    [
        ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"),
        ("TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA384", "ECDHE-ECDSA-AES256-SHA384"),
        ("TLS_RSA_WITH_AES_128_CBC_SHA", "AES128-SHA"),
        ("TLS_DHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "DHE-RSA-CHACHA20-POLY1305"),
        ("TLS_ECDHE_ECDSA_WITH_AES_128_CCM_8", "ECDHE-ECDSA-AES128-CCM8"),
        ("SSL_RSA_WITH_3DES_EDE_CBC_SHA", "DES-CBC3-SHA"),
        ("TLS_ECDHE_RSA_WITH_CAMELLIA_128_CBC_SHA256", "ECDHE-RSA-CAMELLIA128-SHA256"),
    ],
)
def test_names_of_cipher_suites(suite: str, name: str) -> None:
    assert openssl_name(suite) == name
