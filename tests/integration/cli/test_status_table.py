"""The rule of `coord status`: a healthy system has no line that reports a fault, and each fault has one.

Each row brings one recipe into a state, on coord's server and on Apache ZooKeeper.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from coord import CoordError
from coord.cli.topics.commands import describe
from coord.recipes.kafka import records
from coord.recipes.timetables.layout import Command, Cursor, JobState, RunRecord
from recipes import (
    CURATOR,
    CURATOR_LATCH,
    KAZOO,
    CyclicBarrier,
    Discovery,
    DoubleBarrier,
    Election,
    Lease,
    Lock,
    Once,
    PartitionState,
    Party,
    Queue,
    RateLimiter,
    ReadWriteLock,
    Semaphore,
    ServiceInstance,
    TopicRecord,
)
from tests.integration.cli import test_status
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.status_lines import report
from tests.integration.cli.test_views import hold, want
from tests.support.stored_jobs import RUNNING_RUN, job_state
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker

zookeeper = test_status.zookeeper
other_server = test_status.other_server
hosts = test_status.hosts
zk = test_status.zk
tasks = test_status.tasks


def blocks(make_block, count):
    """`count` tasks try to enter ``make_block(zk)``, and stay inside."""

    async def set_up(zk, tasks):
        for _ in range(count):
            tasks.start_soon(want, partial(make_block, zk))

    return set_up


def calls(*steps):
    """Await each ``step(zk)`` in turn."""

    async def set_up(zk, tasks):
        for step in steps:
            await step(zk)

    return set_up


def job(*, is_locked=False, **fields):
    async def set_up(zk, tasks):
        await zk.create("/jobs/a/timetable", job_state(**fields), make_parents=True)
        if is_locked:
            await zk.create("/jobs/a/timetable/running", ephemeral=True)

    return set_up


def cluster(live, *, isr=None, controller="ephemeral", has_epoch=True, minimum=1, znodes=None):
    """The brokers `live` are registered. With `isr`, the brokers 1 and 2 have a topic, and the first of `isr`
    leads it. No controller runs, so the znodes stay as they are."""

    async def set_up(zk, tasks):
        create = partial(zk.create, make_parents=True)
        await create(records.BROKERS)
        for broker_id in live:
            await tasks.start(
                hold, partial(broker, zk, broker_id, disk_id=str(broker_id), min_in_sync=minimum)
            )
        if controller:
            await create(
                records.CONTROLLER, b'{"version":1,"brokerid":1}', ephemeral=controller == "ephemeral"
            )
        if has_epoch:
            await create(records.CONTROLLER_EPOCH, b"1")
        if isr:
            await create(records.topic_path("orders"), records.encode_topic(TopicRecord({0: (1, 2)})))
            await create(records.state_path(*ORDERS), records.encode_state(PartitionState(isr[0], 0, 1, isr)))
        for path, data in (znodes or {}).items():
            await create(path, data)

    return set_up


def move_to(*replicas):
    return {records.REASSIGN_PARTITIONS: records.encode_reassignment({ORDERS: replicas})}


def an_hour_ago():
    return datetime.now(UTC) - timedelta(hours=1)


def curator_queue(zk):
    return Queue(zk, "/q", layout=CURATOR, lock_path="/held", tries=1)


async def finish(block):
    async with block:
        pass


async def consume_item(zk):
    await Queue(zk, "/q").put("item")
    await finish(Queue(zk, "/q").take())


async def hold_item(zk, tasks):
    await Queue(zk, "/q").put("item")
    await tasks.start(hold, Queue(zk, "/q").take)


async def throttle(zk, tasks):
    limiter = RateLimiter(zk, "/r", 1, 3600)
    await limiter.acquire()
    tasks.start_soon(limiter.acquire)


async def break_barrier(zk):
    with suppress(ZeroDivisionError, CoordError):
        async with CyclicBarrier(zk, "/b", 1):
            raise ZeroDivisionError


async def store_impossible_time(zk):
    state = JobState(schedules={"every 60": Cursor(10**18)})
    await zk.create("/jobs/a/timetable", state.encode(), make_parents=True)


HEALTHY = {
    "a held lock": ("held", blocks(lambda zk: Lock(zk, "/l").acquire(), 1)),
    "a contended lock": ("waiting", blocks(lambda zk: Lock(zk, "/l").acquire(), 3)),
    "several readers": ("held", blocks(lambda zk: ReadWriteLock(zk, "/l").read.acquire(), 3)),
    "a lone leader": ("held", blocks(lambda zk: Election(zk, "/e").lead(), 1)),
    "an election with a standby": ("waiting", blocks(lambda zk: Election(zk, "/e").lead(), 2)),
    "a latch with a standby": (
        "waiting",
        blocks(lambda zk: Election(zk, "/e", layout=CURATOR_LATCH).lead(), 2),
    ),
    "a used semaphore": ("held", blocks(lambda zk: Semaphore(zk, "/s", 2).acquire(), 1)),
    "a full semaphore": ("waiting", blocks(lambda zk: Semaphore(zk, "/s", 2).acquire(), 3)),
    "Curator's semaphore": (
        "waiting",
        blocks(lambda zk: Semaphore(zk, "/s", 2, layout=CURATOR).acquire(), 3),
    ),
    "a held lease": ("held", calls(lambda zk: Lease(zk, "/l", 3600, "ann").take())),
    "an ended lease": ("idle", calls(lambda zk: Lease(zk, "/l", 1, "ann", clock=an_hour_ago).take())),
    "a used limiter": ("in use", calls(lambda zk: RateLimiter(zk, "/r", 2, 3600).acquire())),
    "a full limiter": ("waiting", throttle),
    "a paused limiter": ("paused", calls(lambda zk: RateLimiter(zk, "/r", 2, 1).pause(3600))),
    "a forming group": ("waiting", blocks(lambda zk: CyclicBarrier(zk, "/b", 3), 2)),
    "a running group": ("running", blocks(lambda zk: CyclicBarrier(zk, "/b", 2), 2)),
    "a finished group": ("idle", calls(lambda zk: finish(CyclicBarrier(zk, "/b", 1)))),
    "a filling double barrier": ("waiting", blocks(lambda zk: DoubleBarrier(zk, "/d", 2, layout=KAZOO), 1)),
    "a full double barrier": ("running", blocks(lambda zk: DoubleBarrier(zk, "/d", 2, layout=KAZOO), 2)),
    "a waiting item": ("waiting", calls(lambda zk: Queue(zk, "/q").put("item"))),
    "a waiting item of Curator": ("waiting", calls(lambda zk: curator_queue(zk).put("item"))),
    "a delayed item": ("in use", calls(lambda zk: Queue(zk, "/q").put("item", delay=3600))),
    "a held item": ("in use", hold_item),
    "a drained queue": ("idle", calls(consume_item)),
    "a party": ("in use", blocks(lambda zk: Party(zk, "/p", layout=KAZOO).join("ann"), 1)),
    "a service": ("in use", blocks(lambda zk: Discovery(zk, "/s").register(ServiceInstance("web")), 2)),
    "an idle job": ("idle", job()),
    "a running job": ("running", job(run=RUNNING_RUN, is_locked=True)),
    "a long run": ("running", job(run=RUNNING_RUN, is_locked=True, is_overdue=True)),
    "a paused job": ("paused", job(paused=Command("ann", 0))),
    "a long pause": ("paused", job(paused=Command("ann", 0), is_overdue=True)),
    "a running turn": ("running", blocks(lambda zk: Once(zk, "/o").turn("v1"), 1)),
    "a contended turn": ("waiting", blocks(lambda zk: Once(zk, "/o").turn("v1"), 2)),
    "a finished turn": ("idle", calls(lambda zk: finish(Once(zk, "/o").turn("v1")))),
    "a registry without a controller": ("in use", cluster([1], controller=None, has_epoch=False)),
    "a stopped registry": ("in use", cluster([], controller=None)),
    "a controller without topics": ("in use", cluster([1])),
    "a cluster": ("in use", cluster([1, 2], isr=(1, 2), minimum=2)),
    "a persistent controller": ("in use", cluster([1, 2], isr=(1, 2), controller="persistent")),
    "a move to a live broker": ("in use", cluster([1, 2, 3], isr=(1, 2), znodes=move_to(1, 3))),
}
"""The state of each row's only line, and its setup."""

FAULTY = {
    "a broken barrier": ("failed", "the last group broke: ", calls(break_barrier)),
    "a dead letter": (
        "failed",
        "1 dead letter",
        calls(lambda zk: test_status.set_aside(Queue(zk, "/q", tries=1))),
    ),
    "a dead letter of Curator": (
        "failed",
        "1 dead letter",
        calls(lambda zk: test_status.set_aside(curator_queue(zk))),
    ),
    "a failed run": ("failed", "boom", job(last=RunRecord(0, 60, outcome="failed", error="boom"))),
    "a dead worker": ("abandoned", "its lock is gone", job(run=RUNNING_RUN)),
    "a job without workers": ("not served", "not served since", job(is_overdue=True)),
    "an ignored request": ("not served", "run requested by bob", job(asked=Command("bob", 0))),
    "an impossible record": ("failed", "impossible value", calls(store_impossible_time)),
    "a lost controller": ("failed", "no controller; 1 broker", cluster([1], controller=None)),
    "topics without a controller": (
        "failed",
        "no controller; ",
        cluster([1, 2], isr=(1, 2), controller=None, has_epoch=False),
    ),
    "a dead leader": ("failed", "1 dead broker: 2; 1 partition offline", cluster([1], isr=(2,))),
    "a dead follower": ("failed", "1 dead broker: 2; 1 partition under-replicated", cluster([1], isr=(1,))),
    "a lagging follower": ("failed", "1 partition under-replicated", cluster([1, 2], isr=(1,))),
    "refused writes": (
        "failed",
        "1 dead broker: 2; 1 partition under-min-isr",
        cluster([1], isr=(1,), minimum=2),
    ),
    "an unreachable minimum": ("failed", "1 partition under-min-isr", cluster([1, 2], isr=(1, 2), minimum=3)),
    "a blocked move": (
        "failed",
        "1 dead broker: 3; 1 move waiting",
        cluster([1, 2], isr=(1, 2), znodes=move_to(1, 3)),
    ),
    "a damaged topic": (
        "failed",
        "damaged or failing: bad",
        cluster([1], znodes={records.topic_path("bad"): b"{"}),
    ),
    "a controller's error": (
        "failed",
        "damaged or failing: orders",
        cluster(
            [1, 2],
            isr=(1, 2),
            znodes={records.CONTROLLER_ERRORS: records.encode_errors({"orders": "refused"})},
        ),
    ),
}
"""The state of each row's only line, a part of its summary, and its setup."""


async def line_in_state(zk, state):
    lines = []

    async def has_state():
        lines[:] = (await report(zk)).lines
        return [line.state for line in lines] == [state]

    await until(has_state, lambda: f"the state {state!r}, but the lines are {lines}")
    return lines[0]


@pytest.mark.parametrize(("state", "set_up"), HEALTHY.values(), ids=HEALTHY)
async def test_a_healthy_recipe_reports_no_fault(zk, tasks, state, set_up):
    await set_up(zk, tasks)
    line = await line_in_state(zk, state)
    assert not line.is_fault
    if await zk.exists(records.topic_path("orders")):
        assert await describe(zk, Recorder(), "", None, []) == 0


@pytest.mark.parametrize(("state", "text", "set_up"), FAULTY.values(), ids=FAULTY)
async def test_a_fault_is_explained_above_a_line_that_waits(zk, tasks, state, text, set_up):
    await set_up(zk, tasks)
    line = await line_in_state(zk, state)
    assert line.is_fault
    assert text in line.summary
    await Queue(zk, "/a").put("item")
    assert [line.state for line in (await report(zk)).lines] == [state, "waiting"]
