"""A Kerberos server on a free port of 127.0.0.1, with all its files in one directory.

Synopsis::

    with kerberos_realm(tmp_path):  # skips the test where Debian's packages are missing
        tmp_path / "server"  # the keytab of `SERVER`; "bob" is that of `BOB`
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.servers import HOST, free_port
from tests.support.tools import require
from tests.support.waiting import WAIT_SECONDS, wait_until

REALM = "COORD.TEST"
SERVER = f"zookeeper/localhost@{REALM}"
BOB = f"bob@{REALM}"
PROGRAMS = ("krb5kdc", "kdb5_util", "kadmin.local")
PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"

CLIENT_CONF = """\
[libdefaults]
default_realm = {realm}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
udp_preference_limit = 1
[realms]
{realm} = {{
    kdc = {address}
}}
"""
SERVER_CONF = """\
[realms]
{realm} = {{
    database_name = {directory}/principal
    key_stash_file = {directory}/stash
    kdc_listen = {address}
    kdc_tcp_listen = {address}
}}
[logging]
default = FILE:{directory}/log
"""


@contextmanager
def kerberos_realm(directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Yield the KDC. Meanwhile, the environment names the realm's files, and clients log in as `BOB`."""
    if not all(shutil.which(program, path=PATH) for program in PROGRAMS):
        require("a Kerberos server is needed: Debian's packages krb5-kdc and krb5-admin-server")
    port = free_port()
    values = {"realm": REALM, "directory": directory, "address": f"{HOST}:{port}"}
    (directory / "krb5.conf").write_text(CLIENT_CONF.format_map(values))
    (directory / "kdc.conf").write_text(SERVER_CONF.format_map(values))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", PATH)
        patch.setenv("KRB5_CONFIG", f"{directory}/krb5.conf")
        patch.setenv("KRB5_KDC_PROFILE", f"{directory}/kdc.conf")
        patch.setenv("KRB5RCACHENAME", f"file2:{directory}/replays")
        patch.setenv("KRB5CCNAME", f"FILE:{directory}/tickets")
        patch.setenv("KRB5_CLIENT_KTNAME", f"{directory}/bob")
        _run("kdb5_util", "create", "-s", "-P", "master")
        for principal, keytab in {SERVER: "server", BOB: "bob"}.items():
            kadmin("addprinc", "-randkey", principal)
            kadmin("ktadd", "-k", f"{directory}/{keytab}", principal)
        with subprocess.Popen(["krb5kdc", "-n"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as kdc:
            try:
                wait_until(lambda: _listens(port, kdc), "the Kerberos server listens")
                yield kdc
            finally:
                kdc.kill()  # a test may have suspended it


def kadmin(*command: str) -> None:
    _run("kadmin.local", *command)


def _run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, timeout=WAIT_SECONDS)


def _listens(port: int, process: subprocess.Popen[bytes]) -> bool:
    assert process.poll() is None, "the Kerberos server did not start"
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
