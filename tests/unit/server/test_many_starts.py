"""Each start begins a log segment, but a server that has started many times starts like a new one."""

from __future__ import annotations

import cProfile
import errno
import gc
import logging
import os
import pstats
import shutil
from pathlib import Path

import pytest
import trio

import coord
from coord.config import Config
from coord.internal.sync_observer import SyncObserver
from coord.operating.backups.archive_reader import find_files, replay
from coord.replica import log_rolling
from coord.replica.replica import Replica
from coord.server.disk import maintenance
from coord.server.server import Server
from coord.server.startup.recovery import epoch_ends
from coord.state.machine import Machine
from coord.storage.damaged_log import FilesMissing
from coord.storage.files import TRUNCATE_STEP_BYTES, delete_large_files
from coord.testing import EmbeddedServer, embedded_ensemble, embedded_server
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Lineage
from coord.wire.records import Op
from coord.zab.configuration import Majority
from coord.zab.interfaces import Epochs
from coord.zab.peer import Peer
from recipes import Cache, Lock
from tests.support.waiting import WAIT_SECONDS, until
from tests.unit.storage.log_contents import zxid

SEGMENTS = 3
"""In these tests, a start takes a snapshot if it finds this many segments after the last one."""
RETAINED = 2


@pytest.fixture(autouse=True)
def few_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_rolling, "SNAPSHOT_SEGMENTS", SEGMENTS)
    monkeypatch.setattr(maintenance, "FINISH_SECONDS", WAIT_SECONDS)  # The disk may be busy.


def a_server(directory: Path, retained: int = RETAINED, **settings):
    return embedded_server(data_dir=directory, autopurge_snap_retain_count=retained, **settings)


def segments_in(directory: Path) -> list[str]:
    return sorted(os.listdir(directory / "coord/log"))


def snapshots_in(directory: Path) -> list[Path]:
    return sorted(directory.glob("coord/snapshots/snapshot." + "?" * 16))


async def run_job(server: EmbeddedServer) -> int:
    """Create a znode under a lock, and return the fencing token, which is also the znode's name."""
    async with coord.connect(server.connect_string) as zk, Lock(zk, "/lock") as grant:
        await zk.create(f"/done/{grant.token}", make_parents=True)
        return grant.token


async def run_jobs(directory: Path, count: int, **settings) -> list[int]:
    """Start a server for each job, and stop it as soon as the job has ended."""
    tokens = []
    for _ in range(count):
        async with a_server(directory, **settings) as server:
            tokens.append(await run_job(server))
    return tokens


async def finished_jobs(directory: Path) -> list[int]:
    async with a_server(directory) as server, coord.connect(server.connect_string) as zk:
        return sorted(map(int, await zk.children("/done")))


async def test_a_few_starts_take_no_snapshot(tmp_path: Path) -> None:
    await run_jobs(tmp_path, SEGMENTS)
    assert not snapshots_in(tmp_path)
    assert len(segments_in(tmp_path)) == SEGMENTS


async def test_a_server_that_stops_with_its_client_keeps_few_files(tmp_path: Path) -> None:
    tokens = await run_jobs(tmp_path, 4 * SEGMENTS + 1)
    assert len(snapshots_in(tmp_path)) == RETAINED
    assert len(segments_in(tmp_path)) == SEGMENTS + 1, "the log reaches back to the older snapshot"
    assert tokens == sorted(set(tokens))
    assert await finished_jobs(tmp_path) == tokens


async def test_the_log_stays_until_there_are_enough_snapshots(tmp_path: Path) -> None:
    tokens = await run_jobs(tmp_path, SEGMENTS)
    async with a_server(tmp_path) as server:
        await until(lambda: server.server.replica.totals.snapshottime.count)
    assert len(segments_in(tmp_path)) == SEGMENTS
    (snapshot,) = snapshots_in(tmp_path)
    snapshot.write_bytes(b"damaged")
    assert await finished_jobs(tmp_path) == tokens


async def test_a_start_without_a_client_compacts_the_log(tmp_path: Path) -> None:
    tokens = await run_jobs(tmp_path, SEGMENTS)
    async with a_server(tmp_path, retained=1):
        await until(lambda: not segments_in(tmp_path))
    tokens += await run_jobs(tmp_path, 1)
    assert await finished_jobs(tmp_path) == tokens


@pytest.mark.slow
async def test_the_next_server_repeats_an_interrupted_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_rolling, "SMALL_STATE_ITEMS", 0)  # A child process builds the snapshot.
    tokens = await run_jobs(tmp_path, SEGMENTS)
    with monkeypatch.context() as patch:
        hanging = tmp_path / "hanging"
        hanging.mkdir()
        (hanging / "sitecustomize.py").write_text("import time; time.sleep(3600)")
        patch.syspath_prepend(hanging)
        async with a_server(tmp_path) as server:
            tokens.append(await run_job(server))
            assert server.server.is_taking_snapshot
    assert not snapshots_in(tmp_path)
    async with a_server(tmp_path, retained=1) as server:
        await until(lambda: not server.server.is_taking_snapshot)
    assert len(snapshots_in(tmp_path)) == 1
    assert not segments_in(tmp_path)
    assert await finished_jobs(tmp_path) == tokens


async def test_a_failed_snapshot_does_not_stop_the_server(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    tokens = await run_jobs(tmp_path, SEGMENTS)
    real_open = open

    def open_on_full_disk(path, *arguments, **options):
        if Path(str(path)).name.startswith("snapshot."):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return real_open(path, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("builtins.open", open_on_full_disk)  # on Windows, coord does not call `os.open`
        async with a_server(tmp_path) as server:
            await until(lambda: "the snapshot failed" in caplog.text)
            tokens.append(await run_job(server))
    assert not snapshots_in(tmp_path)
    assert await finished_jobs(tmp_path) == tokens
    assert snapshots_in(tmp_path)


@pytest.mark.slow
async def test_old_snapshots_do_not_retain_the_segments_of_many_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tokens = await run_jobs(tmp_path, SEGMENTS + 1)
    assert snapshots_in(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(log_rolling, "SNAPSHOT_SEGMENTS", 1000)  # as in a release without this limit
        tokens += await run_jobs(tmp_path, SEGMENTS * (RETAINED + 1))
    tokens += await run_jobs(tmp_path, RETAINED)
    assert len(segments_in(tmp_path)) == RETAINED
    assert await finished_jobs(tmp_path) == tokens


async def test_a_copy_without_the_last_writes_is_refused(tmp_path: Path) -> None:
    await run_jobs(tmp_path, SEGMENTS + 1, retained=1)
    (last,) = segments_in(tmp_path)
    (tmp_path / "coord/log" / last).unlink()
    with pytest.raises(FilesMissing):
        await finished_jobs(tmp_path)


@pytest.mark.slow
async def test_the_log_is_purged_once_it_is_archived(tmp_path: Path) -> None:
    data = tmp_path / "data"
    archive = tmp_path / "archive"
    tokens = await run_jobs(data, SEGMENTS, archive_dir=archive)
    async with a_server(data, retained=1, archive_dir=archive):
        await until(lambda: not segments_in(data))
    shutil.rmtree(data)
    for count, token in enumerate(tokens):
        machine, *_ = replay(find_files(archive), until_zxid=token)
        done = [path for path in machine.tree.nodes if path.startswith("/done/")]
        assert len(done) == count


@pytest.mark.slow
async def test_a_new_archive_gets_the_snapshot_that_a_start_displaces(tmp_path: Path) -> None:
    data = tmp_path / "data"
    archive = tmp_path / "archive"
    tokens = await run_jobs(data, (RETAINED + 1) * SEGMENTS)
    oldest = snapshots_in(data)[0]
    async with a_server(data, archive_dir=archive):
        await until(lambda: not oldest.exists() and list(archive.rglob("snapshot.*")))
    machine, *_ = replay(find_files(archive), until_zxid=tokens[SEGMENTS])
    assert machine.zxid == tokens[SEGMENTS]


@pytest.mark.slow
async def test_a_start_takes_no_snapshot_while_the_archive_fails(tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    archive.write_text("this is no directory")
    await run_jobs(tmp_path, SEGMENTS)
    async with a_server(tmp_path, archive_dir=archive) as server:
        await until(lambda: not server.server.is_taking_snapshot)
    assert not snapshots_in(tmp_path)
    assert len(segments_in(tmp_path)) == SEGMENTS
    async with a_server(tmp_path, archive_dir=archive, snap_count=2):
        await until(lambda: snapshots_in(tmp_path), "the snapshot that snapCount requires")


async def test_a_long_purge_does_not_delay_a_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    tokens = await run_jobs(tmp_path, SEGMENTS)
    first, *others = segments_in(tmp_path)
    monkeypatch.setattr(maintenance, "FINISH_SECONDS", 0)
    monkeypatch.setattr(maintenance, "FILES_PER_DELETION", 1)
    caplog.set_level("INFO", "coord.storage")

    def stop_after_first_file(record: logging.LogRecord) -> bool:
        if record.msg == "purged":
            scope.cancel()
        return True

    monkeypatch.setattr(maintenance.log, "filters", [stop_after_first_file])
    config = Config(
        client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, autopurge_snap_retain_count=1
    )
    with trio.CancelScope() as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Server(config).run)
    assert first not in segments_in(tmp_path)
    assert set(others) <= set(segments_in(tmp_path))
    assert await finished_jobs(tmp_path) == tokens


@pytest.mark.slow
async def test_a_follower_that_restarts_keeps_few_files_and_resumes_caches(tmp_path: Path) -> None:
    async with embedded_ensemble(data_dir=tmp_path, autopurge_snap_retain_count=RETAINED) as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        directory = tmp_path / str(follower.id)
        async with (
            coord.connect(leader.connect_string, timeout=60) as writer,
            coord.connect(follower.connect_string, timeout=60) as reader,
        ):
            for number in range(100):  # A small cache would be reread, because that is cheaper.
                await writer.create(f"/tree/old{number}", make_parents=True)
            async with Cache(reader, "/tree") as cache:
                for number in range(3 * SEGMENTS):
                    await follower.stop()
                    path = await writer.create(f"/tree/new{number}")
                    await follower.start()
                    await until(lambda: path in cache)  # noqa: B023  it is called at once
                    await reader.sync()  # The cache's position is that of the last reply.
                    stats = follower.server.replica.stats
                    assert (stats.watch_resumptions, stats.watch_rereads) == (1, 0)
    assert len(snapshots_in(directory)) == RETAINED
    assert len(segments_in(directory)) <= RETAINED * SEGMENTS


@pytest.mark.parametrize(("kept", "expected"), [(SEGMENTS, [SEGMENTS]), (SEGMENTS - 1, [])])
def test_no_snapshot_is_due_at_an_end_that_was_truncated(kept: int, expected: list[int]) -> None:
    """A later leader can send that entry again, but then no segment ends with it."""
    history = [Batch(number, 0, [(0, 0, Op.NOOP, (), b"")]) for number in range(1, SEGMENTS + 1)]
    rolling = log_rolling.LogRolling(Config(), history)
    rolling.recovered(Machine(), [batch.last_zxid for batch in history])
    rolling.truncated(kept)
    machine = Machine()
    for batch in history:
        machine.replay(batch)
        rolling.applied(machine)
    assert [due.zxid for due in rolling.due_snapshots] == expected


def calls_to_replay(starts: int) -> int:
    """Count the function calls for a log with one entry from each start."""
    history = [Batch(zxid(epoch, 1), 0, [(0, 0, Op.NOOP, (), b"")]) for epoch in range(1, starts + 1)]
    ends = epoch_ends([0, *(batch.last_zxid for batch in history)])
    lineage = Lineage(tuple(ends), tuple(range(1, len(ends) + 1)))
    peer = Peer(
        1, Majority({1}), last_zxid=ends[-1], epochs=Epochs(starts, starts), ends=ends, lineage=lineage
    )
    replica = Replica(Config(), peer, Machine(), history, secret=bytes(32))
    with cProfile.Profile() as profile:
        while not replica.has_applied_all:
            replica.scheduler.begin_iteration()
            replica.scheduler.begin_applying()
            if writes := replica.take_writes():
                replica.persisted(writes.ticket)
            replica.apply_committed()
    return pstats.Stats(profile).total_calls


def test_the_work_of_a_replay_is_linear_in_the_number_of_epochs() -> None:
    assert calls_to_replay(200) < 5 * calls_to_replay(50)


def test_only_large_files_are_deleted_in_steps(tmp_path: Path) -> None:
    """A stopping server finishes its purge, so thousands of syncs would delay the next server."""

    def syncs_to_delete(sizes: list[int]) -> int:
        paths = [tmp_path / str(number) for number in range(len(sizes))]
        for path, size in zip(paths, sizes, strict=True):
            path.touch()
            os.truncate(path, size)
        syncs = []
        with SyncObserver(lambda: syncs.append(None)):
            delete_large_files(paths)
        assert not os.listdir(tmp_path)
        return len(syncs)

    for_one_file = syncs_to_delete([500])
    assert syncs_to_delete([500] * 20) == for_one_file
    assert syncs_to_delete([2 * TRUNCATE_STEP_BYTES + 1]) == for_one_file + 2


@pytest.mark.slow
async def test_a_server_frees_the_log_that_it_has_replayed(tmp_path: Path) -> None:
    marker = os.urandom(16)
    async with a_server(tmp_path) as server, coord.connect(server.connect_string) as zk:
        await zk.create("/replayed", marker)
    async with a_server(tmp_path) as server:
        await run_job(server)
        gc.collect()
        batches = [thing for thing in gc.get_objects() if type(thing) is Batch]
        assert not [batch for batch in batches if marker in batch.encode()]


async def test_only_a_member_keeps_recent_proposals() -> None:
    async def kept_by(server: EmbeddedServer) -> int:
        await run_job(server)
        history = server.server.replica.peer.history
        return len(list(history.since(history.recent_after)))

    async with embedded_server() as server:
        assert await kept_by(server) == 1
    async with embedded_ensemble() as ensemble:
        assert await kept_by(await ensemble.wait_leader()) > 5
