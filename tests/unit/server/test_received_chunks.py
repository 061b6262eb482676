"""A leader's snapshot that does not fit beside the old state is saved, and then loaded by a restart."""

from __future__ import annotations

import logging
import socket
from contextlib import contextmanager, suppress
from pathlib import Path

import cbor2
import pytest
import trio

import coord
from coord.config import Config, Member
from coord.errors import ProtocolError
from coord.operating.hooks import OperatorHooks
from coord.server.backoff import Backoff
from coord.server.disk.received_chunks import CHUNKS_PER_WRITE, ReceivedChunks, SnapshotSaved
from coord.server.disk.writer import WriteTask, write_task
from coord.server.spare_memory import SpareMemory
from coord.server.startup.recovery import load_newest_snapshot
from coord.server.supervisor import Supervisor
from coord.state import snapshot_codec
from coord.state.machine import members_in
from coord.storage import snapshots
from coord.storage.files import SNAPSHOT_DIR, StorageFailed
from coord.storage.log import MemoryLog
from coord.wire.peer_codec import FROM_LEADERS, MessageReader, frames_of
from coord.wire.peer_messages import Append, Install, Proposal
from coord.wire.records import Op
from coord.zab.interfaces import WriteBatch
from tests.support.memory_limits import MIB, LimitedMemory
from tests.support.servers import HOST, free_port, free_ports
from tests.support.waiting import time_limit, until
from tests.unit.state.applier import Applier

ZXID = 100
MEMBERS = "server.1=a:2888:3888:participant\nversion=1"
LATER = Append(Proposal(ZXID + 1, ZXID + 1, b"later"))
KEEP = 2


@pytest.fixture
def chunks(monkeypatch) -> list[bytes]:
    monkeypatch.setattr(snapshot_codec, "NODES_PER_CHUNK", 2)
    log = Applier()
    for number in range(20):
        log.create(f"/{number}", b"data")
    log.apply(Op.SET_MEMBERS, MEMBERS.encode())
    log.machine.zxid = ZXID
    return list(log.machine.snapshot())


def reader_with(directory: Path, spare_kb: int) -> MessageReader:
    """The header of `chunks` counts as about 2 KB, and each later chunk as 1.5 KB."""
    memory = SpareMemory(LimitedMemory(limit=1000 * MIB, used=900 * MIB - spare_kb * 1000), Config())
    return MessageReader(FROM_LEADERS, collector=ReceivedChunks(directory / SNAPSHOT_DIR, KEEP, memory))


def frames_for(chunks: list[bytes], zxid: int = ZXID) -> list[bytes]:
    messages = Install(zxid, tuple(chunks)), LATER
    return [b"".join(frame) for message in messages for frame in frames_of(message)]


def install(log: MemoryLog, directory: Path, snapshot: Install) -> None:
    write_task(log, directory, WriteTask(WriteBatch(1, install=snapshot), roll=False))


def files_in(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]


def old_log() -> MemoryLog:
    log = MemoryLog()
    log.append(1, 1, b"old")
    return log


def test_with_room_the_chunks_stay_in_memory(tmp_path, chunks):
    messages = reader_with(tmp_path, 100).receive(b"".join(frames_for(chunks)))
    assert messages == [Install(ZXID, tuple(chunks)), LATER]
    assert not files_in(tmp_path)


@pytest.mark.parametrize("spare_kb", [0, 9, 19], ids=["from the start", "in the middle", "near the end"])
def test_without_room_the_snapshot_is_saved_before_the_restart(tmp_path, chunks, spare_kb):
    (snapshot,) = reader_with(tmp_path, spare_kb).receive(b"".join(frames_for(chunks)))
    assert members_in(snapshot.chunks) == MEMBERS
    log = old_log()
    with pytest.raises(SnapshotSaved):
        install(log, tmp_path, snapshot)
    del snapshot
    assert log.last_zxid == ZXID
    assert list(load_newest_snapshot(tmp_path / SNAPSHOT_DIR).snapshot()) == chunks
    assert len(files_in(tmp_path / SNAPSHOT_DIR)) == 1


def test_a_chunk_of_few_large_znodes_counts_as_only_those(tmp_path):
    log = Applier()
    for number in range(10):
        log.create(f"/{number}", bytes(MIB // 2))
    chunks = list(log.machine.snapshot())
    assert len(chunks) > 10
    snapshot, _ = reader_with(tmp_path, 11_000).receive(b"".join(frames_for(chunks)))
    assert snapshot.chunks == tuple(chunks)


def test_the_chunks_move_to_the_disk_a_few_at_a_time(tmp_path, chunks):
    reader = reader_with(tmp_path, 9)
    in_memory = [0]
    for frame in frames_for(chunks)[:-2]:
        reader.receive(frame)
        in_memory.append(len(reader._collector.chunks))
    assert in_memory[-1] == 0 < CHUNKS_PER_WRITE < max(in_memory)
    assert min(map(int.__sub__, in_memory[1:], in_memory)) == 1 - CHUNKS_PER_WRITE


@pytest.mark.parametrize("fault", ["data", "missing chunk", "zxid"])
def test_a_damaged_snapshot_leaves_the_disk_unchanged(tmp_path, chunks, fault):
    if fault == "data":
        chunks[2] = chunks[2].replace(b"data", b"date")
    elif fault == "missing chunk":
        del chunks[2]
    frames = frames_for(chunks, ZXID + (fault == "zxid"))
    (snapshot,) = reader_with(tmp_path, 0).receive(b"".join(frames))
    log = old_log()
    with pytest.raises(ProtocolError):
        install(log, tmp_path, snapshot)
    del snapshot
    assert log.last_zxid == 1
    assert not files_in(tmp_path)


@pytest.mark.parametrize("spare_kb", [100, 0], ids=["in memory", "spooled"])
def test_a_wrong_digest_of_an_old_leader_is_stored_and_opened_again(tmp_path, chunks, spare_kb, caplog):
    count, digest = cbor2.loads(chunks[-1])
    frames = frames_for([*chunks[:-1], cbor2.dumps([count, digest ^ 1])])
    snapshot, *_ = reader_with(tmp_path, spare_kb).receive(b"".join(frames))
    with suppress(SnapshotSaved):
        install(old_log(), tmp_path, snapshot)
    assert "has a wrong checksum" in caplog.text
    assert list(load_newest_snapshot(tmp_path / SNAPSHOT_DIR).snapshot()) == chunks


def test_an_interrupted_transfer_leaves_no_file(tmp_path, chunks):
    reader = reader_with(tmp_path, 0)
    reader.receive(b"".join(frames_for(chunks)[:5]))
    assert files_in(tmp_path)
    assert not snapshots.paths_after(tmp_path / SNAPSHOT_DIR, -1)
    del reader
    assert not files_in(tmp_path)


def test_two_transfers_of_one_snapshot_have_their_own_files(tmp_path, chunks):
    interrupted = reader_with(tmp_path, 0)
    interrupted.receive(b"".join(frames_for(chunks)[:5]))
    (snapshot,) = reader_with(tmp_path, 0).receive(b"".join(frames_for(chunks)))
    del interrupted
    with pytest.raises(SnapshotSaved):
        install(old_log(), tmp_path, snapshot)
    assert load_newest_snapshot(tmp_path / SNAPSHOT_DIR).zxid == ZXID


def test_a_file_that_cannot_be_written_is_a_failure_of_the_disk(tmp_path, chunks):
    (tmp_path / SNAPSHOT_DIR).write_text("no directory")
    with pytest.raises(StorageFailed):
        reader_with(tmp_path, 0).receive(b"".join(frames_for(chunks)))


def test_surplus_snapshots_are_purged(tmp_path, chunks):
    older = [snapshots.save(tmp_path / SNAPSHOT_DIR, zxid, 0, [b"chunk"]) for zxid in (1, 2)]
    (snapshot,) = reader_with(tmp_path, 0).receive(b"".join(frames_for(chunks)))
    with pytest.raises(SnapshotSaved):
        install(old_log(), tmp_path, snapshot)
    assert [path.exists() for path in older] == [False, True]


class Disconnectable(LimitedMemory):
    is_cut = False

    def detach_link_socket(self, stream, sockets):
        sock = super().detach_link_socket(stream, sockets)
        if self.is_cut:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
        return sock

    @contextmanager
    def cut(self, server):
        """Keep the server from having a link to its leader during the block."""
        self.is_cut = True
        server._network.close_link(server.replica.peer.role.link, "the test has cut it")
        yield
        self.is_cut = False


@pytest.mark.slow
async def test_a_follower_rejoins_through_restarts_without_a_pause_or_an_error(tmp_path, caplog):
    """The leader keeps its log from the first snapshot on, and counts on little room in the follower."""
    caplog.set_level(logging.INFO)
    members = {member_id: Member(HOST, *free_ports(2)) for member_id in (1, 2)}

    def supervisor_of(member_id, environment):
        config = Config(
            client_port=free_port(),
            client_port_address=HOST,
            data_dir=tmp_path / str(member_id),
            members=members,
            my_id=member_id,
            groups={1: frozenset(members)},
            weights={1: 1, 2: 0},  # The first member needs no other.
            db_autocreate=True,
            autopurge_snap_retain_count=1000,
        )
        return Supervisor(config, environment, Backoff(3600, 3600), OperatorHooks)

    def serves(supervisor):
        server = supervisor.server
        return server is not None and server.has_recovered and server.replica.serving

    network = Disconnectable()
    leader = supervisor_of(1, LimitedMemory(limit=64 * MIB))
    follower = supervisor_of(2, network)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leader.run)
        nursery.start_soon(follower.run)
        await until(lambda: serves(leader) and serves(follower))
        async with coord.connect(f"{HOST}:{leader.config.client_port}") as zk:
            await zk.create("/a")
            for restarts in (1, 2):  # A backoff would begin with the second one.
                await until(lambda: "/a" in follower.server.replica.machine.tree.nodes)
                stopped = follower.server
                with time_limit("the writes end"), network.cut(follower.server):
                    for _ in range(70):
                        stat = await zk.set("/a", bytes(MIB // 2))
                    await until(lambda: not leader.server.is_taking_snapshot)
                await until(lambda stopped=stopped: follower.server is not stopped and serves(follower))
                assert follower.server.replica.machine.tree.nodes["/a"].version == stat.version
                assert "/a" not in stopped.replica.machine.tree.nodes
                assert caplog.messages.count("this member is restarting") == restarts
        nursery.cancel_scope.cancel()
    assert "the missed log would not fit" in caplog.text
    assert not [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]
