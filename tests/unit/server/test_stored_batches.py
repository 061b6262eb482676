"""A start keeps only a share of its log in memory, and reads the rest again when it applies it."""

from __future__ import annotations

import math
import tracemalloc

import pytest
import trio

from coord.config import Config
from coord.replica.ephemeral_writes import are_ephemeral
from coord.replica.interfaces import StoredBatch
from coord.replica.replica import Replica
from coord.server.server import Server
from coord.server.startup.recovery import recover
from coord.server.startup.stored_batches import DECODED_SHARE
from coord.storage.files import StorageDamaged
from coord.storage.log import Log
from coord.wire.log_entry import Batch
from coord.wire.records import CreateSessionRequest, Op, SetDataRequest
from tests.support.memory_limits import MIB, LimitedMemory
from tests.support.servers import HOST
from tests.support.waiting import until
from tests.unit.storage.log_contents import SESSION, zxid

LIMIT = 8 * MIB


def write_log(directory, count, size, *, with_level=()):
    """Log a session and `count` rewrites of the root in three segments. Return the last batch's zxid."""
    journal = Log.open(directory / "coord/log")
    bodies = [SetDataRequest("/", bytes([number % 256]) * size, -1).encode() for number in range(count)]
    entries = [(Op.CREATE_SESSION, CreateSessionRequest(4000).encode())]
    entries += [(Op.SET_DATA, body) for body in bodies]
    for counter, (op, body) in enumerate(entries, start=1):
        batch = Batch(zxid(1, counter), 0, [(SESSION, 0, int(op), (), body)], int(counter in with_level))
        journal.append(batch.first_zxid, batch.last_zxid, batch.encode())
        if counter % (count // 3 + 1) == 0:
            journal.roll()
    journal.close()
    return batch.last_zxid


def replica_of(recovered):
    """Return a replica whose whole log is committed."""
    replica = Replica(Config(), recovered.peer, recovered.machine, recovered.history, secret=bytes(32))
    replica.peer.history.commit(replica.peer.history.logged)
    return replica


def apply_all(replica):
    """Return the number of iterations."""
    iterations = 0
    while replica.has_unapplied_commits:
        replica.scheduler.begin_applying()
        replica.apply_committed()
        iterations += 1
    return iterations


@pytest.mark.parametrize(("count", "size"), [(60, 100_000), pytest.param(9000, 4, marks=pytest.mark.slow)])
def test_the_log_takes_its_share_and_little_for_each_further_batch(tmp_path, count, size):
    write_log(tmp_path, count, size)
    tracemalloc.start()
    try:
        with recover(Config(data_dir=tmp_path), memory_limit=LIMIT) as recovered:
            used, _ = tracemalloc.get_traced_memory()
            assert isinstance(recovered.history[-1], StoredBatch)
    finally:
        tracemalloc.stop()
    assert used < 1.2 * LIMIT * DECODED_SHARE + 300 * count


def test_a_log_within_the_share_is_read_once(tmp_path):
    last = write_log(tmp_path, 9, 100_000)
    with recover(Config(data_dir=tmp_path), memory_limit=LIMIT) as recovered:
        for path in (tmp_path / "coord/log").glob("log.*"):
            path.write_bytes(b"")
        replica = replica_of(recovered)
        apply_all(replica)
    assert replica.machine.zxid == last


def test_the_first_batch_and_those_with_a_feature_level_stay_decoded(tmp_path):
    write_log(tmp_path, 5, 10, with_level=[4])
    with recover(Config(data_dir=tmp_path), memory_limit=0) as recovered:
        decoded = [batch.first_zxid for batch in recovered.history if isinstance(batch, Batch)]
    assert decoded == [zxid(1, 1), zxid(1, 4)]


def test_stored_batches_give_the_same_state_in_small_steps(tmp_path):
    write_log(tmp_path, 30, 100_000, with_level=[20])
    results = {}
    for limit in (LIMIT, math.inf):
        with recover(Config(data_dir=tmp_path), memory_limit=limit) as recovered:
            replica = replica_of(recovered)
            results[limit] = apply_all(replica), list(replica.machine.snapshot())
    iterations, state = results[LIMIT]
    assert state == results[math.inf][1]
    assert iterations >= 9, "the reads block the event loop, so each iteration has only a few"


def test_nothing_is_applied_after_a_record_that_was_damaged_during_the_start(tmp_path):
    write_log(tmp_path, 30, 100_000)
    with recover(Config(data_dir=tmp_path), memory_limit=LIMIT) as recovered:
        _, middle, _ = sorted((tmp_path / "coord/log").glob("log.*"))
        middle.write_bytes(middle.read_bytes().replace(bytes([15]) * 100, bytes(100), 1))
        replica = replica_of(recovered)
        for _ in ("now", "and in a later iteration"):
            with pytest.raises(StorageDamaged, match=middle.name):
                apply_all(replica)
            assert replica.machine.tree.nodes["/"].data[0] == 14


def test_a_local_server_defers_no_sync_behind_a_stored_batch(tmp_path):
    write_log(tmp_path, 1, 10)
    with recover(Config(data_dir=tmp_path), memory_limit=0) as recovered:
        session, stored = recovered.history
        recovered.machine.replay(session)
        assert not are_ephemeral(recovered.machine, [stored])


async def test_a_server_reads_its_log_again_under_its_own_limit(tmp_path):
    write_log(tmp_path, 200, 100_000)
    config = Config(data_dir=tmp_path, client_port=0, client_port_address=HOST)
    server = Server(config, LimitedMemory(limit=LIMIT))
    tracemalloc.start()
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run)
            await until(lambda: server.replica.serving)
            _, peak = tracemalloc.get_traced_memory()
            assert server.replica.machine.tree.nodes["/"].version == 200
            nursery.cancel_scope.cancel()
    finally:
        tracemalloc.stop()
    assert peak < LIMIT
