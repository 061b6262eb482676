"""Third-party clients connect with TLS, and the server identifies them by their certificates.

ZooKeeper's own clients are tested only nightly, because each start of Java takes seconds.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import CREATOR_ALL_ACL

import coord
from coord.security.tls_settings import TlsSettings
from tests.interop.curator.driver import Jvm, check_shared_lock, needs_curator
from tests.interop.test_c_client import CLI, MISSING_CLI
from tests.support.certificates import Authority
from tests.support.servers import Implementation, ServerProcess, free_port, java_command
from tests.support.tools import require
from tests.support.waiting import WAIT_SECONDS

PASSWORD = "changeit"


@dataclass(frozen=True)
class Secure:
    """A server that demands certificates, and what a client needs for it."""

    port: int
    authority: Authority
    client: Path
    """The client's key and certificate, in PEM format."""

    @property
    def hosts(self) -> str:
        return f"localhost:{self.port}"


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secure]:
    directory = tmp_path_factory.mktemp("tls")
    authority = Authority(directory)
    port = free_port()
    config = {
        "secureClientPort": str(port),
        "secureClientPortAddress": "127.0.0.1",
        "ssl.keyStore.location": str(authority.issue("localhost", "127.0.0.1")),
        "ssl.trustStore.location": str(authority.file),
    }
    with ServerProcess(directory, config, implementation=Implementation.COORD):
        yield Secure(port, authority, authority.issue(common_name="ann", organization="Example"))


@pytest.mark.slow
def test_kazoo_is_identified_by_its_certificate(secure: Secure) -> None:
    def client(certificate: Path) -> KazooClient:
        files = {"certfile": str(certificate), "keyfile": str(certificate), "ca": str(secure.authority.file)}
        return KazooClient(secure.hosts, use_ssl=True, **files)

    ann, bob = client(secure.client), client(secure.authority.issue(common_name="bob"))
    for user in (ann, bob):
        user.start(timeout=WAIT_SECONDS)
    try:
        data = bytes(range(256)) * 2000
        ann.create("/kazoo", data, acl=CREATOR_ALL_ACL)
        assert ann.get("/kazoo")[0] == data
        (entry,) = ann.get_acls("/kazoo")[0]
        assert (entry.id.scheme, entry.id.id[:7]) == ("x509", "CN=ann,")
        with pytest.raises(NoAuthError):
            bob.get("/kazoo")
    finally:
        for user in (ann, bob):
            user.stop()
            user.close()


@pytest.mark.slow
def test_kazoo_does_not_wait_for_its_next_ping(secure: Secure) -> None:
    """kazoo leaves the rest of a TLS record unread until more data arrives, which raises no error."""
    timeout = 40
    files = {"certfile": str(secure.client), "keyfile": str(secure.client), "ca": str(secure.authority.file)}
    zk = KazooClient(secure.hosts, timeout=timeout, use_ssl=True, **files)

    def write_a_watched_znode() -> None:
        zk.get("/watched", watch=lambda event: None)
        zk.set("/watched", b"new")

    def pipeline_writes() -> None:
        for result in [zk.set_async("/watched", b"newer") for _ in range(50)]:
            result.get(timeout=WAIT_SECONDS)

    zk.start(timeout=WAIT_SECONDS)
    try:
        zk.create("/watched")
        for step in (write_a_watched_znode, pipeline_writes) * 3:
            began = time.monotonic()
            step()
            assert time.monotonic() - began < timeout / 10, f"{step.__name__} has stalled"
    finally:
        zk.stop()
        zk.close()


# -- Java -------------------------------------------------------------------------------------------------


def as_jks(secure: Secure, directory: Path) -> tuple[Path, Path]:
    """Convert the client's key store and trust store to Java's own form."""

    def run(command: str) -> None:
        subprocess.run(command.split(), check=True, capture_output=True)

    packed, keys, trusted = directory / "client.p12", directory / "client.jks", directory / "trusted.jks"
    run(f"openssl pkcs12 -export -in {secure.client} -out {packed} -passout pass:{PASSWORD}")
    source, target = f"-srckeystore {packed} -srcstorepass {PASSWORD}", f"-destkeystore {keys}"
    run(f"keytool -importkeystore {source} {target} -deststoretype JKS -deststorepass {PASSWORD}")
    certificate, target = f"-alias ca -file {secure.authority.file}", f"-keystore {trusted}"
    run(f"keytool -importcert -noprompt {certificate} {target} -storetype JKS -storepass {PASSWORD}")
    return keys, trusted


def properties(keys: Path, trusted: Path) -> list[str]:
    """Return the properties that make a Java client use TLS."""
    found = {
        "clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
        "client.secure": "true",
        "ssl.keyStore.location": keys,
        "ssl.trustStore.location": trusted,
    }
    if keys.suffix == ".jks":
        found |= {"ssl.keyStore.password": PASSWORD, "ssl.trustStore.password": PASSWORD}
    return [f"-Dzookeeper.{name}={value}" for name, value in found.items()]


@pytest.mark.java
@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["PEM", "JKS"])
def test_zookeepers_command_line(secure: Secure, tmp_path: Path, kind: str) -> None:
    stores = as_jks(secure, tmp_path) if kind == "JKS" else (secure.client, secure.authority.file)
    command = java_command(tmp_path, "org.apache.zookeeper.ZooKeeperMain", *properties(*stores))
    ran = subprocess.run(
        [*command, "-server", secure.hosts, "whoami"],
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    assert "x509: CN=ann," in ran.stdout, ran.stdout + ran.stderr


@pytest.mark.nightly
@needs_curator[0]
@needs_curator[1]
async def test_curator_shares_a_lock(secure: Secure, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = (secure.client, secure.authority.file)
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", " ".join(properties(*files)))
    tls = TlsSettings.from_files(ca=secure.authority.file, cert=secure.client)
    with Jvm(tmp_path) as jvm:
        async with (
            jvm.talk() as curator,
            curator.client(secure.hosts, timeout=30) as java,
            coord.connect(secure.hosts, tls=tls, timeout=30) as zk,
        ):
            await check_shared_lock(java, zk)


# -- C ----------------------------------------------------------------------------------------------------


@pytest.mark.needs(MISSING_CLI)
@pytest.mark.nightly
def test_the_c_client(secure: Secure) -> None:
    if "--ssl" not in subprocess.run([CLI], capture_output=True, text=True).stderr:
        require(f"{CLI} is built without OpenSSL, as Debian's is; build one with .ci/build-c-client")
    # Without a password it would leave out the certificate, even if the key needs none.
    files = f"{secure.authority.file},{secure.client},{secure.client},any"
    ran = subprocess.run(
        [CLI, "--host", secure.hosts, "--ssl", files, "--cmd", "create /c data"],
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    assert "rc = 0" in ran.stdout + ran.stderr
