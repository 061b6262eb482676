"""Acquisition in all queued recipes: argument validation, self-deadlocks, long waits and early losses."""

from __future__ import annotations

import copy
import logging
import math
import pickle
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import OPEN_ACL, Client
from coord.testing import embedded_server
from recipes import (
    CURATOR,
    KAZOO,
    BrokerRegistry,
    Election,
    GrantLost,
    Lease,
    Lock,
    LockLost,
    MultiLock,
    Once,
    Queue,
    ReadWriteLock,
    Semaphore,
)
from tests.support.waiting import time_limit
from tests.unit.recipes.contenders import until_empty

PATH = "/held"

ACQUIRE = {
    "lock": lambda zk, **options: Lock(zk, PATH, **options).acquire,
    "writer": lambda zk, **options: ReadWriteLock(zk, PATH, **options).write.acquire,
    "semaphore": lambda zk, **options: Semaphore(zk, PATH, 1, **options).acquire,
    "election": lambda zk, **options: Election(zk, PATH, **options).lead,
    "multi lock": lambda zk, **options: MultiLock(Lock(zk, "/first"), Lock(zk, PATH, **options)).acquire,
}
every_recipe = pytest.mark.parametrize("recipe", ACQUIRE.values(), ids=ACQUIRE)


async def enter(block: Any) -> None:
    async with block:
        pass


# -- arguments -----------------------------------------------------------------------------------------


@every_recipe
async def test_bad_options_have_no_side_effect(zk: Client, recipe: Any) -> None:
    before = await zk.children("/")
    with pytest.raises(TypeError, match="data must be bytes or str, not int"):
        await enter(recipe(zk, data=7)())
    for timeout in (-2, math.nan):
        with pytest.raises(ValueError, match="timeout must be a non-negative"):
            await enter(recipe(zk)(timeout=timeout))
    assert await zk.children("/") == before


async def test_other_bad_arguments_have_no_side_effect(zk: Client) -> None:
    before = await zk.children("/")
    with pytest.raises(ValueError, match="on_loss must be 'raise' or 'move_on'"):
        await enter(Lock(zk, PATH).acquire(on_loss="Raise"))
    with pytest.raises(ValueError, match="hold_at_most must be greater than 0"):
        await enter(Lock(zk, PATH).acquire(hold_at_most=-1))
    with pytest.raises(ValueError, match="can never be acquired"):
        await enter(Semaphore(zk, PATH, 1).acquire(2))
    with pytest.raises(TypeError, match="requires a function, got None"):
        await Election(zk, PATH).run(None)
    with pytest.raises(ValueError, match="pause must be"):
        await Election(zk, PATH).run(enter, pause=-1)
    with pytest.raises(TypeError, match="must be a lock"):
        MultiLock([Lock(zk, PATH)])
    with pytest.raises(TypeError, match="holder must be a string"):
        Lease(zk, PATH, 60, b"host7")
    assert await zk.children("/") == before


@every_recipe
async def test_an_acl_is_iterated_once_and_data_may_be_any_buffer(zk: Client, recipe: Any) -> None:
    await enter(recipe(zk, acl=iter(OPEN_ACL), data=bytearray(b"host7"))())
    assert (await zk.get_acl(PATH))[0] == list(OPEN_ACL)


async def test_pickling_says_what_to_do(zk: Client) -> None:
    lock = Lock(zk, PATH)
    async with lock as grant:
        for local in (zk, lock, grant, MultiLock(lock), Election(zk, PATH), Semaphore(zk, "/other", 1)):
            with pytest.raises(TypeError, match="call `connect` in that process"):
                pickle.dumps(local)
    assert copy.copy(lock).path == PATH


async def test_a_pickled_layout_selects_the_same_znodes(zk: Client) -> None:
    async with Semaphore(zk, PATH, 1, layout=pickle.loads(pickle.dumps(KAZOO))) as permit:
        assert permit.path.rpartition("/")[0] == PATH


# -- self-deadlocks ------------------------------------------------------------------------------------


@every_recipe
async def test_a_task_does_not_wait_for_itself(zk: Client, recipe: Any) -> None:
    async with recipe(zk)():
        with pytest.raises(RuntimeError, match="this task already holds or is waiting for"):
            await enter(recipe(zk)())
    await enter(recipe(zk)())


@pytest.mark.sampled
@every_recipe
@pytest.mark.parametrize("offset", [-1, 0, 1])
async def test_a_deadline_counts_however_it_compares_with_that_of_a_grant(
    hosts: str, zk: Client, recipe: Any, offset: float
) -> None:
    async with coord.connect(hosts, timeout=4) as first, Lock(first, "/outer") as outer, recipe(first)():
        with trio.move_on_at(outer.valid_until + offset) as limit:
            await enter(recipe(zk)())
        assert limit.cancelled_caught


@every_recipe
async def test_the_deadlines_of_other_grants_do_not_bound_a_wait(hosts: str, zk: Client, recipe: Any) -> None:
    await Queue(zk, "/queue").put(b"item")
    async with (
        coord.connect(hosts, timeout=4) as other,
        Lock(other, "/outer"),
        Queue(zk, "/queue").take(),
        recipe(zk)(),
    ):
        with pytest.raises(RuntimeError, match="already holds"):
            await enter(recipe(zk)())


async def test_a_deadline_outside_a_shield_does_not_bound_a_wait(zk: Client) -> None:
    async with Lock(zk, PATH):
        with trio.move_on_after(5), trio.CancelScope(shield=True), pytest.raises(RuntimeError):
            await enter(Lock(zk, PATH))


@pytest.mark.parametrize(
    "make_acquire", [*ACQUIRE.values(), lambda zk: Once(zk, PATH, within=1, parallel=True).turn]
)
async def test_a_bounded_wait_through_the_same_object_is_not_refused(zk: Client, make_acquire: Any) -> None:
    acquire = make_acquire(zk)
    async with acquire():
        for timeout in (0, 0.5):
            with pytest.raises(trio.TooSlowError):
                await enter(acquire(timeout=timeout))
        with trio.move_on_after(0.5) as limit:
            await enter(acquire())
        assert limit.cancelled_caught


@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
async def test_permits_can_be_nested_up_to_the_limit(
    zk: Client, layout: Any, caplog: pytest.LogCaptureFixture
) -> None:
    permits = Semaphore(zk, PATH, 3, layout=layout)
    async with permits, Semaphore(zk, PATH, 3, layout=layout):
        with pytest.raises(RuntimeError, match="acquire all permits in one call"):
            await enter(permits.acquire(2))
        async with permits:
            assert not caplog.messages
            with pytest.raises(trio.TooSlowError):
                await enter(permits.acquire(timeout=1))
            assert f"{PATH} will never be granted" in caplog.text


async def test_nested_permits_use_the_current_limit(zk: Client) -> None:
    permits = Semaphore(zk, PATH, 1)
    async with permits:
        await Semaphore(zk, PATH).set_limit(2)
        async with permits:
            assert len(await permits.holders()) == 2


async def test_a_nested_permit_waits_for_other_tasks(zk: Client) -> None:
    permits = Semaphore(zk, PATH, 2)

    async def hold(task_status: trio.TaskStatus[None]) -> None:
        async with permits:
            task_status.started()
            await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        await nursery.start(hold)
        async with permits, permits:
            assert len(await permits.holders()) == 2


async def test_a_controller_does_not_wait_for_itself(zk: Client) -> None:
    async def campaign_again(term: object) -> None:
        await BrokerRegistry(zk).run_controller(2, enter)

    with pytest.raises(RuntimeError, match="already holds"):
        await BrokerRegistry(zk).run_controller(1, campaign_again)


async def test_a_downgraded_writer_counts_as_a_reader(zk: Client) -> None:
    rw, other = ReadWriteLock(zk, PATH), ReadWriteLock(zk, PATH)
    async with rw.write as grant, rw.downgrade(grant):
        await enter(other.read)
        with pytest.raises(RuntimeError, match="a read lock cannot be upgraded"):
            await enter(other.write)


# -- long waits ----------------------------------------------------------------------------------------


@pytest.mark.sampled
@every_recipe
@pytest.mark.parametrize("tick_time", [10.0])
@pytest.mark.usefixtures("autojump_clock")
async def test_each_long_wait_names_the_holder_once(
    zk: Client, recipe: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """The second waiter is not at the head of the queue, and waits inside another lock."""

    async def wait_inside_a_lock() -> None:
        async with Lock(zk, "/outer"):
            await enter(recipe(zk)())

    caplog.set_level(logging.INFO, "recipes")
    holder = ACQUIRE["semaphore" if recipe is ACQUIRE["semaphore"] else "lock"]
    async with trio.open_nursery() as nursery, holder(zk, data=b"host7")():
        nursery.start_soon(enter, holder(zk)())
        await trio.sleep(1)
        nursery.start_soon(wait_inside_a_lock)
        await trio.sleep(150)
    first, second = (record for record in caplog.records if record.name == "recipes")
    for record in (first, second):
        assert record.message.startswith(f"still waiting for {PATH}, held by session")
        assert "host7" in record.message
    assert second.levelno == (logging.INFO if recipe is ACQUIRE["election"] else logging.WARNING)


# -- losses before the block ---------------------------------------------------------------------------


class Stall(trio.abc.Instrument):
    """Calls `stall` after the current task has taken `steps` steps, as if the event loop were busy then."""

    def __init__(self, stall: Callable[[], None], steps: int) -> None:
        self.stall, self.steps, self.task = stall, steps, trio.lowlevel.current_task()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        if task is self.task:
            if self.steps == 0:
                self.stall()
            self.steps -= 1


@every_recipe
async def test_a_stalled_task_does_not_enter_with_a_lost_grant(
    autojump_clock: MockClock, recipe: Any
) -> None:
    async with embedded_server(tick_time=2.0) as server, coord.connect(server.connect_string) as zk:

        async def expire() -> None:
            with suppress(LookupError, ValueError):  # the session has already expired
                await server.expire_session(zk)

        def outlast_the_session() -> None:
            autojump_clock.jump(60)
            nursery.start_soon(expire)

        await enter(recipe(zk)())
        for steps in range(50):
            stall = Stall(outlast_the_session, steps)
            trio.lowlevel.add_instrument(stall)
            async with trio.open_nursery() as nursery:
                # A lock queues again, but a MultiLock may already be inside the block of its first lock.
                with suppress(LockLost if recipe is ACQUIRE["multi lock"] else ()):
                    async with recipe(zk)() as granted:
                        stall.task = None
                        grants = granted if isinstance(granted, tuple) else [granted]
                        assert not any(grant.lost for grant in grants)
            trio.lowlevel.remove_instrument(stall)
            if stall.steps >= 0:
                return
        pytest.fail("the task was not stalled at each of its steps")


async def test_a_hold_time_that_is_over_at_once_is_a_loss(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await trio.sleep(1)
        with pytest.raises(GrantLost, match="maximum hold time"):
            async with Lock(zk, PATH).acquire(hold_at_most=1e-300, on_loss="move_on"):
                pytest.fail("entered with a lost grant")
        await until_empty(zk, PATH)


async def test_a_grant_is_lost_before_its_client_asks_to_close_the_session(hosts: str) -> None:
    lost_in_state: list[coord.SessionState] = []

    async def hold(client: Client, task_status: trio.TaskStatus[None]) -> None:
        with suppress(LockLost):
            async with Lock(client, PATH):
                task_status.started()
                try:
                    await trio.sleep_forever()
                finally:
                    lost_in_state.append(client.session.state.value)

    with time_limit("the holder is cancelled"):
        async with trio.open_nursery() as nursery, coord.connect(hosts, timeout=30) as client:
            await nursery.start(hold, client)
    assert lost_in_state == [coord.SessionState.CONNECTED]
