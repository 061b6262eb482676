"""A local server acknowledges ephemeral state once it is written, and syncs it later."""

from __future__ import annotations

import errno
import os
import shutil
import sys
from contextlib import suppress
from dataclasses import replace
from itertools import product

import pytest
import trio

import coord
from coord.client.local.local_server import open_stream
from coord.config import Member
from coord.errors import ConfigError
from coord.operating.commands.local_server import _sync_new_directory
from coord.operating.commands.serve import read_config
from coord.server.disk import writer
from coord.server.disk.writer import ThreadedDisk, WriteTask, coalesce, write_task
from coord.server.startup import recovery
from coord.storage import metadata_files
from coord.storage.files import DirectoryInUse, StorageDamaged, StorageFailed, lock_directory
from coord.storage.log import Log
from coord.storage.segments import HEADER_BYTES, RECORD_HEADER_BYTES
from coord.wire.frames import pack_frame
from coord.wire.peer_messages import Proposal
from coord.wire.records import ConnectRequest, decode_connect_reply
from coord.zab.interfaces import Epochs, WriteBatch
from recipes import Lock
from tests.support.local_in_process import local_config, running
from tests.support.syncs import DATA_SYNC, replace_syncs
from tests.support.waiting import time_limit, until
from tests.unit.storage.crashes import Crashes

pytestmark = pytest.mark.skipif(sys.platform == "darwin", reason="observes fdatasync, which macOS lacks")

PAGE_BYTES = 4096


@pytest.fixture
def syncs(tmp_path, monkeypatch):
    """The contents of the log segment at each of its completed syncs."""
    contents = []
    sync = getattr(os, DATA_SYNC)

    def recording(fd):
        sync(fd)
        synced = os.fstat(fd)
        segments = tmp_path.rglob("log/log.*")
        contents.extend(path.read_bytes() for path in segments if os.path.samestat(path.stat(), synced))

    monkeypatch.setattr(os, DATA_SYNC, recording)
    return contents


@pytest.fixture
def without_timers(monkeypatch):
    monkeypatch.setattr(writer, "TRAILER_SECONDS", 3600)
    monkeypatch.setattr(writer, "DEFERRED_SYNC_SECONDS", 3600)


@pytest.fixture
def log(tmp_path):
    """A log whose first record is durable."""
    log = Log.open(tmp_path / "log")
    write_task(log, tmp_path, WriteTask(work(1, defer_sync=False), False))
    yield log
    log.close()


def work(zxid, *, defer_sync=True, size=10):
    return WriteBatch(zxid, proposals=[Proposal(zxid, zxid, b"x" * size)], defer_sync=defer_sync)


def segment_in(directory):
    return max(directory.rglob("log.*"))


def recovered_zxid(directory, name, contents):
    """Return the last zxid of the log that consists of this one segment."""
    directory.mkdir()
    (directory / name).write_bytes(contents)
    log = Log.open(directory)
    log.close()
    return log.last_zxid


def fail(_fd):
    raise OSError(errno.EIO, os.strerror(errno.EIO))


# -- the log and the disk writer --------------------------------------------------------------------------


def test_unsynced_pages_may_be_lost_in_any_combination(tmp_path, log):
    segment = segment_in(tmp_path)
    log.write_trailer()
    old = segment.read_bytes()
    for zxid in range(2, 6):
        write_task(log, tmp_path, WriteTask(work(zxid, size=3500), False))
    new, outcomes = segment.read_bytes(), set()
    for number, pages in enumerate(product([old, new], repeat=4)):
        mixed = b"".join(page[index * PAGE_BYTES :][:PAGE_BYTES] for index, page in enumerate(pages))
        outcomes.add(recovered_zxid(tmp_path / str(number), segment.name, mixed))
    assert outcomes == {1, 2, 3, 4, 5}


async def test_the_trailer_follows_a_sync_and_overwrites_no_record(tmp_path, log, syncs, autojump_clock):
    disk, segment = ThreadedDisk(log, tmp_path, alone=True), segment_in(tmp_path)
    write_task(log, tmp_path, WriteTask(work(2), False))
    assert syncs == []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(disk.run, lambda ticket: None)
        await until(lambda: syncs, "the idle log is synced")
        nursery.cancel_scope.cancel()
    after_kill = bytearray(segment.read_bytes())
    assert recovered_zxid(tmp_path / "killed", segment.name, after_kill) == 2
    assert recovered_zxid(tmp_path / "power", segment.name, syncs[0]) == 2
    after_kill[HEADER_BYTES + 2 * RECORD_HEADER_BYTES + 10] ^= 1
    with pytest.raises(StorageDamaged):
        recovered_zxid(tmp_path / "corrupt", segment.name, after_kill)


def test_a_busy_log_is_synced_once_per_second(tmp_path, log, syncs):
    now, synced = 0.0, []
    disk = ThreadedDisk(log, tmp_path, lambda: now, alone=True)
    for zxid in range(2, 13):
        now += writer.DEFERRED_SYNC_SECONDS / 4
        disk.begin(work(zxid), roll=False)
        assert disk.finish() == zxid
        if not log.has_deferred_sync:
            synced.append(zxid)
    assert (synced, len(syncs)) == ([6, 11], 2)


@pytest.mark.parametrize(("first", "second"), list(product([False, True], repeat=2)))
def test_coalesced_batches_are_synced_if_either_needs_it(first, second):
    tasks = [WriteTask(work(1, defer_sync=first), False), WriteTask(work(2, defer_sync=second), False)]
    (task,) = coalesce(tasks)
    assert task.defer_sync == (first and second)


def test_the_extent_is_never_ahead_of_the_log(tmp_path):
    root = tmp_path / "root"
    log = Log.open(root / "log")
    batches = [work(1), work(2), WriteBatch(3, epochs=Epochs(1, 1), defer_sync=True), work(3), work(4)]
    with Crashes(root, tmp_path / "crashed") as crashes:
        for batch in batches:
            write_task(log, root, WriteTask(batch, roll=batch is batches[3]))
        assert not log.has_deferred_sync, "the first batch of a segment is synced"
    log.close()
    extents = set()
    for image in crashes.images:
        extents.add(extent := metadata_files.load_extent(image) or 0)
        assert extent <= Log.open(image / "log").last_zxid
    assert extents == {0, 1, 4}


# -- the server -------------------------------------------------------------------------------------------


async def cycle_lock(zk, times):
    for _ in range(times):
        async with Lock(zk, "/lock"):
            pass


@pytest.mark.slow
async def test_only_persistent_writes_wait_for_a_sync(tmp_path, syncs, without_timers):
    async with running(local_config(tmp_path)), coord.connect(f"local:{tmp_path}") as zk:
        await cycle_lock(zk, 1)  # creates the lock's parent
        syncs.clear()
        async with coord.connect(f"local:{tmp_path}") as other, trio.open_nursery() as nursery:
            for client in (zk, zk, other, other):
                nursery.start_soon(cycle_lock, client, 10)
        assert syncs == []
        for count, (write, *arguments) in enumerate(
            [
                (zk.create, "/persistent", b"first"),
                (zk.set, "/persistent", b"second"),
                (zk.delete, "/persistent"),
            ],
            1,
        ):
            await write(*arguments)
            assert len(syncs) == count
            assert syncs[-1].count(b"/persistent") == count
        await zk.create("/last", ephemeral=True)
        assert len(syncs) == 3
    assert b"/last" in syncs[-1], "the server syncs before it exits"


async def test_coord_serve_syncs_every_write(tmp_path, syncs, without_timers):
    """Its clients may use the same socket."""
    settings = f"dataDir={tmp_path.as_posix()}\nclientPort=0\nclientPortAddress=127.0.0.1\n"
    (tmp_path / "zoo.cfg").write_text(settings)
    async with running(read_config(tmp_path / "zoo.cfg", {})), coord.connect(f"local:{tmp_path}") as zk:
        await cycle_lock(zk, 1)
        syncs.clear()
        await cycle_lock(zk, 10)
        assert len(syncs) == 20


@pytest.mark.parametrize(
    "remote", [{"client_port": 0}, {"members": {1: Member("127.0.0.1", 2888, 3888)}, "my_id": 1}]
)
def test_a_server_with_ports_cannot_defer_syncs(tmp_path, remote):
    with pytest.raises(ConfigError, match="requires a standalone server without client ports"):
        replace(local_config(tmp_path), **remote)


async def test_a_snapshot_from_memory_is_not_ahead_of_the_log(tmp_path, syncs, without_timers):
    async with (
        running(local_config(tmp_path)) as server,
        coord.connect(f"local:{tmp_path}", timeout=40) as zk,
    ):
        await zk.create("/unsynced", ephemeral=True)
        assert b"/unsynced" not in syncs[-1]
        assert await server.scrubber._save(0) == zk.session.last_zxid
        assert b"/unsynced" in syncs[-1]


@pytest.mark.parametrize(
    ("ephemeral", "failing", "waits"),
    [(True, "write", [7]), (True, "exit", [7]), (False, "write", [])],
)
async def test_a_failed_sync_keeps_the_directory_locked(
    tmp_path, monkeypatch, without_timers, ephemeral, failing, waits
):
    """It stays locked for the longest session timeout, but only if acknowledged writes may be lost."""
    slept = []

    def sleep(seconds):
        with pytest.raises(DirectoryInUse), lock_directory(tmp_path / "coord"):
            pass
        slept.append(seconds)

    async def serve():
        async with running(local_config(tmp_path)):
            async with coord.connect(f"local:{tmp_path}", timeout=7) as holder:
                await holder.create("/held", ephemeral=ephemeral)
                handle = await holder.detach()
            monkeypatch.setattr(os, DATA_SYNC, fail)
            if failing == "write":
                async with coord.connect(f"local:{tmp_path}", session=handle) as zk:
                    with suppress(coord.ConnectionLost):
                        await zk.create("/persistent")
                    await trio.sleep_forever()

    monkeypatch.setattr(recovery, "sleep", sleep)
    with pytest.RaisesGroup(StorageFailed, flatten_subgroups=True):
        await serve()
    assert slept == waits


@pytest.mark.parametrize("new_epoch_has_entries", [False, True])
@pytest.mark.parametrize("is_lost", [False, True])
async def test_a_session_that_has_seen_lost_entries_expires(
    tmp_path, syncs, without_timers, is_lost, new_epoch_has_entries
):
    """Otherwise it would own a znode that it has deleted, and block a lock for as long as it lives."""
    directory, copy = tmp_path / "first", tmp_path / "copy"
    async with running(local_config(directory)), coord.connect(f"local:{directory}", timeout=40) as zk:
        await zk.create("/released", ephemeral=True)
        await zk.create("/persistent")
        await zk.delete("/released")
        shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("clients"))
        if is_lost:
            segment_in(copy).write_bytes(syncs[-1])
        seen, handle = zk.session.last_zxid, zk.session.handle
    async with running(local_config(copy)) as server:
        if new_epoch_has_entries:
            async with coord.connect(f"local:{copy}"):
                pass
        assert ("/released" in server.replica.machine.tree.nodes) == is_lost
        assert not await resumes(copy, handle.id, bytes(16), seen)
        assert handle.id in server.replica.machine.sessions.timeouts, "a wrong password has no effect"
        assert await resumes(copy, handle.id, handle.password, seen) != is_lost
        assert "/released" not in server.replica.machine.tree.nodes


async def resumes(directory, session_id, password, last_zxid_seen):
    """Send the handshake of a reconnecting client, and return whether its session is alive."""
    request = ConnectRequest(0, last_zxid_seen, 40_000, session_id, password, False)
    async with await open_stream(str(directory)) as stream:
        await stream.send_all(pack_frame(request.encode()))
        with time_limit("the server answers the handshake"):
            return decode_connect_reply(bytes(await stream.receive_some())[4:]).timeout_ms > 0


async def test_a_saved_handle_resumes_a_session_without_its_unsynced_znodes(tmp_path, syncs, without_timers):
    directory, copy = tmp_path / "first", tmp_path / "copy"
    async with running(local_config(directory)), coord.connect(f"local:{directory}", timeout=40) as zk:
        await zk.create("/synced", ephemeral=True)
        await zk.create("/persistent")
        await zk.create("/unsynced", ephemeral=True)
        handle = await zk.detach()
        shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("clients"))
        segment_in(copy).write_bytes(syncs[-1])
    async with running(local_config(copy)), coord.connect(f"local:{copy}", session=handle) as zk:
        assert (await zk.exists("/synced")).ephemeral_owner == handle.id
        assert not await zk.exists("/unsynced")


def test_recovery_does_not_call_a_torn_tail_unacknowledged(tmp_path, caplog):
    with recovery.recover(local_config(tmp_path)):
        pass
    (tmp_path / "coord/log" / f"log.{1 << 32 | 1:016x}").write_bytes(b"torn")
    with recovery.recover(local_config(tmp_path)):
        assert "discarding an unsynced write" in caplog.text


def test_the_name_of_a_new_local_directory_is_made_durable_once(tmp_path, monkeypatch):
    directory = tmp_path / "state" / "app" / "coord"
    directory.mkdir(parents=True)
    synced = set()
    replace_syncs(monkeypatch, lambda fd: synced.add(os.fstat(fd).st_ino))
    _sync_new_directory(directory)
    assert synced >= {parent.stat().st_ino for parent in directory.parents[:3]}
    synced.clear()
    (directory / "epochs").touch()
    _sync_new_directory(directory)
    assert not synced
