"""Damage in ZooKeeper's files is reported with its file and offset, and causes no other error."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.errors import ProtocolError
from coord.operating.takeover.zookeeper_files import IncompleteFiles, read_state
from coord.storage.files import StorageDamaged
from coord.storage.zookeeper.snappy import decompress
from coord.storage.zookeeper.snapshot import open_snapshot
from coord.storage.zookeeper.transaction_log import LogEntry, changes_in, read_log
from tests.support.extent import extent
from tests.unit.takeover.sample_archives import SAMPLE, SAMPLES, unpacked

TYPES = [1, 2, 5, 7, 13, 14, 15, 16, 19, 20, 21, -1, -10, -11, 99]


def flipped(content: bytes, where: random.Random) -> bytes:
    position = where.randrange(len(content))
    return content[:position] + bytes([content[position] ^ 1 << where.randrange(8)]) + content[position + 1 :]


def cut(content: bytes, where: random.Random) -> bytes:
    return content[: where.randrange(1, len(content))]


@pytest.mark.sampled
@pytest.mark.parametrize("sample", ["3.9.6", "3.8.5-gz", "3.9.6-snappy"])
@pytest.mark.parametrize("damage", [flipped, cut])
def test_a_damaged_snapshot(
    sample: str, damage: Callable[[bytes, random.Random], bytes], tmp_path: Path
) -> None:
    unpacked(next(path for path in SAMPLES if path.name == f"{sample}.tar.xz"), tmp_path)
    path = max((tmp_path / "version-2").glob("snapshot.*"), key=lambda path: path.stat().st_size)
    content, where = path.read_bytes(), random.Random(sample)
    unnoticed, named = 0, Path()
    for _ in range(extent(300)):
        path.write_bytes(damage(content, where))
        try:
            with open_snapshot(path) as snapshot:
                list(snapshot.znodes())
            unnoticed += 1
        except StorageDamaged as damaged:
            named = damaged.file
            continue
    assert named == path
    # The headers of the compressed formats have bytes that mean nothing; a cut may come between two parts.
    assert unnoticed <= extent(300) // 20


def test_a_damaged_log(tmp_path: Path) -> None:
    """Only the last transaction can be taken for one that was never finished."""
    unpacked(SAMPLE, tmp_path)
    path = max((tmp_path / "version-2").glob("log.*"), key=lambda path: len(path.read_bytes().rstrip(b"\0")))
    content, where = path.read_bytes(), random.Random(1)
    entries = list(read_log(path))
    used = len(content.rstrip(b"\0"))
    for _ in range(extent(500)):
        path.write_bytes(flipped(content[:used], where) + content[used:])
        found, offset = entries, 0
        try:
            found = list(read_log(path))
        except StorageDamaged as damaged:
            offset = damaged.offset
        assert found in (entries, entries[:-1])
        assert offset <= used


@pytest.mark.slow
@settings(max_examples=extent(2000))
@given(st.sampled_from(TYPES), st.binary(max_size=80))
def test_garbage_in_a_transaction(kind: int, body: bytes) -> None:
    try:
        changes_in(LogEntry(1, 2, 3, 4, kind, body))
    except ProtocolError:
        pass


@pytest.mark.slow
@settings(max_examples=extent(2000))
@given(st.binary(max_size=80))
def test_garbage_in_a_compressed_block(block: bytes) -> None:
    try:
        decompress(block)
    except ValueError:
        pass


def logs_of(directory: Path) -> list[Path]:
    return sorted((directory / "version-2").glob("log.*"), key=lambda path: int(path.name[4:], 16))


def test_a_missing_log_is_noticed(tmp_path: Path) -> None:
    unpacked(SAMPLE, tmp_path)
    snapshots = sorted((tmp_path / "version-2").glob("snapshot.*"), key=lambda path: int(path.name[9:], 16))
    for path in snapshots[1:]:
        path.unlink()
    logs_of(tmp_path)[3].unlink()
    with pytest.raises(StorageDamaged, match="the transactions between them are missing"):
        read_state(tmp_path)
    for path in logs_of(tmp_path):
        path.unlink()
    with pytest.raises(IncompleteFiles, match="pass that with --log-dir"):
        read_state(tmp_path)


def test_a_log_without_its_snapshot_is_refused_unless_it_is_the_first(tmp_path: Path) -> None:
    unpacked(SAMPLE, tmp_path)
    complete = read_state(tmp_path)
    for path in (tmp_path / "version-2").glob("snapshot.*"):
        path.unlink()
    assert read_state(tmp_path).machine.tree.fingerprint == complete.machine.tree.fingerprint
    logs_of(tmp_path)[0].unlink()
    with pytest.raises(StorageDamaged, match="are missing"):
        read_state(tmp_path)


@pytest.mark.parametrize("sample", ["3.4.14", "3.9.6"])
def test_a_log_without_a_snapshot_is_read_as_far_as_was_asked(sample: str, tmp_path: Path) -> None:
    """A seeded member must not be ahead of its leader."""
    unpacked(next(path for path in SAMPLES if path.name == f"{sample}.tar.xz"), tmp_path)
    for path in (tmp_path / "version-2").glob("snapshot.*"):
        path.unlink()
    last = read_state(tmp_path).machine.zxid
    assert read_state(tmp_path, until=last - 20).machine.zxid == last - 20
    with pytest.raises(IncompleteFiles, match="ends at zxid"):
        read_state(tmp_path, until=last + 1)


def test_a_damaged_snapshot_is_refused_only_if_the_log_lacks_its_writes(tmp_path: Path) -> None:
    unpacked(SAMPLE, tmp_path)
    last = read_state(tmp_path).machine.zxid
    next_epoch = (last >> 32) + 1 << 32
    for zxid in (last, next_epoch):
        (tmp_path / f"version-2/snapshot.{zxid:x}").write_bytes(b"")
    state = read_state(tmp_path)
    assert state.machine.zxid == last
    assert sum("using an older snapshot" in warning for warning in state.warnings) == 2
    (tmp_path / f"version-2/snapshot.{last + 1:x}").touch()
    with pytest.raises(IncompleteFiles, match="move that snapshot away"):
        read_state(tmp_path)
