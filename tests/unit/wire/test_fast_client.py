"""The hand-written functions give the same bytes and values as the records, and refuse the same bytes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ProtocolError
from coord.wire.fast_client import (
    find_second_path_stat,
    pack_create,
    pack_create_in_container,
    pack_delete,
    pack_path_watch,
    pack_set_data,
    read_data_stat,
    read_event,
    read_path_stat,
    read_stat,
)
from coord.wire.records import (
    ACL,
    ANYONE,
    MULTI_END,
    OPEN_ACL,
    CreateRequest,
    DeleteRequest,
    GetDataReply,
    Op,
    PathReply,
    PathStatReply,
    PathWatchRequest,
    SetDataRequest,
    Stat,
    StatReply,
    WatcherEvent,
    encode_multi,
    encode_multi_failure,
    encode_multi_reply,
)

INTS = st.integers(-(2**31), 2**31 - 1)
LONGS = st.integers(-(2**63), 2**63 - 1)
TEXTS = st.text(alphabet=st.characters(exclude_categories=["Cs"]), max_size=12)
DATA = st.none() | st.binary(max_size=12)
STATS = st.builds(Stat, *[LONGS] * 4, *[INTS] * 3, LONGS, INTS, INTS, LONGS)

Read = Callable[[bytes, int], object]


@given(TEXTS, DATA, INTS, st.booleans())
def test_requests_are_encoded_as_by_the_records(
    path: str, data: bytes | None, version: int, watch: bool
) -> None:
    assert pack_set_data(path, data, version) == SetDataRequest(path, data, version).encode()
    assert pack_delete(path, version) == DeleteRequest(path, version).encode()
    assert pack_path_watch(path, watch) == PathWatchRequest(path, watch).encode()


@given(TEXTS, TEXTS, DATA, INTS)
def test_a_create_in_a_new_container_is_encoded_as_by_the_records(parent, path, data, flags) -> None:
    acl = [ACL(31, ANYONE)]
    container, child = CreateRequest(parent, b"", acl, 4), CreateRequest(path, data, acl, flags)
    assert pack_create(path, data, OPEN_ACL, flags) == child.encode()
    expected = encode_multi([(Op.CREATE_CONTAINER, container), (Op.CREATE2, child)])
    assert pack_create_in_container(container.encode(), child.encode()) == expected


@given(TEXTS, TEXTS, STATS, STATS)
def test_the_child_is_found_in_the_reply_only_if_it_has_a_stat(parent, path, parent_stat, stat) -> None:
    container = (Op.CREATE2, 0, PathStatReply(parent, parent_stat).encode())
    frame = b"header" + encode_multi_reply([container, (Op.CREATE2, 0, PathStatReply(path, stat).encode())])
    position = find_second_path_stat(frame, 6)
    assert read_path_stat(frame, position) == (path, stat)
    with pytest.raises(ProtocolError):
        read_path_stat(frame[: -len(MULTI_END) - 1], position)
    without_stat = encode_multi_reply([container, (Op.CREATE, 0, PathReply(path).encode())])
    assert find_second_path_stat(without_stat, 0) == -1
    assert find_second_path_stat(encode_multi_failure([0, -102]), 0) == -1


def data_and_stat(frame: bytes, position: int) -> tuple[bytes | None, Stat]:
    reply = GetDataReply.from_bytes(frame, position)
    return reply.data, reply.stat


def stat(frame: bytes, position: int) -> Stat:
    return StatReply.from_bytes(frame, position).stat


def event(frame: bytes, position: int) -> tuple[int, str]:
    record = WatcherEvent.from_bytes(frame, position)
    return record.type, record.path


READERS = [
    pytest.param(st.builds(GetDataReply, DATA, STATS), data_and_stat, read_data_stat, id="data and Stat"),
    pytest.param(st.builds(StatReply, STATS), stat, read_stat, id="Stat"),
    pytest.param(st.builds(WatcherEvent, INTS, INTS, TEXTS), event, read_event, id="event"),
]


def outcome(read: Read, frame: bytes, position: int) -> object:
    try:
        return read(frame, position)
    except ProtocolError:
        return ProtocolError


@pytest.mark.parametrize(("records", "by_record", "by_hand"), READERS)
@given(data=st.data(), before=st.binary(max_size=16), after=st.binary(max_size=3))
def test_replies_are_decoded_as_by_the_records(
    records: st.SearchStrategy[Any],
    by_record: Read,
    by_hand: Read,
    data: st.DataObject,
    before: bytes,
    after: bytes,
) -> None:
    body = data.draw(records).encode()
    for end in range(len(body) + 1):
        frame = before + body[:end]
        assert outcome(by_hand, frame, len(before)) == outcome(by_record, frame, len(before))
    assert by_hand(before + body + after, len(before)) == by_record(before + body, len(before))


@pytest.mark.parametrize(("records", "by_record", "by_hand"), READERS)
@given(frame=st.binary(max_size=100))
def test_same_bytes_refused(
    records: st.SearchStrategy[Any], by_record: Read, by_hand: Read, frame: bytes
) -> None:
    assert outcome(by_hand, frame, 0) == outcome(by_record, frame, 0)
