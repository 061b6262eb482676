"""The encoding of client names. Whatever a peer sends, a decoded name is short and printable."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.limits import CLIENT_NAME_BYTES_MAX
from coord.wire.client_names import (
    OWNER_QUERY,
    name_of_address,
    name_of_process,
    pack_announcement,
    read_announcement,
    read_owner_name,
    without_owner_query,
)
from coord.wire.jute import pack_buffer
from coord.wire.records import (
    REPLY_HEADER_BYTES,
    STAT_BYTES,
    ConnectRequest,
    PathWatchRequest,
    decode_connect_request,
)

REQUEST = ConnectRequest(0, 0, 5000, 0, bytes(16), False)
EXISTS_REPLY = bytes(REPLY_HEADER_BYTES + STAT_BYTES)
BUFFERS = st.binary(max_size=40) | st.binary(max_size=300).map(pack_buffer)


def announced(frame: bytes) -> bytes:
    request, _ = decode_connect_request(frame)
    return read_announcement(frame, request)


def assert_is_safe(name: str) -> None:
    assert len(name) <= CLIENT_NAME_BYTES_MAX
    assert name.isascii()
    assert name.isprintable()


def test_the_wire_format_is_stable() -> None:
    assert pack_announcement(b"web:7") == b"coord:name\0\0\0\5web:7"
    assert without_owner_query(b"\0\0\0\2/a\0coord:owner") == b"\0\0\0\2/a\0"
    assert read_owner_name(EXISTS_REPLY + b"\0\0\0\5web:7") == "web:7"


@pytest.mark.parametrize("password", [None, b"", bytes(16), b"coord:name" * 3])
def test_a_name_follows_a_request_with_any_password(password: bytes | None) -> None:
    request = ConnectRequest(0, 1, 5000, 2, password, True)
    frame = request.encode() + pack_announcement(b"web:7")
    assert decode_connect_request(frame) == (request, True)
    assert announced(frame) == b"web:7"


@pytest.mark.parametrize(
    "frame",
    [
        REQUEST.encode(),
        REQUEST.encode()[:-1],
        REQUEST.encode() + pack_buffer(b"another extension"),
        REQUEST.encode() + pack_announcement(b"web:7")[:-1],
    ],
    ids=["plain", "without readOnly", "an unknown field", "truncated"],
)
def test_other_requests_announce_nothing(frame: bytes) -> None:
    assert announced(frame) == b""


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
    assert announced(REQUEST.encode() + pack_announcement(sent)) == received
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


@given(st.text(max_size=20) | st.just("/" + OWNER_QUERY.decode()), st.booleans())
def test_only_the_suffix_makes_an_exists_a_query(path: str, watch: bool) -> None:
    body = PathWatchRequest(path, watch).encode()
    assert without_owner_query(body) is None
    assert without_owner_query(body + OWNER_QUERY) == body


@given(st.sampled_from([b"", b"coord:name"]), BUFFERS)
def test_any_bytes_after_a_connect_request(prefix: bytes, data: bytes) -> None:
    assert_is_safe(announced(REQUEST.encode() + prefix + data).decode())


@given(st.sampled_from([b"", EXISTS_REPLY]), BUFFERS)
def test_any_bytes_in_a_reply(prefix: bytes, data: bytes) -> None:
    assert_is_safe(read_owner_name(prefix + data))


@given(BUFFERS, st.sampled_from([b"", OWNER_QUERY, b"\0" + OWNER_QUERY]))
def test_any_bytes_in_an_exists_request(data: bytes, suffix: bytes) -> None:
    body = without_owner_query(data + suffix)
    assert body is None or body + OWNER_QUERY == data + suffix
