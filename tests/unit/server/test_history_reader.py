"""Reading history from the disk for a follower that is far behind, while the log is written and purged."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import pytest

from coord.replica.log_rolling import memory_for_log
from coord.server.disk.history_reader import PIECE_BYTES, HistoryReader
from coord.storage import snapshots
from coord.storage.files import StorageDamaged, delete_files, total_size
from coord.storage.log import Log
from coord.storage.segments import segment_paths
from coord.wire.peer_codec import FROM_LEADERS, Message, MessageReader
from coord.wire.peer_messages import Append, Install, Proposal
from coord.zab.interfaces import FROM_A_SNAPSHOT, Fetch, Link

LINK = Link(2, 1)
CHUNKS = (b"one chunk", b"another")


def appends(first: int, last: int) -> list[Message]:
    return [Append(Proposal(zxid, zxid, b"%d" % zxid)) for zxid in range(first, last + 1)]


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    """A log of three segments."""
    log = Log.open(tmp_path / "log")
    write(log, 10)
    log.roll()
    write(log, 20)
    log.roll()
    write(log, 30)
    yield log
    log.close()


def write(log: Log, last: int, size: int = 0) -> None:
    for zxid in range(log.last_zxid + 1, last + 1):
        log.append(zxid, zxid, b"%d" % zxid + bytes(size))
    log.sync()


def save(directory: Path, zxid: int, chunks: tuple[bytes, ...] = CHUNKS) -> Path:
    return snapshots.save(directory / "snapshots", zxid, 1, chunks)


def history(directory: Path, after: int, until: int = 30) -> HistoryReader:
    return HistoryReader(directory / "log", directory / "snapshots", Fetch(LINK, after, until))


def said(read: HistoryReader) -> list[Message]:
    """Read the history to its end."""
    reader, messages = MessageReader(FROM_LEADERS), list[Message]()
    while piece := read.read():
        messages += reader.receive(piece)
    return messages


@pytest.mark.sampled
@pytest.mark.parametrize("after", [0, 5, 10, 25, 30])
def test_the_log_alone_if_it_goes_back_far_enough(tmp_path: Path, log: Log, after: int) -> None:
    save(tmp_path, 20)
    read = history(tmp_path, after)
    assert said(read) == appends(after + 1, 30)
    assert read.reached == 30
    assert said(history(tmp_path, 5, until=12)) == appends(6, 12), "the rest is in memory"


@pytest.mark.parametrize("after", [0, 5, 9, FROM_A_SNAPSHOT])
def test_a_snapshot_and_the_following_log_are_sent_if_the_log_is_too_short(
    tmp_path: Path, log: Log, after: int
) -> None:
    save(tmp_path, 20)
    delete_files(log.purge(10))
    read = history(tmp_path, after)
    assert said(read) == [Install(20, CHUNKS), *appends(21, 30)]
    assert read.reached == 30
    assert said(history(tmp_path, 10)) == appends(11, 30)


@pytest.mark.parametrize("after", [5, FROM_A_SNAPSHOT])
def test_a_snapshot_may_be_newer_than_the_requested_range(tmp_path: Path, log: Log, after: int) -> None:
    save(tmp_path, 30)
    delete_files(log.purge(20))
    read = history(tmp_path, after, until=25)
    assert said(read) == [Install(30, CHUNKS)]
    assert read.reached == 30


def test_a_snapshot_replaces_a_damaged_log(tmp_path: Path, log: Log) -> None:
    """What was read before the damage is valid."""
    save(tmp_path, 20)
    first = sorted((tmp_path / "log").iterdir())[0]
    data = bytearray(first.read_bytes())
    data[data.index(b"\0" + b"7") + 1] ^= 1
    first.write_bytes(data)
    assert said(history(tmp_path, 0)) == [*appends(1, 6), Install(20, CHUNKS), *appends(21, 30)]


def test_missing_history_is_damage(tmp_path: Path, log: Log) -> None:
    delete_files(log.purge(10))
    with pytest.raises(StorageDamaged, match="it follows zxid 0xa"):
        said(history(tmp_path, 0))
    with pytest.raises(StorageDamaged, match="there is no intact snapshot"):
        said(history(tmp_path, FROM_A_SNAPSHOT))
    save(tmp_path, 5)
    for after in (0, 5, FROM_A_SNAPSHOT):
        with pytest.raises(StorageDamaged):
            said(history(tmp_path, after))


def test_a_log_that_was_purged_to_its_end(tmp_path: Path, log: Log) -> None:
    """There is no record left that could show that something is missing."""
    log.roll()
    delete_files(log.purge(30))
    with pytest.raises(StorageDamaged, match="nothing in the log follows zxid 0x5"):
        said(history(tmp_path, 5))
    save(tmp_path, 30)
    assert said(history(tmp_path, 5)) == [Install(30, CHUNKS)]


def test_history_is_read_in_pieces(tmp_path: Path) -> None:
    """Otherwise the leader would need memory for the whole snapshot or log."""
    log = Log.open(tmp_path / "log")
    write(log, 50, size=PIECE_BYTES // 10)
    read = history(tmp_path, 0, until=50)
    assert len(read.read()) < 1.2 * PIECE_BYTES
    assert 0 < read.reached < 12
    chunks = tuple(bytes([number]) * PIECE_BYTES for number in range(5))
    save(tmp_path, 50, chunks)
    read = history(tmp_path, FROM_A_SNAPSHOT, until=50)
    assert all(read.read()[-PIECE_BYTES:] == chunk for chunk in chunks)
    assert len(read.read()) < 20, "the Install"
    log.close()


def test_files_are_kept_while_they_are_read(tmp_path: Path, log: Log) -> None:
    """Even if newer snapshots are made meanwhile. Otherwise a transfer over a slow network would never
    finish."""
    large = save(tmp_path, 20, (bytes(PIECE_BYTES), bytes(PIECE_BYTES)))
    delete_files(log.purge(20))
    read = history(tmp_path, FROM_A_SNAPSHOT)
    begun = read.read()
    write(log, 40)
    log.roll()
    save(tmp_path, 40)
    assert snapshots.purge(tmp_path / "snapshots", keep=1) == 20, "up to here the log may go"
    reader = MessageReader(FROM_LEADERS)
    assert reader.receive(begun + read.read()) == []
    assert snapshots.purge(tmp_path / "snapshots", keep=1) == 20, "the log behind it was not read yet"
    assert reader.receive(read.read())[1:] == appends(21, 30)
    assert read.read() == b""
    assert snapshots.purge(tmp_path / "snapshots", keep=1) == 40
    assert not large.exists()


def test_files_are_released_when_reading_stops(tmp_path: Path, log: Log) -> None:
    """At once, and not when the garbage collector runs."""
    save(tmp_path, 20, (bytes(PIECE_BYTES), b"more"))
    read = history(tmp_path, FROM_A_SNAPSHOT)
    read.read()
    save(tmp_path, 30)
    assert snapshots.purge(tmp_path / "snapshots", keep=1) == 20
    del read
    assert snapshots.purge(tmp_path / "snapshots", keep=1) == 30


def test_a_log_that_is_purged_while_it_is_read(tmp_path: Path) -> None:
    """The snapshot that has replaced it is read instead."""
    log = Log.open(tmp_path / "log")
    write(log, 10, size=PIECE_BYTES)
    log.roll()
    write(log, 20)
    log.roll()
    write(log, 30)
    read = history(tmp_path, 0)
    reader, messages = MessageReader(FROM_LEADERS), list[Message]()
    messages += reader.receive(read.read())
    save(tmp_path, 20)
    delete_files(log.purge(20))
    while piece := read.read():
        messages += reader.receive(piece)
    assert messages[-11:] == [Install(20, CHUNKS), *appends(21, 30)]
    log.close()


def test_a_snapshot_that_is_purged_while_it_is_chosen(
    tmp_path: Path, log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Opening a file takes long on a cold disk, and the next snapshot is ready by then."""
    save(tmp_path, 20)
    delete_files(log.purge(20))
    opened = Path.open

    def slowly_opened(path: Path, *how: Any) -> IO[Any]:
        if path.name.startswith("snapshot."):
            monkeypatch.setattr(Path, "open", opened)
            save(tmp_path, 30)
            snapshots.purge(tmp_path / "snapshots", keep=1)
        return opened(path, *how)

    monkeypatch.setattr(Path, "open", slowly_opened)
    assert said(history(tmp_path, 0)) == [Install(20, CHUNKS), *appends(21, 30)]


def test_the_log_before_a_snapshot_may_be_gone_at_any_moment(tmp_path: Path, log: Log) -> None:
    """Only what is needed is opened."""
    save(tmp_path, 25)
    for path in segment_paths(tmp_path / "log")[:2]:
        path.write_bytes(b"being deleted")
    assert said(history(tmp_path, 25)) == appends(26, 30)
    assert said(history(tmp_path, FROM_A_SNAPSHOT)) == [Install(25, CHUNKS), *appends(26, 30)]


# -- a follower with little memory --------------------------------------------------------------------------


def history_with_room(directory: Path, after: int, room: float, until: int = 30) -> list[Message]:
    fetch = Fetch(LINK, after, until)
    return said(HistoryReader(directory / "log", directory / "snapshots", fetch, room, last_zxid=30))


def memory_for_all(directory: Path) -> float:
    return memory_for_log(total_size(segment_paths(directory / "log")), 30)


def test_a_snapshot_replaces_the_log_only_if_that_would_not_fit(tmp_path: Path, log: Log) -> None:
    save(tmp_path, 20)
    needed = memory_for_all(tmp_path)
    assert history_with_room(tmp_path, 0, needed) == appends(1, 30)
    assert history_with_room(tmp_path, 0, needed - 1) == [Install(20, CHUNKS), *appends(21, 30)]
    assert history_with_room(tmp_path, 5, needed - 1) == appends(6, 30), "only the missed part counts"


def test_the_entries_that_follow_from_memory_count_too(tmp_path: Path, log: Log) -> None:
    save(tmp_path, 10)
    assert history_with_room(tmp_path, 0, memory_for_all(tmp_path) - 1, until=10) == [Install(10, CHUNKS)]


@pytest.mark.parametrize("after", [20, 25])
def test_a_snapshot_that_is_not_newer_than_the_follower_is_not_sent(
    tmp_path: Path, log: Log, after: int
) -> None:
    save(tmp_path, 20)
    assert history_with_room(tmp_path, after, 0) == appends(after + 1, 30)


def test_without_an_intact_snapshot_the_log_is_sent_even_if_it_may_not_fit(tmp_path: Path, log: Log) -> None:
    save(tmp_path, 20).write_bytes(b"damaged")
    assert history_with_room(tmp_path, 5, 0) == appends(6, 30)


def test_a_new_epoch_does_not_make_the_log_seem_long(tmp_path: Path, log: Log) -> None:
    last = 7 << 32 | 1
    log.append(last, last, b"later")
    log.sync()
    save(tmp_path, 20)
    room = 2 * memory_for_all(tmp_path)
    read = HistoryReader(tmp_path / "log", tmp_path / "snapshots", Fetch(LINK, 5, last), room, last)
    assert said(read) == [*appends(6, 30), Append(Proposal(last, last, b"later"))]
