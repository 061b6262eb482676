"""Small disks: a burst of large writes does not fill them, and a member frees space by itself."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from coord.server.disk.free_space import FreeSpace, reclaim_space
from coord.server.disk.writer import ThreadedDisk
from coord.state.machine import Machine
from coord.storage import snapshots
from coord.storage.log import Log
from coord.wire.peer_messages import Proposal
from coord.zab.interfaces import Epochs, WriteBatch
from tests.support.waiting import time_limit, until

KB = 1024


class Disk:
    """A disk whose free space the test controls."""

    def __init__(self, free: int) -> None:
        self.free = free

    def __call__(self, directory: Path) -> int:
        return self.free


def work(ticket: int, size: int = KB, epochs: Epochs | None = None) -> WriteBatch:
    return WriteBatch(ticket, proposals=[Proposal(ticket, ticket, bytes(size))], epochs=epochs)


def test_writes_wait_only_while_a_snapshot_is_due_and_space_is_low(tmp_path: Path) -> None:
    for name in (f"log/log.{1:016x}", f"snapshots/snapshot.{5:016x}", f"log/log.{6:016x}"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(bytes(50 * KB))
    disk = Disk(free=0)
    room = FreeSpace(tmp_path / "snapshots", tmp_path / "log", disk)
    assert not room.must_wait(KB), "nothing would make room"
    room.snapshot_due()
    assert room.must_wait(KB)
    disk.free = 101 * KB
    assert not room.must_wait(KB)
    assert room.must_wait(KB + 1), "a snapshot may be as large as the last one and the log since then"
    room.snapshot_done()
    assert not room.must_wait(KB + 1)


@pytest.mark.parametrize("end", ["made", "room", "epochs"])
async def test_a_blocked_write_resumes(tmp_path: Path, end: str) -> None:
    """It resumes when the snapshot is done, space is free again, or an urgent write is queued behind it."""
    log = Log.open(tmp_path / "log")
    disk, free = ThreadedDisk(log, tmp_path), Disk(10**9)
    disk.free_space = room = FreeSpace(tmp_path / "snapshots", log.directory, free)
    durable: list[int] = []
    with time_limit("the disk writes the second record"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disk.run, durable.append)

            for number, roll in ((1, True), (2, False)):
                disk.begin(work(number), roll=roll)
                assert disk.finish() is None
                if number == 1:
                    await until(lambda: durable == [1], interval=0)
                    free.free = 0
            await until(lambda: room.is_blocking_writes, interval=0)
            assert disk.is_responsive, "it is no broken disk"
            assert durable == [1]
            if end == "made":
                room.snapshot_done()
            elif end == "room":
                free.free = 10**9
            else:
                disk.begin(work(3, epochs=Epochs(1, 1)), roll=False)
            await until(lambda: durable == ([1, 2, 3] if end == "epochs" else [1, 2]), interval=0)
            nursery.cancel_scope.cancel()
    log.close()


def test_a_member_with_a_full_disk_keeps_only_what_it_needs(tmp_path: Path) -> None:
    log = Log.open(tmp_path / "log")
    for zxid in range(1, 5):
        log.append(zxid, zxid, bytes(KB))
        log.roll()
    log.close()
    for zxid in (1, 2, 3):
        machine = Machine()
        machine.zxid = zxid
        snapshots.save(tmp_path / "snapshots", zxid, machine.digest, machine.snapshot())
    (tmp_path / "snapshots" / "snapshot.4.1.temporary").write_bytes(bytes(KB))
    before = reclaim_space(tmp_path, tmp_path, purge_log=False)
    after = reclaim_space(tmp_path, tmp_path, purge_log=True)
    assert 4 * KB < before < 5 * KB
    assert KB < after < 2 * KB
    assert [path.name[-1] for path in (tmp_path / "snapshots").iterdir()] == ["3"]
    log = Log.open(tmp_path / "log")
    assert [first for first, *_ in log.records(3)] == [4]
    log.close()
