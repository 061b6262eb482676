"""The recipes on a server that has run for years, where versions wrap around and sequence numbers run out.

A test cannot wait for billions of writes, so it sets the counters in the server's tree.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from operator import eq
from uuid import uuid4

import pytest
import trio

import coord
from coord import BadArguments, Client
from coord.limits import SEQUENCE_MAX
from coord.recipes.errors import BadRecord
from coord.recipes.kafka import records
from coord.recipes.kafka.damage import find_lost_states, mark_as_new
from coord.recipes.kafka.disks import read_replacements
from coord.recipes.timetables.worker import time_of_day
from coord.testing import EmbeddedServer, embedded_server
from coord.tools.locks.release import StillHeld, unlock
from coord.tools.subtrees.sequence_counters import counter_of
from coord.wire.records import Op
from recipes import (
    CURATOR,
    KAZOO,
    Barrier,
    BrokerInfo,
    BrokerRegistry,
    Cache,
    Counter,
    CyclicBarrier,
    Discovery,
    DoubleBarrier,
    Election,
    Lease,
    Lock,
    Once,
    Partitioner,
    Party,
    Queue,
    RateLimiter,
    ReadWriteLock,
    Semaphore,
    ServiceInstance,
    Timetable,
    TopicPartition,
    Topics,
    watch_config,
)
from tests.integration.cli.recorder import Recorder
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, until_gone, until_led

PATH = "/old"
VERSION_MAX = 2**31 - 1
CVERSION_WRAP = 2**30
"""The number of creates at which cversion becomes negative, because it counts the deletes, too."""
ROUNDS = 6


class OldServer:
    def __init__(self, server: EmbeddedServer) -> None:
        assert server.server is not None
        self.hosts = server.connect_string
        self._tree = server.server.replica.machine.tree

    def age(self, path: str, **counters: int) -> None:
        """Set the znode's `version`, or the number of its children's `creates`."""
        node = self._tree.nodes[path]
        for name, value in counters.items():
            setattr(node, name, value)
        self._tree.response_cache.invalidate(node)

    def age_all(self, **counters: int) -> None:
        """Age every znode that outlives a session."""
        for path, node in self._tree.nodes.items():
            if not node.owner and not path.startswith("/zookeeper"):
                self.age(path, **counters)


@pytest.fixture
async def server() -> AsyncIterator[OldServer]:
    async with embedded_server(tick_time=1.0) as embedded:
        yield OldServer(embedded)


@pytest.fixture
def hosts(server: OldServer) -> str:
    return server.hosts


# -- every recipe across every wraparound -------------------------------------------------------------------

Rounds = Iterator[int]
"""Yields the numbers of the rounds, and ages the server after the first."""


async def together(*functions: Callable[[], Awaitable[object]]) -> None:
    async with trio.open_nursery() as nursery:
        for function in functions:
            nursery.start_soon(function)


async def contend(make, limit: int, zk: Client, rounds: Rounds) -> None:
    inside = []

    async def hold() -> None:
        async with make(zk):
            inside.append(None)
            await trio.sleep(0.1)
            assert len(inside) <= limit
            inside.pop()

    for _ in rounds:
        await together(hold, hold, hold)


async def count(zk: Client, rounds: Rounds) -> None:
    counter = Counter(zk, PATH)
    for number in rounds:
        await together(partial(counter.add, 1), partial(counter.add, 1))
        assert await counter.value() == 2 * (number + 1)


async def limit_rate(zk: Client, rounds: Rounds) -> None:
    limiter = RateLimiter(zk, PATH, 1, 2.0)
    start = trio.current_time()
    for number in rounds:
        await limiter.acquire()
        assert trio.current_time() - start >= 2 * number - 0.1


async def lease(zk: Client, rounds: Rounds) -> None:
    mine = Lease(zk, PATH, 3600, "me")
    for _ in rounds:
        assert await mine.take()
        assert not await Lease(zk, PATH, 3600, "other").take()
    await mine.release()
    assert await mine.current() is None


async def run_once(zk: Client, rounds: Rounds) -> None:
    done = []

    async def try_turn(number: int) -> None:
        async with Once(zk, PATH).turn(number) as grant:
            if grant:
                done.append(number)

    for number in rounds:
        await together(partial(try_turn, number), partial(try_turn, number))
    assert done == list(range(ROUNDS))


async def follow_timetable(zk: Client, rounds: Rounds) -> None:
    send, receive = trio.open_memory_channel(ROUNDS)
    async with trio.open_nursery() as nursery:
        for name in "ab":
            timetable = Timetable(zk, PATH, identifier=name, clock=time_of_day)
            timetable.add("report", send.send, every=2)
            nursery.start_soon(timetable.run)
        due = [(await receive.receive()).due for _ in rounds]
        nursery.cancel_scope.cancel()
    assert [(time - due[0]).total_seconds() for time in due] == list(range(0, 2 * ROUNDS, 2))


async def pass_barrier(zk: Client, rounds: Rounds) -> None:
    barrier = Barrier(zk, PATH)
    await barrier.close()
    for _ in rounds:
        await together(barrier.wait, barrier.open)
        await barrier.close()


async def pass_double_barrier(zk: Client, rounds: Rounds) -> None:
    events = []

    async def member(delay: float) -> None:
        await trio.sleep(delay)
        events.append("arrived")
        async with DoubleBarrier(zk, PATH, layout=KAZOO, count=2):
            await trio.sleep(delay)
            events.append("worked")
        events.append("left")

    for _ in rounds:
        await together(partial(member, 0), partial(member, 0.5))
    assert events == ["arrived", "arrived", "worked", "worked", "left", "left"] * ROUNDS


async def pass_cyclic_barrier(zk: Client, rounds: Rounds) -> None:
    events = []

    async def member(delay: float) -> None:
        async with CyclicBarrier(zk, PATH, count=2) as place:
            await trio.sleep(delay)
            events.append("worked")
            await place.wait()
            events.append("passed")

    for _ in rounds:
        await together(partial(member, 0), partial(member, 0.5))
    assert events == ["worked", "worked", "passed", "passed"] * ROUNDS


async def elect(zk: Client, rounds: Rounds) -> None:
    send, receive = trio.open_memory_channel(0)
    async with trio.open_nursery() as nursery:

        async def candidate(name: bytes) -> None:
            while True:
                async with Election(zk, PATH, data=name).lead():
                    await send.send(name)

        for name in (b"a", b"b"):
            nursery.start_soon(candidate, name)
        leaders = []
        for _ in rounds:
            await trio.sleep(0.1)
            leaders.append(await receive.receive())
        nursery.cancel_scope.cancel()
    assert leaders == leaders[:2] * (ROUNDS // 2)
    assert leaders[0] != leaders[1]


async def join_party(zk: Client, rounds: Rounds) -> None:
    party = Party(zk, PATH)
    async with party.join(b"stays"), party.watch() as changes:
        assert len(await anext(changes)) == 1
        for _ in rounds:
            async with party.join(b"visits"):
                assert len(await anext(changes)) == 2
            assert len(await anext(changes)) == 1


async def discover(zk: Client, rounds: Rounds) -> None:
    services = Discovery(zk, PATH)
    async with services.register(ServiceInstance("web", "a", 1)), services.watch("web") as changes:
        assert len(await anext(changes)) == 1
        for _ in rounds:
            async with services.register(ServiceInstance("web", "b", 1)):
                assert len(await anext(changes)) == 2
            assert len(await anext(changes)) == 1


async def partition(zk: Client, rounds: Rounds) -> None:
    send, receive = trio.open_memory_channel(0)

    async def work(item, _grant) -> None:
        await send.send(item)
        await trio.sleep_forever()

    for _ in rounds:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Partitioner(zk, PATH, items={"a", "b"}).run, work)
            assert {await receive.receive(), await receive.receive()} == {"a", "b"}
            nursery.cancel_scope.cancel()


async def follow_data(zk: Client, rounds: Rounds) -> None:
    await zk.create(PATH, b"-1")
    async with Cache(zk, PATH) as cache, watch_config(zk, PATH) as config:
        for number in rounds:
            await zk.set(PATH, str(number))
            await zk.create(f"{PATH}/{number}")
            await config.wait_value(partial(eq, number))
            await cache.until(lambda cache, number=number: len(cache.children(PATH)) == number + 1)
            assert int(cache[PATH].data) == number


async def consume(options: dict, delay: float, zk: Client, rounds: Rounds) -> None:
    """The consumers run all the time, so they remember the counters from before the wraparound."""
    send, receive = trio.open_memory_channel(0)
    producer = Queue(zk, PATH, **options)
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(Queue(zk, PATH, **options).run, lambda item: send.send(item.data))
        for number in rounds:
            await producer.put(str(number), delay=delay)
            assert int(await receive.receive()) == number
            await trio.sleep(0.1)
        assert await producer.size() == 0
        nursery.cancel_scope.cancel()


async def set_aside(zk: Client, rounds: Rounds) -> None:
    queue = Queue(zk, PATH)
    for number in rounds:
        await queue.put(str(number))
        async with queue.take() as item:
            await item.set_aside()
    assert await queue.put_back_all() == ROUNDS
    for number in range(ROUNDS):
        async with queue.take() as item:
            assert int(item.data) == number


async def lead_partitions(zk: Client, rounds: Rounds) -> None:
    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 1), broker(zk, 2):
        await topics.create("orders", {0: [1]})
        await until_led(topics, 1)
        for number in rounds:
            leader = 2 - number % 2
            await topics.reassign({ORDERS: [leader]})
            await until_led(topics, leader)
            await until_gone(zk, records.REASSIGN_PARTITIONS)
            await topics.create("brief", {0: [1]})
            await until_led(topics, 1, TopicPartition("brief", 0))
            await topics.delete("brief")
            await until_gone(zk, records.topic_path("brief"))


async def change_controller(zk: Client, rounds: Rounds) -> None:
    async with broker(zk, 1):
        for number in rounds:
            async with controlled(zk) as topics:
                await topics.create(f"t{number}", {0: [1]})
                state = await until_led(topics, 1, TopicPartition(f"t{number}", 0))
                assert state.controller_epoch == number + 1


RECIPES = {
    "Lock": partial(contend, lambda zk: Lock(zk, PATH), 1),
    "ReadWriteLock": partial(contend, lambda zk: ReadWriteLock(zk, PATH).write, 1),
    "Semaphore": partial(contend, lambda zk: Semaphore(zk, PATH, 2), 2),
    "Semaphore-curator": partial(contend, lambda zk: Semaphore(zk, PATH, 2, layout=CURATOR), 2),
    "Counter": count,
    "RateLimiter": limit_rate,
    "Lease": lease,
    "Once": run_once,
    "Timetable": follow_timetable,
    "Barrier": pass_barrier,
    "DoubleBarrier": pass_double_barrier,
    "CyclicBarrier": pass_cyclic_barrier,
    "Election": elect,
    "Party": join_party,
    "Discovery": discover,
    "Partitioner": partition,
    "Cache-and-config": follow_data,
    "Queue": partial(consume, {"layout": KAZOO}, 0),
    "Queue-curator": partial(consume, {"layout": CURATOR, "lock_path": "/locks"}, 0),
    "Queue-delayed": partial(consume, {"layout": KAZOO}, 0.5),
    "Queue-dead-letters": set_aside,
    "Topics": lead_partitions,
    "Controller": change_controller,
}
AGES = {
    "version-becomes-negative": {"version": VERSION_MAX - 1},
    "version-returns-to-0": {"version": -3},
    "version-is-any": {"version": -1},  # Apache ZooKeeper does not skip it, up to 3.9
    "cversion-becomes-negative": {"creates": CVERSION_WRAP - 2},
    "last-sequence-numbers": {"creates": SEQUENCE_MAX - 100},
}


@pytest.mark.slow
@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize("recipe", RECIPES)
async def test_a_recipe_continues(server: OldServer, zk: Client, recipe: str, age: str) -> None:
    def rounds() -> Rounds:
        yield 0
        server.age_all(**AGES[age])
        yield from range(1, ROUNDS)

    with time_limit(f"{recipe} has finished its rounds"):
        await RECIPES[recipe](zk, rounds())


# -- versions -----------------------------------------------------------------------------------------------

LAST_VERSIONS = [VERSION_MAX, -2]
"""The versions whose successor is not one higher."""


@pytest.mark.slow
@pytest.mark.parametrize("version", [VERSION_MAX, -(2**31), -2])
async def test_a_semaphore_notices_a_limit_that_is_lowered_at_the_last_moment(server, zk, version):
    async def acquire(client: Client) -> None:
        with pytest.raises(trio.TooSlowError):
            async with Semaphore(client, PATH, 2).acquire(timeout=5):
                pass

    async with (
        open_proxy(server.hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as slow,
        Semaphore(zk, PATH, 2),
        trio.open_nursery() as nursery,
    ):
        server.age(PATH, version=version)
        is_held = proxy.hold(Op.MULTI)
        nursery.start_soon(acquire, slow)
        await is_held.wait()
        await Semaphore(zk, PATH, None).set_limit(1)
        proxy.let_pass()


@pytest.mark.parametrize("version", LAST_VERSIONS)
async def test_unlock_restores_the_holders_data(server, zk, version):
    async with Lock(zk, PATH, b"host7") as grant:
        server.age(grant.path, version=version)
        with suppress(StillHeld):
            await unlock(zk, Recorder(), PATH)
        assert (await zk.get(grant.path))[0] == b"host7"


@pytest.mark.parametrize("version", LAST_VERSIONS)
async def test_an_item_is_consumed(server, zk, version):
    queue = Queue(zk, PATH)
    name = await queue.put(b"job")
    server.age(f"{PATH}/entries/{name}", version=version)
    async with queue.take(wait=False) as item:  # this ignores the backoff of the many tries
        await item.verify()
    assert await queue.size() == 0


@pytest.mark.slow
@pytest.mark.parametrize("version", LAST_VERSIONS)
async def test_a_topic_with_a_pending_move_is_deleted(server, zk, version, caplog):
    audit = TopicPartition("audit", 0)
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 3):
        for which in (audit, ORDERS):
            await topics.create(which.topic, {0: [1]})
            await until_led(topics, 1, which)
        await topics.reassign({ORDERS: [3], audit: [3]})
        await trio.sleep(1)
        server.age(records.REASSIGN_PARTITIONS, version=version)
        await topics.delete("orders")
        await until_gone(zk, records.topic_path("orders"))
    assert not [record for record in caplog.records if record.levelname in ("WARNING", "ERROR")]


async def test_a_replaced_disk_is_noticed(server, zk):
    async with broker(zk, 1, disk_id="first"):
        server.age(records.disk_path(1), version=VERSION_MAX)
    async with broker(zk, 1, disk_id="second"):
        assert list(await read_replacements(zk, "")) == [1]


async def test_a_lost_partition_is_told_from_a_new_one(server, zk):
    new = TopicPartition("orders", 1)
    await Topics(zk).create("orders", {0: [1]})
    await zk.ensure_path(records.partitions_path("orders"))
    server.age(records.partitions_path("orders"), creates=CVERSION_WRAP)
    await mark_as_new(zk, "", [new])
    assert await find_lost_states(zk, "", [ORDERS, new]) == {ORDERS}


@pytest.mark.parametrize("version", [VERSION_MAX - records.RESERVED_BROKER_ID_MAX, VERSION_MAX, -500])
async def test_no_invalid_or_reserved_broker_id_is_generated(server, zk, version):
    await zk.ensure_path(records.SEQUENCE_ID)
    server.age(records.SEQUENCE_ID, version=version)
    with pytest.raises(BadRecord, match="has no broker ids left"):
        async with BrokerRegistry(zk).register(BrokerInfo(None, [("PLAINTEXT", "127.0.0.1", 9092)])):
            pass


async def test_the_last_broker_id_is_generated(server, zk):
    await zk.ensure_path(records.SEQUENCE_ID)
    server.age(records.SEQUENCE_ID, version=VERSION_MAX - records.RESERVED_BROKER_ID_MAX - 1)
    async with BrokerRegistry(zk).register(BrokerInfo(None, [("PLAINTEXT", "127.0.0.1", 9092)])) as me:
        assert me.id == records.INT_MAX


# -- sequence numbers ---------------------------------------------------------------------------------------

NO_NUMBER_LEFT = "no sequence numbers left"


@pytest.mark.parametrize(
    "make",
    [
        lambda zk: Lock(zk, PATH),
        lambda zk: ReadWriteLock(zk, PATH).read,
        lambda zk: Election(zk, PATH).lead(),
        lambda zk: Semaphore(zk, PATH, 2),
        lambda zk: Semaphore(zk, PATH, 2, layout=CURATOR),
        lambda zk: Once(zk, PATH).turn(uuid4().hex),
    ],
    ids=["Lock", "ReadWriteLock", "Election", "Semaphore", "Semaphore-curator", "Once"],
)
async def test_a_contender_is_refused_without_a_sequence_number(server, zk, make):
    async with make(zk):
        server.age_all(creates=SEQUENCE_MAX + 1)
    with time_limit("the contender is refused"), pytest.raises(BadArguments, match=NO_NUMBER_LEFT):
        async with make(zk):
            pass


@pytest.mark.parametrize(("parent", "delay"), [("entries", 0), ("__delayed__", 1)])
async def test_a_queue_takes_its_last_item_and_refuses_the_next(server, zk, parent, delay):
    queue = Queue(zk, PATH)
    await queue.put(b"first", delay=delay)
    server.age(f"{PATH}/{parent}", creates=SEQUENCE_MAX)
    await queue.put(b"last", delay=delay)
    with pytest.raises(BadArguments, match=NO_NUMBER_LEFT):
        await queue.put(b"refused", delay=delay)
    for data in (b"first", b"last"):
        async with queue.take(timeout=10) as item:
            assert item.data == data
    await zk.delete(f"{PATH}/{parent}")  # the remedy
    await queue.put(b"again", delay=delay)
    async with queue.take(timeout=10) as item:
        assert item.data == b"again"


async def test_a_due_item_is_kept_if_the_entries_have_no_sequence_number(server, zk, caplog):
    queue = Queue(zk, PATH)
    await queue.put(b"job", delay=1)
    server.age(f"{PATH}/entries", creates=SEQUENCE_MAX + 1)
    with pytest.raises(trio.TooSlowError):
        async with queue.take(timeout=5):
            pass
    assert NO_NUMBER_LEFT in caplog.text
    assert len(await zk.children(f"{PATH}/__delayed__")) == 1


@pytest.mark.slow
@pytest.mark.parametrize("earlier_tries", [0, 1])
async def test_workers_continue_if_the_dead_letters_have_no_sequence_number(
    server, zk, caplog, earlier_tries
):
    queue = Queue(zk, PATH, tries=1)
    bad, _ = await queue.put_all([b"bad", b"good"])
    server.age(f"{PATH}/entries/{bad}", version=earlier_tries)
    await zk.create(f"{PATH}/aside")
    server.age(f"{PATH}/aside", creates=SEQUENCE_MAX + 1)

    async def work(item) -> None:
        if item.data == b"bad":
            raise ValueError("the job has failed")
        await trio.sleep(5)
        queue.stop()

    with time_limit("the good item is done"):
        await queue.run(work, concurrency=2)
    assert NO_NUMBER_LEFT in caplog.text
    assert await queue.size() == 1


async def test_a_queue_delivers_entries_with_negative_numbers(zk):
    """Apache ZooKeeper gives them to concurrent creates once its counter has stopped."""
    numbers = [SEQUENCE_MAX - 1, SEQUENCE_MAX, -(2**31), -(2**31) + 1]
    for number in numbers:
        await zk.create(f"{PATH}/entries/entry-100-{number:010d}", str(number), make_parents=True)
    queue = Queue(zk, PATH)
    taken = []
    for _ in numbers:
        async with queue.take(timeout=10) as item:
            taken.append(int(item.data))
    assert sorted(taken) == sorted(numbers)


@pytest.mark.parametrize("creates", [CVERSION_WRAP - 1, CVERSION_WRAP + 1, SEQUENCE_MAX])
async def test_an_export_finds_the_next_sequence_number(server, zk, creates):
    await zk.create(f"{PATH}/child", make_parents=True)
    server.age(PATH, creates=creates)
    assert counter_of(await zk.exists(PATH)) == creates


async def test_a_counter_that_an_old_zookeeper_has_wrapped_is_served(zk, server):
    await zk.create(PATH)
    server.age(PATH, creates=-2 * 10**9)
    assert (await zk.exists(PATH)).cversion == 2**32 - 4 * 10**9
    async with Lock(zk, PATH) as grant:
        assert grant.path.endswith("-2000000000")
