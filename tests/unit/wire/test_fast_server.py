"""The hand-written functions read the same values as the records, and refuse the same bytes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ProtocolError
from coord.wire.fast_server import (
    unpack_create,
    unpack_operations,
    unpack_path_version,
    unpack_path_watch,
    unpack_set_data,
)
from coord.wire.jute import Reader, pack_vector
from coord.wire.records import (
    ACL,
    MULTI_WRITE_OPS,
    CreateRequest,
    CreateTTLRequest,
    DeleteRequest,
    Id,
    Op,
    PathWatchRequest,
    Record,
    SetDataRequest,
    encode_multi,
    operations_of,
)

INTS = st.integers(-(2**31), 2**31 - 1)
PATHS = st.text(alphabet=st.characters(exclude_categories=["Cs"]), max_size=12)
DATA = st.none() | st.binary(max_size=12)
ACLS = st.lists(st.builds(ACL, INTS, st.builds(Id, PATHS, PATHS)), max_size=3)

REQUESTS: list[tuple[type[Record], st.SearchStrategy[Any], Callable[[bytes], tuple[Any, ...]]]] = [
    (CreateRequest, st.builds(CreateRequest, PATHS, DATA, ACLS, INTS), unpack_create),
    (SetDataRequest, st.builds(SetDataRequest, PATHS, DATA, INTS), unpack_set_data),
    (DeleteRequest, st.builds(DeleteRequest, PATHS, INTS), unpack_path_version),
    (PathWatchRequest, st.builds(PathWatchRequest, PATHS, st.booleans()), unpack_path_watch),
]
by_kind = pytest.mark.parametrize(
    ("record", "requests", "unpack"), REQUESTS, ids=[record.__name__ for record, _, _ in REQUESTS]
)


def fields(request: Record) -> tuple[Any, ...]:
    values = [getattr(request, name) for name in request.FIELDS]
    return tuple(pack_vector(acl.encode() for acl in v) if isinstance(v, list) else v for v in values)


def read(record: type[Record], body: bytes) -> tuple[Any, ...] | None:
    try:
        return fields(record.from_bytes(body))
    except ProtocolError:
        return None


def by_fast_path(unpack: Callable[[bytes], tuple[Any, ...]], body: bytes) -> tuple[Any, ...] | None:
    try:
        values = unpack(body)
    except ProtocolError:
        return None
    if unpack is unpack_create:  # it leaves decoding the ACL to the state, so do that here
        reader = Reader(values[2])
        try:
            acls = reader.read_vector(lambda: ACL.read(reader))
            reader.finish()
        except ProtocolError:
            return None
        values = (*values[:2], pack_vector(acl.encode() for acl in acls), values[3])
    return values


@by_kind
@given(data=st.data())
def test_requests_are_decoded_as_by_the_records(
    record: type[Record],
    requests: st.SearchStrategy[Any],
    unpack: Callable[[bytes], tuple[Any, ...]],
    data: st.DataObject,
) -> None:
    request = data.draw(requests)
    body = request.encode()
    assert by_fast_path(unpack, body) == fields(request)
    for cut in range(len(body)):
        assert by_fast_path(unpack, body[:cut]) == read(record, body[:cut])
    assert by_fast_path(unpack, body + b"later fields") == fields(request)


@by_kind
@given(data=st.data())
def test_damaged_requests_are_treated_as_by_the_records(
    record: type[Record],
    requests: st.SearchStrategy[Any],
    unpack: Callable[[bytes], tuple[Any, ...]],
    data: st.DataObject,
) -> None:
    body = bytearray(data.draw(requests).encode())
    place = data.draw(st.integers(0, len(body) - 1))
    body[place] = data.draw(st.integers(0, 255))
    assert by_fast_path(unpack, bytes(body)) == read(record, bytes(body))


@by_kind
@given(body=st.binary(max_size=60))
def test_arbitrary_bytes_are_treated_as_by_the_records(
    record: type[Record],
    requests: st.SearchStrategy[Any],
    unpack: Callable[[bytes], tuple[Any, ...]],
    body: bytes,
) -> None:
    assert by_fast_path(unpack, body) == read(record, body)


PARTS = st.one_of(
    st.tuples(
        st.sampled_from([Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER]),
        st.builds(CreateRequest, PATHS, DATA, ACLS, INTS),
    ),
    st.tuples(st.just(Op.CREATE_TTL), st.builds(CreateTTLRequest, PATHS, DATA, ACLS, INTS, INTS)),
    st.tuples(st.just(Op.SET_DATA), st.builds(SetDataRequest, PATHS, DATA, INTS)),
)


def multi_by_records(body: bytes) -> list[Any] | None:
    try:
        return [(op, fields(request)) for op, request in operations_of(body, MULTI_WRITE_OPS)]
    except ProtocolError:
        return None


def multi_by_fast_path(body: bytes) -> list[Any] | None:
    operations: list[tuple[int, Any]] = []
    position = 0
    try:
        while position >= 0:
            position = unpack_operations(body, position, operations, 3)
    except ProtocolError:
        return None
    return [(op, request if isinstance(request, tuple) else fields(request)) for op, request in operations]


@pytest.mark.slow
@given(parts=st.lists(PARTS, max_size=4), data=st.data())
def test_a_multi_is_decoded_as_by_the_records(parts: list[tuple[int, Record]], data: st.DataObject) -> None:
    body = bytearray(encode_multi(parts))
    assert multi_by_fast_path(bytes(body)) == [(op, fields(request)) for op, request in parts]
    for cut in range(len(body)):
        assert multi_by_fast_path(bytes(body[:cut])) is None
    body[data.draw(st.integers(0, len(body) - 1))] = data.draw(st.integers(0, 255))
    assert multi_by_fast_path(bytes(body)) == multi_by_records(bytes(body))


@given(body=st.binary(max_size=60))
def test_an_arbitrary_multi_is_treated_as_by_the_records(body: bytes) -> None:
    assert multi_by_fast_path(body) == multi_by_records(body)
