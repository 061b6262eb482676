"""The client connects to Apache ZooKeeper over TLS."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest
import trio

import coord
from coord.security.certificates import subject_of
from coord.security.tls_settings import TlsSettings
from tests.support.certificates import Authority
from tests.support.tls_servers import SecureZooKeeper
from tests.unit.client.connection_failures import reason_of_no_connection


@pytest.mark.java
@pytest.mark.nightly
@pytest.mark.parametrize(
    ("protocol", "suite"),
    [
        ("TLSv1.2", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
        ("TLSv1.3", "TLS_AES_128_GCM_SHA256"),
    ],
)
def test_apache_zookeeper_identifies_the_client_by_its_certificate(
    tmp_path: Path, protocol: str, suite: str, caplog: pytest.LogCaptureFixture
) -> None:
    """ZooKeeper identifies the client by the same name that coord reads from its certificate."""
    authority = Authority(tmp_path)
    own = authority.issue(common_name="ann")
    subject = subject_of(
        ssl.PEM_cert_to_DER_cert(own.read_text().partition("-----END PRIVATE KEY-----\n")[2])
    )
    acl = [coord.ACL(coord.Perms.ALL, coord.Id("x509", subject))]

    async def use(hosts: str) -> None:
        knows = TlsSettings.from_files(ca=authority.file)
        async with coord.connect(
            hosts, tls=TlsSettings.from_files(ca=authority.file, cert=own), start_timeout=30
        ) as zk:
            assert coord.Id("x509", subject) in await zk.who_am_i()
            await zk.create("/a", b"x", acl=acl)
            assert (await zk.get("/a"))[0] == b"x"
        reason = await reason_of_no_connection(hosts, knows, caplog, start_timeout=2)
        assert "the server requires a client certificate that it trusts" in reason

    versions = {"ssl.protocol": protocol, "ssl.enabledProtocols": protocol, "ssl.ciphersuites": suite}
    with SecureZooKeeper(tmp_path / "server", authority, **versions) as server:
        trio.run(use, server.secure_hosts)
