"""Warnings about certificates that peers would reject because of their extended key usage."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from coord.config.loading import load_config
from coord.errors import ConfigError
from tests.support.certificates import Authority

SERVER = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT = ExtendedKeyUsageOID.CLIENT_AUTH
ANY = ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE

INCOMING_REJECTED = "usage serverAuth, so peers will reject connections to"
OUTGOING_REJECTED = "usage clientAuth, so peers will reject connections from"


def key_usage_warnings(directory: Path, usage: object, extra_setting: str) -> list[str]:
    """Load the configuration of a member whose certificate has this `usage`. In `extra_setting`,
    ``{server}`` and ``{client}`` stand for further certificates with only that usage."""
    authority = Authority(directory)
    lines = [
        f"dataDir={directory}",
        "server.1=a:1:2",
        "server.2=b:1:2",
        "sslQuorum=true",
        f"ssl.quorum.keyStore.location={authority.issue(usage=usage)}",
        f"ssl.quorum.trustStore.location={authority.file}",
        extra_setting.format(server=authority.issue(usage=SERVER), client=authority.issue(usage=CLIENT)),
    ]
    (directory / "myid").write_text("1")
    (directory / "zoo.cfg").write_text("\n".join(lines))
    notes: list[str] = []
    config = load_config(directory / "zoo.cfg", notes.append)
    assert config.quorum_tls
    return [note for note in notes if "key usage" in note]


@pytest.mark.parametrize(
    ("usage", "extra_setting"),
    [
        pytest.param(None, "", id="unrestricted"),
        pytest.param(ANY, "", id="any usage"),
        pytest.param(SERVER, "ssl.quorum.client.keyStore.location={client}", id="one for each direction"),
        pytest.param(SERVER, "ssl.quorum.clientAuth=none", id="no client authentication"),
    ],
)
def test_a_usable_certificate_causes_no_warning(tmp_path: Path, usage: object, extra_setting: str) -> None:
    assert key_usage_warnings(tmp_path, usage, extra_setting) == []


@pytest.mark.parametrize(
    ("usage", "extra_setting", "expected"),
    [
        pytest.param(SERVER, "", OUTGOING_REJECTED, id="only for servers"),
        pytest.param(CLIENT, "", INCOMING_REJECTED, id="only for clients"),
        pytest.param(
            SERVER, "ssl.quorum.client.keyStore.location={server}", OUTGOING_REJECTED, id="two for servers"
        ),
    ],
)
def test_a_missing_usage_causes_one_warning(
    tmp_path: Path, usage: object, extra_setting: str, expected: str
) -> None:
    (warning,) = key_usage_warnings(tmp_path, usage, extra_setting)
    assert expected in warning


def test_the_key_store_for_outgoing_connections_exists_only_for_members(tmp_path: Path) -> None:
    file = Authority(tmp_path).issue()
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nssl.client.keyStore.location={file}")
    notes: list[str] = []
    with pytest.raises(ConfigError, match=r"zoo.cfg:2: ssl.client.keyStore.location: unknown key"):
        load_config(tmp_path / "zoo.cfg", notes.append)
