"""Programs that pass arguments to locks, elections, barriers, queues and timetables."""

from __future__ import annotations

import trio

from coord import Loss
from coord.recipes import (
    KAZOO,
    Barrier,
    CyclicBarrier,
    DoubleBarrier,
    Election,
    Lock,
    Queue,
    ReadWriteLock,
    Semaphore,
    Timetable,
    with_lock,
)
from coord.recipes.base.wall_time import unix_time
from tests.unit.recipes.arguments.scene import ACL, CLIENT, PlannedFailure, program, with_scene

RECIPE = {"zk": CLIENT, "path": "/p", "acl": ACL}
CONTENDER = {**RECIPE, "data": b"x", "policy": Loss.IMMEDIATE}

# -- locks --------------------------------------------------------------------------------------------

LOCK = {**CONTENDER, "layout": KAZOO, "strict": False, "timeout": 5.0}


def lock_options(given):
    return {name: getattr(given, name) for name in LOCK}


async def take_the_lock(zk):
    async with Lock(zk, "/p"):
        pass


async def use_lock(scene, lock):
    """Hold `lock` while the connection breaks, and wait for it in a later session."""
    await scene.hold_during_disconnection(lock.acquire())
    await scene.expire_session(scene.zk)
    await scene.enter(Lock(scene.zk, "/p"), seconds=2)
    async with lock as grant:
        await scene.note_data(grant.path)


@program(take_the_lock, **LOCK, reentrant=False, wait_for_release=True)
async def lock(scene, given):
    lock = Lock(**lock_options(given), reentrant=given.reentrant, wait_for_release=given.wait_for_release)
    await use_lock(scene, lock)


@program(take_the_lock, **LOCK)
async def read_write_lock(scene, given):
    await use_lock(scene, ReadWriteLock(**lock_options(given)).write)


@program(take_the_lock, wait=True, hold_at_most=50.0, on_loss="raise", timeout=5.0)
async def acquire(scene, given):
    lock = Lock(scene.zk, "/p", policy=Loss.IMMEDIATE)
    block = lock.acquire(wait=given.wait, hold_at_most=given.hold_at_most, on_loss=given.on_loss)
    await scene.hold_during_disconnection(block)
    await scene.enter(lock, seconds=2)
    async with lock.acquire(timeout=given.timeout):
        scene.note("acquired")


@program(zk=CLIENT, path="/p/{key}", timeout=5.0, hold_at_most=50.0, key=7)
async def decorator(scene, given):
    @with_lock(given.zk, given.path, timeout=given.timeout, hold_at_most=given.hold_at_most)
    async def guarded(key):
        scene.note(await scene.zk.children("/p"))

    await guarded(given.key)


async def take_a_permit(zk):
    if await zk.exists("/p"):
        async with Semaphore(zk, "/p"):
            pass


@program(take_a_permit, **CONTENDER, limit=2, layout=KAZOO, permits=1, timeout=5.0, new_limit=3)
async def semaphore(scene, given):
    semaphore = Semaphore(
        given.zk, given.path, given.limit, given.data, layout=given.layout, policy=given.policy, acl=given.acl
    )
    await scene.hold_during_disconnection(semaphore.acquire(given.permits, timeout=given.timeout))
    await semaphore.set_limit(given.new_limit)
    await scene.note_data("/p")


# -- elections ----------------------------------------------------------------------------------------


async def lead_until_stopped(scene, grant):
    scene.note("leading")
    await grant.wait_stopping()
    await trio.sleep(1)
    scene.note("finished within the grace period")


async def list_candidates(zk):
    await Election(zk, "/p").contenders()


@program(list_candidates, **CONTENDER, layout=KAZOO, preferred=False, timeout=5.0, wait=True)
async def election(scene, given):
    election = Election(
        given.zk,
        given.path,
        given.data,
        layout=given.layout,
        policy=given.policy,
        acl=given.acl,
        preferred=given.preferred,
    )
    await scene.hold_during_disconnection(election.lead(timeout=given.timeout, wait=given.wait))
    await scene.expire_session(scene.zk)
    async with election.lead():
        scene.note([contender.data for contender in await election.contenders()])


@program(fn=with_scene(lead_until_stopped), pause=1.0, again=False, hold_at_most=50.0, grace=2.0)
async def run_election(scene, given):
    election = Election(scene.zk, "/p")
    await scene.start(
        election.run,
        given.fn,
        pause=given.pause,
        again=given.again,
        hold_at_most=given.hold_at_most,
        grace=given.grace,
    )
    await scene.expire_session(scene.zk)
    await trio.sleep(5)
    election.stop()
    await trio.sleep(3)


# -- barriers -----------------------------------------------------------------------------------------


@program(**RECIPE)
async def barrier(scene, given):
    barrier = Barrier(given.zk, given.path, acl=given.acl)
    await barrier.close()
    await scene.start(barrier.wait)
    scene.note(await barrier.closed())
    await barrier.open()


async def list_participants(zk):
    await DoubleBarrier(zk, "/p", 2, layout=KAZOO).participants()


@program(list_participants, **CONTENDER, count=2, name="a", timeout=5.0)
async def double_barrier(scene, given):
    async def take_part():
        async with DoubleBarrier(scene.zk, "/p", 2, layout=KAZOO):
            await trio.sleep(1)

    await scene.start(take_part)
    barrier = DoubleBarrier(
        given.zk,
        given.path,
        given.count,
        given.data,
        layout=KAZOO,
        name=given.name,
        policy=given.policy,
        acl=given.acl,
    )
    await scene.hold_during_disconnection(barrier.enter(timeout=given.timeout))


@program(**CONTENDER, count=1, timeout=5.0, wait_timeout=5.0)
async def cyclic_barrier(scene, given):
    barrier = CyclicBarrier(given.zk, given.path, given.count, given.data, policy=given.policy, acl=given.acl)
    member = await scene.enter(barrier.enter(timeout=given.timeout), seconds=1)
    await member.wait(timeout=given.wait_timeout)
    await trio.sleep(2)
    await scene.hold_during_disconnection(barrier)


# -- queues -------------------------------------------------------------------------------------------


async def process(scene, item):
    scene.note(item.data)
    if item.data == b"bad":
        raise PlannedFailure
    await trio.sleep(2)
    scene.note("processed", item.data)


async def inspect_queue(zk):
    queue = Queue(zk, "/p")
    await queue.status()
    await queue.pending()


@program(inspect_queue, **RECIPE, layout=KAZOO, tries=4, longest_delay=5.0)
async def queue(scene, given):
    queue = Queue(
        given.zk,
        given.path,
        layout=given.layout,
        acl=given.acl,
        tries=given.tries,
        longest_delay=given.longest_delay,
    )
    await queue.put(b"bad")
    await scene.start(queue.run, lambda item: process(scene, item))
    await trio.sleep(20)
    scene.note(len(await queue.aside()))


@program(inspect_queue, data=b"x", priority=5, delay=1.0, at_least_once=False, items=[b"y"], limit=5)
async def put(scene, given):
    queue = Queue(scene.zk, "/p")
    await queue.put(given.data, given.priority, delay=given.delay, at_least_once=given.at_least_once)
    await queue.put_all(given.items)
    scene.note(len(await queue.pending(given.limit)))
    await scene.start(queue.run, lambda item: process(scene, item))
    await trio.sleep(10)


@program(inspect_queue, fn=with_scene(process), concurrency=2, grace=5.0, hold_at_most=50.0)
async def run_queue(scene, given):
    queue = Queue(scene.zk, "/p")
    await queue.put_all([b"x"] * 3)
    await scene.start(
        queue.run, given.fn, concurrency=given.concurrency, grace=given.grace, hold_at_most=given.hold_at_most
    )
    await trio.sleep(1)
    queue.stop()
    await trio.sleep(3)
    scene.note(await queue.size())


# -- timetables ---------------------------------------------------------------------------------------


async def fail_once_and_overrun(scene, run):
    scene.note("attempt", run.attempt)
    if run.attempt == 1:
        raise PlannedFailure
    await trio.sleep(70)


async def pause_the_job(zk):
    if await zk.exists("/p/job/timetable"):
        await Timetable(zk, "/p").pause("job")


@program(
    pause_the_job,
    **RECIPE,
    identifier="worker",
    name="job",
    work=with_scene(fail_once_and_overrun),
    every=60.0,
    tries=2,
    overrun=1,
    missed=1,
    time_limit=100.0,
)
async def timetable(scene, given):
    """The second worker starts after some runs were missed."""
    await trio.sleep(61 - unix_time() % 60)  # The trace must not depend on the time of day.
    for _ in range(2):
        timetable = Timetable(given.zk, given.path, identifier=given.identifier, acl=given.acl)
        timetable.add(
            given.name,
            given.work,
            every=given.every,
            tries=given.tries,
            overrun=given.overrun,
            missed=given.missed,
            time_limit=given.time_limit,
        )
        await scene.start(timetable.run)
        await trio.sleep(110)
        timetable.stop()
        await trio.sleep(250)
    for job in await timetable.jobs():
        scene.note(job.name, [record.outcome for record in await timetable.history(job.name)])
