"""TLS certificates for the members and clients of an ensemble of processes. They can be renewed at any
time."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

import coord
from tests.support.certificates import Authority
from tests.support.ensemble.faulty_disk import name_of
from tests.support.servers import HOST, own_host

MEMBERS_MAX = 9


class Encryption:
    """Enables TLS between members and for clients. The client port also accepts plain connections, so that
    tests can send four-letter words."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._authority = Authority(directory)
        self._members = directory / "member.pem"
        self._clients = directory / "client.pem"
        self.renew()

    def renew(self) -> None:
        """Replace all certificates and keys atomically, as a certificate manager does."""
        ids = range(1, MEMBERS_MAX + 1)
        member_names = [name_of(member, host) for member in ids for host in (HOST, own_host(member))]
        hosts = HOST, "localhost", *map(own_host, ids), *member_names
        for file, names in (self._members, hosts), (self._clients, ()):
            os.replace(self._authority.issue(*names), file)

    @property
    def config(self) -> Mapping[str, str]:
        stores = {"keyStore.location": str(self._members), "trustStore.location": str(self._authority.file)}
        both = {f"{prefix}{key}": file for prefix in ("ssl.", "ssl.quorum.") for key, file in stores.items()}
        return {"sslQuorum": "true", "client.portUnification": "true", **both}

    @property
    def client(self) -> coord.TlsSettings:
        return coord.TlsSettings.from_files(ca=self._authority.file, cert=self._clients)
