"""A refusal names the exceeded limit or the wrong argument, and never a password."""

from __future__ import annotations

from collections import UserString
from collections.abc import Iterator
from typing import Any

import pytest

from coord import ACL, BadArguments, Client, GetData, Id, InvalidACL, Perms, connect
from coord.client.connection.hosts import Host, parse_connect_string
from coord.security.sasl_settings import SaslSettings
from tests.support.threaded_server import ThreadedServer

LONG_PATH = "/" + "a" * 65536


@pytest.fixture
def server() -> Iterator[ThreadedServer]:
    with ThreadedServer() as server:
        yield server


async def create_long_path(zk: Client) -> None:
    with pytest.raises(BadArguments, match="limit is 65536 bytes"):
        await zk.create(LONG_PATH)
    transaction = zk.transaction()
    transaction.create(LONG_PATH)
    with pytest.raises(BadArguments, match="65536 bytes per path"):
        await transaction.commit()


async def set_long_acl(zk: Client) -> None:
    with pytest.raises(InvalidACL, match="limited to 5000 ACL entries"):
        await zk.set_acl("/", [ACL(Perms.ALL, Id("world", "anyone"))] * 5001)


async def read_too_much(zk: Client) -> None:
    await zk.create("/a", bytes(1_000_000))
    with pytest.raises(BadArguments, match="limit of 16 MiB"):
        await zk.multi_read([GetData("/a")] * 17)


@pytest.mark.parametrize(
    ("exceed", "name"),
    [
        (create_long_path, "PATH_BYTES_MAX"),
        (set_long_acl, "ACL_ENTRIES_MAX"),
        (read_too_much, "MULTI_READ_REPLY_BYTES_MAX"),
    ],
)
def test_the_error_and_the_log_name_the_limit(
    server: ThreadedServer, caplog: pytest.LogCaptureFixture, exceed: Any, name: str
) -> None:
    server.do(exceed)
    assert any(name in str(vars(record)) for record in caplog.records)


@pytest.mark.parametrize("sasl", [(None, "hunter"), ("ann", b"hunter"), "ann:hunter", ("hunter",)])
async def test_sasl_must_be_a_pair_of_strings(server: ThreadedServer, sasl: Any) -> None:
    with pytest.raises(TypeError, match="sasl must be a pair of strings") as caught:
        async with connect(server.address, sasl=sasl):
            pass
    assert "hunter" not in str(caught.value)


async def test_sasl_accepts_objects_that_behave_like_strings() -> None:
    with ThreadedServer(sasl=SaslSettings(users={"ann": "secret"})) as server:
        async with connect(server.address, sasl=(UserString("ann"), UserString("secret"))) as zk:
            assert Id("sasl", "ann") in await zk.who_am_i()


@pytest.mark.parametrize("prefix", ["", "zk://", "dns-srv://", "a:1,"])
@pytest.mark.parametrize("password", ["hunter", "hunter/hunter,hunter@hunter"])
def test_a_refused_connection_string_is_quoted_without_its_password(prefix: str, password: str) -> None:
    with pytest.raises(BadArguments, match="<hidden>@host:2181") as caught:
        parse_connect_string(f"{prefix}ann:{password}@host:2181")
    assert "hunter" not in str(caught.value)
    assert caught.value.__context__ is None


def test_a_chroot_may_contain_an_at_sign() -> None:
    assert parse_connect_string("host:1/ann@team") == ([Host("host", 1)], "/ann@team")
