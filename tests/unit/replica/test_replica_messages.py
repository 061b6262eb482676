"""The messages between replicas survive encoding and decoding, and malformed ones are rejected."""

from __future__ import annotations

from typing import Any

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ProtocolError
from coord.replica.members.replica_messages import (
    ClientNames,
    Forward,
    Message,
    ReportSessions,
    Revalidated,
    RevalidateSessions,
    SessionIdleTimes,
    Sync,
    Synced,
    TouchAck,
    TouchSessions,
    decode,
    encode,
)
from coord.wire.client_names import sanitize_name
from coord.wire.log_entry import Request, columns_of
from coord.wire.records import Id
from tests.unit.wire.strategies import ANYTHING, LONGS, REQUESTS

IDS = st.lists(LONGS, max_size=5).map(tuple)
MESSAGES: st.SearchStrategy[Message] = st.one_of(
    st.builds(Forward, REQUESTS),
    *(
        st.builds(kind, IDS)
        for kind in (TouchSessions, TouchAck, RevalidateSessions, Revalidated, ReportSessions)
    ),
    st.builds(SessionIdleTimes, LONGS, st.lists(st.tuples(LONGS, LONGS), max_size=5).map(tuple)),
    st.builds(ClientNames, LONGS, st.dictionaries(LONGS, st.binary().map(sanitize_name), max_size=5)),
    st.builds(Sync, LONGS),
    st.builds(Synced, LONGS, LONGS),
)


@pytest.mark.slow
@given(MESSAGES)
def test_messages_are_encoded_and_decoded(message: Message) -> None:
    assert decode(encode(message)) == message


@given(st.binary(max_size=60))
def test_arbitrary_bytes_raise_only_protocol_error(data: bytes) -> None:
    try:
        decode(data)
    except ProtocolError:
        pass


KINDS = ["forward", "alive", "heard", "counted", "serve", "served", "keep", "names", "sync", "synced"]


@given(st.sampled_from(KINDS), ANYTHING)
def test_an_accepted_message_can_be_encoded_again(kind: str, value: Any) -> None:
    """What is accepted can be encoded again."""
    try:
        message = decode(cbor2.dumps([kind, value]))
    except ProtocolError:
        return
    assert decode(encode(message)) == message


@pytest.mark.parametrize("size", [0, 23, 24, 255, 256, 65535, 65536])
def test_a_lone_write_is_forwarded_in_the_encoding_of_cbor2(size: int) -> None:
    for identities in ((), (Id("ip", "::1"), Id("digest", "ann:ü"))):
        request: Request = (-5, 2**60, -11, identities, bytes(size))
        encoded = encode(Forward([request]))
        assert encoded == cbor2.dumps(["forward", columns_of([request])])
        assert decode(encoded) == Forward([request])


def test_the_names_from_another_member_are_sanitized() -> None:
    assert decode(cbor2.dumps(["names", [7, [1], [b"a\nb"]]])) == ClientNames(7, {1: b"a?b"})


@pytest.mark.parametrize(
    "value", [[7, [1]], [7, [1], []], [7, [1], ["text"]], [7, ["1"], [b"a"]], [7, [1], b"a"]]
)
def test_malformed_names_are_rejected(value: list[Any]) -> None:
    with pytest.raises(ProtocolError):
        decode(cbor2.dumps(["names", value]))


@pytest.mark.parametrize(
    "columns",
    [
        [],
        [b"\0" * 20, [], [[]]],
        [b"\0" * 20, [], [[]], [b""], 1],
        [b"\0" * 19, [], [[]], [b""]],
        [b"\0" * 20, [], [], [b""]],
        [b"\0" * 20, [], [[]], [b"", b""]],
        [b"\0" * 20, [], [[]], ["text"]],
        [b"\0" * 20, [1], [[]], [b""]],
        [b"\0" * 20, [-1], [[]], [b""]],
        [b"\0" * 20, "0", [[]], [b""]],
        [b"\0" * 20, [], [[["ip", 1]]], [b""]],
        [b"\0" * 20, [], [["ip"]], [b""]],
    ],
)
def test_columns_that_do_not_fit(columns: list[Any]) -> None:
    with pytest.raises(ProtocolError):
        decode(cbor2.dumps(["forward", columns]))


@pytest.mark.parametrize(
    "data",
    [
        b"\x81" * 100_000,  # deeper than any stack
        b"\x82\xc4\x82\x1b\x7f" + b"\xff" * 7 + b"\x01\x00",  # a decimal of an exponent that none has
    ],
)
def test_malicious_cbor_is_refused(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        decode(data)
