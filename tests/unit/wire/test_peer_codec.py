"""Messages between members: round trips, byte by byte, and every kind of garbage that CBOR can express."""

from __future__ import annotations

from typing import Any

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ProtocolError
from coord.limits import RECORD_BYTES_MAX
from coord.wire.frames import FrameTooLarge, pack_frame
from coord.wire.peer_codec import (
    FROM_FOLLOWERS,
    FROM_LEADERS,
    VOTES,
    Chunk,
    Message,
    MessageReader,
    frames_of,
)
from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    AckNewLeader,
    Append,
    Commit,
    Hello,
    Install,
    Lineage,
    LinkMessage,
    MemberRole,
    NewEpoch,
    NewLeader,
    Payload,
    Ping,
    Pong,
    Proposal,
    RelayedPayload,
    TransferLeadership,
    Truncate,
    Vote,
)

ALL = VOTES | FROM_FOLLOWERS | FROM_LEADERS
LONG = st.integers(0, (1 << 63) - 1)
LONG_OR_NONE_YET = LONG | st.just(-1)
PROPOSALS = st.builds(
    lambda epoch, first, more, payload: Proposal(epoch << 32 | first, epoch << 32 | first + more, payload),
    *(st.integers(0, (1 << 31) - 1), st.integers(1, 1 << 31), st.integers(0, 2000)),
    st.binary(min_size=1, max_size=300),
)
MESSAGES: st.SearchStrategy[Message] = st.one_of(
    st.builds(Vote, LONG, LONG, LONG_OR_NONE_YET, LONG_OR_NONE_YET, st.sampled_from(MemberRole)),
    st.builds(Hello, LONG, st.booleans()),
    st.builds(NewEpoch, LONG),
    st.builds(AckEpoch, LONG, LONG, st.sets(LONG, max_size=4).map(sorted).map(tuple), st.booleans()),
    st.builds(Lineage, st.just((0, 1 << 32)), st.tuples(LONG, LONG), LONG),
    st.builds(Truncate, LONG),
    st.builds(Install, LONG, st.lists(st.binary(max_size=300), max_size=3).map(tuple)),
    st.builds(Append, PROPOSALS),
    st.builds(NewLeader, LONG, LONG),
    st.builds(AckNewLeader, LONG, LONG),
    st.builds(Ack, LONG),
    st.builds(Commit, LONG),
    st.builds(Ping, LONG),
    st.builds(Pong, LONG),
    st.builds(TransferLeadership, LONG),
    st.builds(Payload, st.binary(max_size=300)),
)


def encoded(*messages: Message) -> bytes:
    return b"".join(part for message in messages for frame in frames_of(message) for part in frame)


def decoded(data: bytes, kinds: frozenset[type] = ALL) -> list[Message]:
    return MessageReader(kinds).receive(data)


def frame(*items: Any) -> bytes:
    return pack_frame(cbor2.dumps(list(items)))


@pytest.mark.parametrize(("ends", "tags"), [([], []), ([1], []), ([1], [1, 2]), ([2, 1], [1, 2])])
def test_a_malformed_lineage_is_refused(ends: list[int], tags: list[int]) -> None:
    with pytest.raises(ProtocolError):
        decoded(frame(22, ends, tags, 0))


def test_every_message_has_a_sender() -> None:
    assert {Vote, Chunk, *LinkMessage.__subclasses__()} == ALL
    assert {Payload, RelayedPayload} == FROM_FOLLOWERS & FROM_LEADERS


@pytest.mark.slow
@given(st.lists(MESSAGES, max_size=5))
def test_messages_round_trip(messages: list[Message]) -> None:
    assert decoded(encoded(*messages)) == messages


@given(st.lists(MESSAGES, min_size=1, max_size=3))
def test_messages_may_arrive_byte_by_byte(messages: list[Message]) -> None:
    reader = MessageReader(ALL)
    data = encoded(*messages)
    found: list[Message] = []
    for index in range(len(data)):
        found += reader.receive(data[index : index + 1])
    assert found == messages


@given(st.lists(MESSAGES, min_size=2, max_size=4), st.integers(2, 40))
def test_a_read_may_end_one_message_and_begin_the_next(messages: list[Message], size: int) -> None:
    reader = MessageReader(ALL)
    data = encoded(*messages)
    found: list[Message] = []
    for start in range(0, len(data), size):
        found += reader.receive(data[start : start + size])
        assert reader.receive(b"") == [], "TLS passes no data on until a record is complete"
    assert found == messages


@given(MESSAGES)
def test_a_message_is_one_cbor_item_a_frame(message: Message) -> None:
    """Also for large payloads, which are encoded by hand."""
    for parts in frames_of(message):
        data = b"".join(parts)
        assert int.from_bytes(data[:4], "big") == len(data) - 4
        assert type(cbor2.loads(data[4:])[0]) is int


def test_a_payload_is_not_copied_on_its_way_out() -> None:
    payload = bytes(1 << 20)
    ((_, part),) = frames_of(Append(Proposal(1, 1, payload)))
    assert part is payload


@given(MESSAGES)
def test_other_encodings_of_a_message_are_accepted(message: Message) -> None:
    """In standard CBOR, with numbers as short as possible."""
    frames = [cbor2.loads(b"".join(parts)[4:]) for parts in frames_of(message)]
    assert decoded(b"".join(frame(*items) for items in frames)) == [message]


@pytest.mark.slow
def test_the_largest_record_fits_into_a_frame() -> None:
    message = Append(Proposal(0x7FFFFFFF_FFFFFFFE, 0x7FFFFFFF_FFFFFFFF, bytes(RECORD_BYTES_MAX)))
    assert decoded(encoded(message)) == [message]


@given(MESSAGES)
def test_messages_from_the_wrong_side_are_refused(message: Message) -> None:
    for kinds in (VOTES, FROM_FOLLOWERS, FROM_LEADERS):
        if type(message) in kinds:
            assert decoded(encoded(message), kinds) == [message]
        else:
            with pytest.raises(ProtocolError):
                decoded(encoded(message), kinds)


@given(st.binary(max_size=80))
def test_arbitrary_bytes_raise_only_protocol_error(data: bytes) -> None:
    for stream in (data, pack_frame(data)):
        try:
            decoded(stream)
        except ProtocolError:
            pass


ANYTHING: st.SearchStrategy[Any] = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False)
    | st.binary(max_size=20)
    | st.text(st.characters(exclude_categories=["Cs"]), max_size=5),
    lambda inner: st.lists(inner, max_size=6) | st.dictionaries(st.integers(), inner, max_size=3),
    max_leaves=12,
)


@given(ANYTHING)
def test_arbitrary_cbor_raises_only_protocol_error(value: Any) -> None:
    try:
        decoded(pack_frame(cbor2.dumps(value)))
    except ProtocolError:
        pass


@pytest.mark.slow
@given(st.integers(0, 16), st.lists(ANYTHING, max_size=6))
def test_an_accepted_message_can_be_encoded_again(number: int, fields: list[Any]) -> None:
    """What is accepted is also what would be sent."""
    try:
        messages = decoded(frame(number, *fields))
    except ProtocolError:
        return
    assert decoded(encoded(*messages)) == messages


@given(MESSAGES, st.data())
def test_a_message_with_bytes_changed(message: Message, data: st.DataObject) -> None:
    changed = bytearray(encoded(message))
    index = data.draw(st.integers(0, len(changed) - 1))
    changed[index] = data.draw(st.integers(0, 255))
    try:
        messages = decoded(bytes(changed))
    except ProtocolError:
        return
    assert decoded(encoded(*messages)) == messages


@pytest.mark.parametrize(
    "data",
    [
        frame(),
        frame(0),
        frame(99, 1),
        frame(True, 1, 1, 1, 1, 0),
        frame(1, 1, 1, 1, 1, 4),
        frame(1, 1, -1, 1, 1, 0),
        frame(1, 1, 1, -2, 1, 0),
        frame(1, 1, 1, 1, 1),
        frame(2, 1, 1),
        frame(2, 1 << 63, False),
        frame(4, 1, 1, [3, 2], True),
        frame(4, 1, 1, [2, 2], True),
        frame(4, 1, 1, b"", True),
        frame(8, 2, 1, b"x"),
        frame(8, 1, 1, b""),
        frame(8, 1, 1 << 32, b"x"),
        frame(8, 1, 1, "text"),
        frame(11, 1.0),
        frame(11, None),
        frame(11, 1, 2),
        frame(7, 1, 1),
        frame(6, b"chunk") + frame(7, 1, 2),
        frame(6, b"chunk") + frame(7, 1, 0),
        frame(6, b"chunk") + frame(13, 1),
        pack_frame(cbor2.dumps([11, 1]) + b"\0"),
        pack_frame(b"\x82\x0b\x1b" + b"\xff" * 8),
        pack_frame(b"\x82\x0b\x1b" + b"\0" * 7),
        pack_frame(b"\x82\x0b\x1b" + b"\0" * 9),
        pack_frame(b"\x84\x08\x1b" + b"\0" * 7 + b"\1\x1b" + b"\0" * 7 + b"\1\x5a\0\0\0\2x"),
        pack_frame(b"\x84\x08\x1b" + b"\0" * 7 + b"\1\x1b" + b"\0" * 7 + b"\1\x5a\0\0\0\1xx"),
        pack_frame(b"\x84\x08\x1b" + b"\xff" * 8 + b"\x1b" + b"\xff" * 8 + b"\x5a\0\0\0\1x"),
        pack_frame(b"\x82\x0f\x5a\0\0\0\2x"),
        pack_frame(b"\x82\x0f\x5a\0\0\0\1xx"),
        pack_frame(b""),
        pack_frame(b"\x81" * 100_000),
        pack_frame(b"\x82\x0f\x5b\x7f" + b"\xff" * 7),
    ],
)
def test_malformed_messages_are_refused(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        decoded(data)


@pytest.mark.parametrize("length", [-1, 101, 1 << 30])
def test_a_frame_beyond_the_limit_is_refused_before_it_arrives(length: int) -> None:
    with pytest.raises(FrameTooLarge):
        MessageReader(ALL, limit=100).receive(length.to_bytes(4, "big", signed=True))
