"""ZooKeeper's own command line authenticates by SASL: with a password, and by Kerberos."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.kerberos_realm import BOB, SERVER, kerberos_realm
from tests.support.servers import Implementation, ServerProcess, java_command
from tests.support.tools import require_module
from tests.support.waiting import WAIT_SECONDS

pytestmark = [
    pytest.mark.java,
    pytest.mark.nightly,
]

DIGEST = "org.apache.zookeeper.server.auth.DigestLoginModule required"
KERBEROS = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true"


def who_am_i(directory: Path, jaas: str, *properties: str) -> str:
    """What `whoami` of zkCli prints, at a server with the same JAAS file."""
    file = directory / "jaas.conf"
    file.write_text(jaas)
    option = f"java.security.auth.login.config={file}"
    provider = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
    config = provider | dict([option.split("=", 1)])
    with ServerProcess(directory / "coord", config, implementation=Implementation.COORD) as server:
        command = java_command(directory, "org.apache.zookeeper.ZooKeeperMain", f"-D{option}", *properties)
        ran = subprocess.run(
            [*command, "-server", f"localhost:{server.port}", "whoami"],
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
    return ran.stdout


def test_zkcli_authenticates_with_a_password(tmp_path: Path) -> None:
    client = f'Client {{ {DIGEST} username="bob" password="bob secret"; }};'
    jaas = f'Server {{ {DIGEST} user_bob="bob secret"; }}; {client}'
    said = who_am_i(tmp_path, jaas, "-Dzookeeper.fips-mode=false")
    assert "sasl: bob\n" in said


def test_zkcli_authenticates_with_kerberos(tmp_path: Path) -> None:
    require_module("gssapi")
    with kerberos_realm(tmp_path):
        said = who_am_i(
            tmp_path,
            f'Server {{ {KERBEROS} keyTab="{tmp_path}/server" principal="{SERVER}"; }};'
            f'Client {{ {KERBEROS} keyTab="{tmp_path}/bob" principal="{BOB}"; }};',
            f"-Djava.security.krb5.conf={tmp_path}/krb5.conf",
            f"-Dzookeeper.server.principal={SERVER}",
        )
    assert f"sasl: {BOB}\n" in said
