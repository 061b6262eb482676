"""The encoding of client names. Whatever a peer sends, a decoded name is short and printable."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.limits import CLIENT_NAME_BYTES_MAX
from coord.wire.client_names import (
    ANNOUNCEMENT_PREFIX,
    name_of_address,
    name_of_process,
    pack_announcement,
    pack_owner_query,
    read_announcement,
    read_owner_name,
    unwrap_owner_query,
)
from coord.wire.jute import pack_buffer
from coord.wire.paths import is_valid
from coord.wire.records import REPLY_HEADER_BYTES, STAT_BYTES, PathWatchRequest

EXISTS_REPLY = bytes(REPLY_HEADER_BYTES + STAT_BYTES)
BUFFERS = st.binary(max_size=40) | st.binary(max_size=300).map(pack_buffer)


def exists(path: str, watch: bool = False) -> bytes:
    return PathWatchRequest(path, watch).encode()


def assert_is_ordinary_exists(body: bytes) -> None:
    path = PathWatchRequest.from_bytes(body).path
    assert is_valid(path)
    assert body == exists(path)


def assert_is_safe(name: str) -> None:
    assert len(name) <= CLIENT_NAME_BYTES_MAX
    assert name.isascii()
    assert name.isprintable()


@pytest.mark.slow
def test_the_wire_format_is_stable() -> None:
    assert pack_announcement(b"web:7") == exists("/zookeeper/coord:name/7765623a37")
    assert pack_owner_query("/a") == exists("/zookeeper/coord:owner/a")
    assert read_owner_name(EXISTS_REPLY + b"\0\0\0\5web:7") == "web:7"


@pytest.mark.slow
@given(st.binary(min_size=1) | st.sampled_from([b".", b"..", b"a//b/"]))
def test_any_name_is_announced_in_an_ordinary_request(name: bytes) -> None:
    assert_is_ordinary_exists(pack_announcement(name))


@pytest.mark.parametrize("path", ["/", "/a", "/a/\u00fc", "/zookeeper/coord:owner/a"])
def test_an_owner_query_is_an_ordinary_request(path: str) -> None:
    assert_is_ordinary_exists(pack_owner_query(path))
    assert unwrap_owner_query(pack_owner_query(path)) == exists(path)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        exists("/a"),
        exists("/zookeeper/coord:name/"),
        exists("/zookeeper/coord:name/web:7"),
        exists("/zookeeper/coord:name/\u00fc"),
        exists("/zookeeper/coord:name/77", watch=True),
        exists("/zookeeper/coord:name/77")[:-1],
        exists("/zookeeper/coord:owners"),
        exists("/zookeeper/coord:owner/a", watch=True),
        exists("/zookeeper/coord:owner/a") + b"\0",
        exists("/app/zookeeper/coord:owner/a"),
    ],
)
def test_other_requests_are_neither_announcements_nor_queries(body: bytes) -> None:
    assert read_announcement(body) == b""
    assert unwrap_owner_query(body) is None


@pytest.mark.parametrize(
    ("sent", "received"),
    [
        (b"\x1b[2Ja\r\n\0\x7f", b"?[2Ja????"),
        ("a\u202eb".encode(), b"a???b"),
        (b"x" * CLIENT_NAME_BYTES_MAX, b"x" * CLIENT_NAME_BYTES_MAX),
        (b"x" * 100_000, b"x" * CLIENT_NAME_BYTES_MAX),
    ],
    ids=["controls", "a direction override", "at the limit", "too long"],
)
def test_names_are_sanitized_in_both_directions(sent: bytes, received: bytes) -> None:
    assert read_announcement(pack_announcement(sent)) == received
    assert read_owner_name(EXISTS_REPLY + pack_buffer(sent)) == received.decode()


def test_a_reply_without_the_extension_has_no_name() -> None:
    assert read_owner_name(EXISTS_REPLY) == ""


def test_a_long_host_does_not_displace_the_pid() -> None:
    name = name_of_process("h" * 255, 4_194_304)
    assert len(name) == CLIENT_NAME_BYTES_MAX
    assert name.endswith(b"h:4194304")


def test_a_host_that_is_not_ascii_can_be_announced() -> None:
    assert name_of_process("m\u00fcller\udcff", 7) == b"m?ller?:7"


def test_an_ipv6_address_is_set_apart_from_its_port() -> None:
    assert name_of_address("10.0.0.1", 4000) == b"10.0.0.1:4000"
    assert name_of_address("::1", 4000) == b"[::1]:4000"


@given(BUFFERS | BUFFERS.map(lambda data: data.hex().encode()))
def test_any_bytes_in_an_announcement(data: bytes) -> None:
    assert_is_safe(read_announcement(pack_buffer(ANNOUNCEMENT_PREFIX + data) + b"\0").decode())


@given(st.sampled_from([b"", EXISTS_REPLY]), BUFFERS)
def test_any_bytes_in_a_reply(prefix: bytes, data: bytes) -> None:
    assert_is_safe(read_owner_name(prefix + data))


@given(BUFFERS)
def test_any_bytes_in_an_owner_query(data: bytes) -> None:
    body = unwrap_owner_query(pack_buffer(b"/zookeeper/coord:owner/" + data) + b"\0")
    assert body == pack_buffer(b"/" + data) + b"\0"
