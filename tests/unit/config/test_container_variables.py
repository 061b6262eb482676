"""A container does not serve alone if it was meant to be a member, and warns only of what it ignores."""

from __future__ import annotations

import pytest

from coord.operating.commands.serve import read_config
from tests.unit.config import test_security_keys
from tests.unit.config.test_safe_configurations import NETTY
from tests.unit.config.test_security_keys import (
    EXTRA,
    MEMBERS,
    MEMBERS_TLS,
    PROMETHEUS,
    TLS,
    TWO,
    in_container,
)

files, home = test_security_keys.files, test_security_keys.home

SEVERAL = {"ZOOKEEPER_SERVERS": "zk1:2888:3888;zk2:2888:3888"}
REFUSAL = "ZOOKEEPER_SERVERS: lists 2 members, but coord does not read this variable"


def mount_zoo_cfg(home, lines: str):
    file = home.directory / "conf" / "zoo.cfg"
    file.parent.mkdir(exist_ok=True)
    file.write_text("\n".join([f"dataDir={home.directory}/data", *lines.split()]))
    return file


@pytest.mark.parametrize(
    "variables",
    [
        SEVERAL,
        {"ZOOKEEPER_SERVERS": "zk1:2888:3888,zk2:2888:3888"},
        {"ZOOKEEPER_SERVERS": "server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181"},
        {"ZOOKEEPER_SERVERS": "[fd00::1]:2888:3888;[fd00::2]:2888:3888"},
        {**SEVERAL, "ZOO_SERVERS": "server.1=zk1:2888:3888"},
    ],
)
def test_a_container_with_several_listed_members_does_not_start_alone(home, files, variables) -> None:
    config, error = in_container(home, files, variables)
    assert config is None
    assert error.startswith(REFUSAL)
    assert "list the members in ZOO_SERVERS" in error


@pytest.mark.parametrize(
    "variables",
    [
        {"ZOOKEEPER_SERVERS": ""},
        {"ZOOKEEPER_SERVERS": "zk1:2888:3888;"},
        {"ZOOKEEPER_SERVERS": "zk1:2888:3888;2181"},
        {"ZOOKEEPER_SERVERS": "zk1:2888:3888;0.0.0.0:2181"},
        {"ZOOKEEPER_SERVERS": "zk1:2181,zk2:2181"},  # This is a connection string for clients.
        {"ZOOKEEPER_SERVERS": "[fd00:10:244::1]:2181,[fd00:10:244::2]:2181"},
        {**SEVERAL, **MEMBERS},
        {**SEVERAL, "ZOO_CFG_EXTRA": TWO, "ZOO_MY_ID": "1"},
    ],
)
def test_a_member_or_the_only_listed_server_starts(home, files, variables) -> None:
    config, error = in_container(home, files, variables)
    assert config, error


def test_a_mounted_file_must_list_the_members(home, files) -> None:
    variables = {**SEVERAL, "ZOO_MY_ID": "1"}
    file = mount_zoo_cfg(home, "")
    error = in_container(home, files, variables).notes
    assert error.startswith(REFUSAL)
    assert f"list the members in {file}" in error
    mount_zoo_cfg(home, TWO)
    assert in_container(home, files, variables).config


def test_the_list_stops_neither_a_joining_member_nor_a_server_outside_a_container(home) -> None:
    file = mount_zoo_cfg(home, "")
    assert read_config(file, SEVERAL, in_container=True, joins=True)
    assert read_config(file, SEVERAL)


@pytest.mark.parametrize("java_class", [NETTY, PROMETHEUS])
@pytest.mark.parametrize("settings", [TLS, MEMBERS_TLS, EXTRA])
def test_applied_settings_are_not_called_ignored(home, files, caplog, java_class, settings) -> None:
    extra = f"{java_class} {settings} memberSecretFile=SECRET"
    config, error = in_container(home, files, {**MEMBERS, "ZOO_CFG_EXTRA": extra})
    assert config, error
    assert [message for message in caplog.messages if "ZOO_CFG_EXTRA" in message] == []


def test_settings_that_a_mounted_file_lacks_are_still_reported(home, files, caplog) -> None:
    file = mount_zoo_cfg(home, "")
    error = in_container(home, files, {"ZOO_CFG_EXTRA": f"{NETTY} {TLS}"}).notes
    assert error.startswith(f"ZOO_CFG_EXTRA: does not change {file}")
    caplog.clear()
    in_container(home, files, {"ZOO_CFG_EXTRA": "zookeeper.sessionRequireClientSASLAuth=true"})
    assert "ZOO_CFG_EXTRA: -Dzookeeper.sessionRequireClientSASLAuth" in caplog.text


def test_a_setting_with_another_value_in_a_mounted_file_is_still_reported(home, files, caplog) -> None:
    stores = f"ssl.keyStore.location={files['CERT']} ssl.trustStore.location={files['CA']}"
    mount_zoo_cfg(home, f"secureClientPort=2281 {stores}")
    config, error = in_container(home, files, {"ZOO_CFG_EXTRA": "ssl.trustStore.location=zookeeper.pem"})
    assert config, error
    assert "ZOO_CFG_EXTRA: -Dssl.trustStore.location" in caplog.text
