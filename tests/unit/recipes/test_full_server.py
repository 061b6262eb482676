"""What the recipes do on a server whose memory is full or exhausted."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

import coord
from coord.recipes.timetables.run import JobZnode
from coord.wire.records import Op
from recipes import (
    Election,
    Lease,
    Lock,
    Once,
    OutcomeUnknown,
    Queue,
    ReadWriteLock,
    RunRecord,
    Semaphore,
    Timetable,
)
from tests.support.full_servers import AVAILABLE, EXHAUSTED, FULL, SHORT, fillable_server
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.timetables.workers import working


@pytest.fixture
async def server():
    async with fillable_server() as server:
        yield server


@pytest.fixture
async def hosts(server):
    return server.hosts


# -- locks --------------------------------------------------------------------------------------------


@asynccontextmanager
async def leased(zk, path):
    lease = Lease(zk, path, 10, "me")
    assert await lease.take()
    yield
    await lease.release()


HOLDS = {
    "Lock": Lock,
    "read lock": lambda zk, path: ReadWriteLock(zk, path).read,
    "write lock": lambda zk, path: ReadWriteLock(zk, path).write,
    "Semaphore": lambda zk, path: Semaphore(zk, path, 2),
    "Election": lambda zk, path: Election(zk, path).lead(),
    "Lease": leased,
}


@pytest.mark.parametrize("name", HOLDS)
@pytest.mark.parametrize("path", ["/app/lock", "/app/locks/deep/lock"])
@pytest.mark.parametrize("idle_seconds", [0, 300], ids=["existing", "after the deletion of containers"])
async def test_a_lock_that_was_used_before_works(server, zk, name, path, idle_seconds):
    async with HOLDS[name](zk, path):
        pass
    await trio.sleep(idle_seconds)
    server.use(FULL)
    async with coord.connect(server.hosts) as newcomer:
        for client in zk, newcomer:
            async with HOLDS[name](client, path):
                pass


async def test_a_lock_stays_held_on_an_exhausted_server_and_passes_to_its_waiter(server, zk):
    async def wait_for_lock():
        async with coord.connect(server.hosts) as other, Lock(other, "/lock"):
            pass

    async with trio.open_nursery() as nursery, Lock(zk, "/lock") as grant:
        nursery.start_soon(wait_for_lock)
        await until(lambda: len(server.replica.machine.tree.ephemerals) == 2)
        server.use(EXHAUSTED)
        await trio.sleep(100)
        await grant.verify()
    with pytest.raises(coord.QuotaExceeded, match="exhausted"):
        async with Lock(zk, "/lock"):
            pass


# -- queues -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("outcome", ["consumed", "with writes", "retried", "set aside", "out of tries"])
async def test_consumers_drain_a_queue(server, zk, outcome):
    queue = Queue(zk, "/q", tries=2)
    for _ in range(3):
        await queue.put(bytes(5000))
    await queue.put(b"late", delay=5)
    server.use(FULL)

    async def work(item):
        server.refill()
        if outcome == "with writes":
            async with item.consume() as writes:
                writes.create("/result-", bytes(10_000), sequential=True)
        elif outcome == "set aside":
            await item.set_aside()
        elif outcome == "out of tries" or (outcome == "retried" and item.tries == 1):
            raise ValueError("the work has failed")

    async def is_empty():
        return await queue.size() == 0

    async with trio.open_nursery() as nursery:
        nursery.start_soon(queue.run, work)
        await until(is_empty, interval=0.5)
        queue.stop()
    assert len(await queue.aside()) == (4 if outcome in ("set aside", "out of tries") else 0)


@pytest.mark.parametrize("share", [FULL, EXHAUSTED])
async def test_an_idle_consumer_keeps_waiting(server, zk, share):
    queue = Queue(zk, "/q")
    first = await queue.put(b"first")
    await zk.delete(f"/q/entries/{first}")

    async def take():
        async with queue.take() as item:
            assert item.data == b"second"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(take)
        await trio.sleep(5)
        server.use(share)
        async with zk.transaction() as transaction:  # The consumer wakes up in vain, and joins a wait queue.
            transaction.create("/q/entries/wake")
            transaction.delete("/q/entries/wake")
        await trio.sleep(5)
        server.use(AVAILABLE)
        await queue.put(b"second")


async def test_a_consumer_keeps_its_item_until_its_result_fits(server, zk, caplog):
    queue = Queue(zk, "/q")
    await queue.put(b"work")

    async def make_room():
        await until(lambda: "cannot record the consumption" in caplog.text, "the refusal is logged")
        server.use(AVAILABLE)

    async with queue.take() as item, trio.open_nursery() as nursery:
        server.use(EXHAUSTED)
        nursery.start_soon(make_room)
        async with item.consume() as transaction:
            transaction.create("/result", bytes(20_000))
    assert await zk.exists("/result")
    assert await queue.size() == 0


async def test_a_refusal_after_a_lost_reply_leaves_the_outcome_of_a_put_unknown(server, zk):
    await Queue(zk, "/q").put(b"first")

    async def fill_and_reopen():
        await until(lambda: len(server.replica.machine.tree.nodes) > znodes, "the item is put")
        server.use(FULL)
        proxy.reopen()

    async with open_proxy(server.hosts) as proxy, coord.connect(proxy.hosts) as producer:
        znodes = len(server.replica.machine.tree.nodes)
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fill_and_reopen)
            with pytest.raises(OutcomeUnknown):
                await Queue(producer, "/q").put(b"second", at_least_once=True)
        with pytest.raises(coord.QuotaExceeded):
            await Queue(producer, "/q").put(b"third", at_least_once=True)
    assert await Queue(zk, "/q").size() == 2


async def test_a_worker_names_the_memory_and_not_a_quota(server, zk, caplog):
    queue = Queue(zk, "/q")
    await queue.put(b"item")
    server.use(EXHAUSTED)

    async def work(item):
        queue.stop()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(queue.run, work)
        await until(lambda: "cannot take an item" in caplog.text)
        server.use(FULL)
    [line] = [line for line in caplog.messages if "cannot take an item" in line]
    assert "memory is exhausted" in line
    assert "set the quota" not in line


# -- jobs ---------------------------------------------------------------------------------------------


async def use_reserve(server, zk):
    """Leave no room for fenced transactions, although locks still work."""
    server.use(SHORT)
    with suppress(coord.QuotaExceeded):
        while True:
            async with zk.transaction() as transaction:
                transaction.check("/zookeeper", 0)
                transaction.create("/filler-", bytes(100_000), sequential=True)


async def fill(server, zk):
    server.use(FULL)


async def exhaust(server, zk):
    server.use(EXHAUSTED)


async def make_room_later(server):
    await trio.sleep(20)
    server.use(AVAILABLE)


@pytest.mark.parametrize("shortage", [fill, use_reserve, exhaust])
async def test_once_does_not_repeat_a_finished_turn(server, zk, shortage, caplog):
    once = Once(zk, "/job")
    async with trio.open_nursery() as nursery:
        async with once.turn("monday") as grant:
            assert grant
            await shortage(server, zk)
            nursery.start_soon(make_room_later, server)
        async with once.turn("monday") as grant:
            assert grant is None
    assert caplog.text.count("cannot record the finished turn") == (shortage is not fill)


@pytest.mark.parametrize("shortage", [fill, use_reserve, exhaust])
async def test_a_run_that_has_begun_is_recorded(server, zk, shortage):
    runs = []

    async def work(run):
        runs.append(run)
        await shortage(server, zk)

    timetables = [Timetable(zk, "/jobs") for _ in range(2)]
    for timetable in timetables:
        timetable.add("report", work, every=10**9, tries=2)
    async with working(*timetables):
        await timetable.start("report")
        await until(lambda: runs)
        await make_room_later(server)
        await trio.sleep(2)
        assert [record.outcome for record in await timetable.history("report")] == ["done"]
    assert len(runs) == 1


async def test_a_result_is_recorded_without_the_lock(server, zk):
    znode = JobZnode(zk, "/jobs/report", None)
    await znode.read()
    server.use(FULL)
    record = RunRecord(1, 60, outcome="done")
    assert await znode.write(None, znode.state, record) == []
    assert await znode.record(1) == record


async def test_a_timetable_that_cannot_start_a_run_logs_why_and_continues(server, zk, caplog):
    runs = []

    async def work(run):
        runs.append(run)

    timetable = Timetable(zk, "/jobs")
    timetable.add("report", work, every=60)
    async with working(timetable):
        server.use(EXHAUSTED)
        runs.clear()
        received = server.replica.stats.received
        await trio.sleep(300)
        assert server.replica.stats.received - received < 200
        assert not runs
        server.use(FULL)
        await trio.sleep(130)
        assert runs
    [line] = [line for line in caplog.messages if "cannot start /jobs/report" in line]
    assert "memory is exhausted" in line
