"""A snapshot is read, and its digest checked, without building the tree."""

from __future__ import annotations

import cbor2
import pytest

from coord.errors import ProtocolError
from coord.state.machine import Machine
from coord.state.snapshot_codec import SnapshotScanner, encode_trailer
from coord.wire.records import CreateRequest, CreateSessionRequest, Op
from tests.unit.state.applier import OPEN


def a_machine() -> Machine:
    machine = Machine()
    machine.apply(1, 5, 77, Op.CREATE_SESSION, (), CreateSessionRequest(4000).encode())
    for number in range(2, 2500):
        body = CreateRequest(f"/z{number}", b"data", OPEN, number % 2).encode()
        machine.apply(number, 5, 77, Op.CREATE, (), body)
    return machine


def read(chunks: list[bytes]) -> SnapshotScanner:
    reader = SnapshotScanner()
    for chunk in chunks:
        reader.read(chunk)
    reader.finish()
    return reader


def test_the_scanner_counts_znodes_and_checks_the_digest() -> None:
    machine = a_machine()
    chunks = list(machine.snapshot())
    reader = read(chunks)
    assert (reader.zxid, reader.znodes, reader.sessions) == (2499, len(machine.tree.nodes), {77: 4000})
    for wrong in (chunks[:-1], [*chunks[:1], *chunks[2:]], [*chunks, chunks[1]], chunks[1:]):
        with pytest.raises(ProtocolError):
            read(wrong)


@pytest.mark.parametrize("load", [Machine.restore, read])
def test_only_a_trailer_without_the_mark_may_have_a_wrong_digest(load, caplog) -> None:
    *chunks, trailer = Machine().snapshot()
    count, digest = cbor2.loads(trailer)  # Versions without the mark decode it in this way, too.
    assert load([*chunks, cbor2.dumps([count, digest])]).digest == digest
    assert not caplog.text
    assert load([*chunks, cbor2.dumps([count, digest ^ 1])]).digest == digest
    assert "has a wrong checksum" in caplog.text
    for refused in (encode_trailer(count, digest ^ 1), cbor2.dumps([count + 1, digest ^ 1])):
        with pytest.raises(ProtocolError, match="trailer says"):
            load([*chunks, refused])
