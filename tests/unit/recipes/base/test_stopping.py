"""Requests to stop an async function, in trio and asyncio (docs/design/stop_requests.md).

Virtual time passes only in `scene.advance`, so whatever `scene.wait` observes has happened at once.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import nullcontext
from datetime import timedelta
from functools import partial

import pytest
import trio

import recipes
from coord.recipes.base.stopping import POLL_SECONDS, REFUSALS_MAX
from coord.testing.scene import SESSION_SECONDS
from tests.conformance import adapters
from tests.conformance.scene import Scene, open_world
from tests.unit.recipes.async_service import GRACE, Service

REQUESTS = ["Election.stop", "Partitioner.stop", "move"]
LIMITS = {"timeout": ({"timeout": 60}, trio.TooSlowError), "no_wait": ({"wait": False}, trio.WouldBlock)}

each_request = pytest.mark.parametrize("kind", REQUESTS)
each_limit = pytest.mark.parametrize(("limit", "error"), LIMITS.values(), ids=LIMITS)


@pytest.fixture(scope="module")
def world():
    with open_world() as world:
        yield world


@pytest.fixture(params=["trio", "asyncio"])
def scene(world, request):
    with Scene(world, adapters.Lock, request.param) as scene:
        yield scene


@pytest.fixture
def kind():
    """The request of the tests that do not have it as a parameter."""
    return "Election.stop"


@pytest.fixture
def service(scene, kind):
    return Service(scene, kind)


# -- each request against each state of the function ----------------------------------------------------


@pytest.mark.sampled
@each_request
def test_a_function_that_is_idle_in_take_is_cancelled_at_once(service):
    service.start(lambda _: service.take())
    service.request()
    service.assert_ends("cancelled")


@each_request
def test_a_function_that_is_idle_in_wait_stopping_returns_at_once(service):
    async def function(grant):
        service.events.append(grant.stopping)
        service.events.append(await grant.wait_stopping())
        grant.ensure()
        await grant.verify()
        return "a result that `run` drops"

    service.start(function)
    service.request()
    service.assert_ends("returned")
    assert service.events[:2] == [False, True]


@pytest.mark.sampled
@each_request
def test_a_function_in_its_own_code_finishes_its_piece_of_work(service):
    async def function(grant):
        while not grant.stopping:
            await service.sleep(GRACE - 1)
            await service.zk.create(f"{service.scene.root}/record")

    service.start(function)
    service.request()
    service.advance(GRACE - 2)
    service.assert_running()
    service.advance(1.5)
    service.assert_ends("returned")
    assert "record" in service.children(service.scene.root)


@pytest.mark.sampled
@each_request
def test_a_plain_request_is_completed(service, scene):
    async def function(grant):
        await service.sleep(1)
        await service.zk.create(f"{scene.root}/record")

    service.start(function)
    held = scene.hold_request()
    service.advance(1.5)
    service.wait(held.is_set)
    if service.kind == "move":  # the member could not read the party behind the held request
        service.build(service.recipe.set_items, [])
    service.request()
    service.advance(GRACE - 1)
    service.assert_running()
    scene.release_request()
    service.assert_ends("returned")


@pytest.mark.sampled
@each_request
@pytest.mark.parametrize("is_released", [True, False])
def test_a_wait_for_a_busy_lock_lasts_until_the_period_ends(service, scene, is_released):
    async def hold():
        async with recipes.Lock(scene.world.zk, f"{scene.root}/busy"):
            await trio.sleep_forever()

    async def function(grant):
        async with service.api.Lock(service.zk, f"{scene.root}/busy"):
            pass

    holder = service.spawn(hold, as_peer=True)
    service.start(function)
    service.request()
    service.advance(GRACE - 1)
    service.assert_running()
    if is_released:
        holder.stop()
        service.assert_ends("returned")
    else:
        service.advance(1.5)
        service.assert_ends("cancelled", warnings=1)


@pytest.mark.sampled
@each_request
@pytest.mark.parametrize("state", ["never_checks", "wait_lost"])
def test_a_function_that_ignores_the_request_is_cancelled_when_the_period_ends(service, state):
    async def function(grant):
        while state == "never_checks":
            await service.zk.exists("/")
            await service.sleep(3)
        await grant.wait_lost()

    service.start(function)
    service.advance(2 * GRACE)  # the period starts at the request
    service.request()
    service.advance(GRACE - 1)
    service.assert_running()
    service.advance(1.5)
    service.assert_ends("cancelled", warnings=1)


# -- the period -----------------------------------------------------------------------------------------


@pytest.mark.sampled
@each_request
@pytest.mark.parametrize("grace", [None, 0])
def test_without_a_period_the_function_is_cancelled_at_once(service, grace):
    service.start(lambda _: service.sleep(), grace)
    service.request()
    service.assert_ends("cancelled")


def test_by_default_an_item_that_is_left_early_stays_in_the_queue(service):
    is_shutting_down = False

    async def function(grant):
        assert not grant.stopping
        async with service.queue.take():
            await service.sleep(1)
            if is_shutting_down:
                return
            service.events.append("the second half")

    service.put(b"a")
    service.start(function, grace=None)
    is_shutting_down = True
    service.request()
    service.advance(1.5)
    service.wait(lambda: service.actor.done)
    assert service.events == []
    assert service.drain() == {"a": 2}


def test_a_period_can_be_unlimited(service):
    service.start(lambda _: service.sleep(100), math.inf)
    service.request()
    service.advance(99)
    service.assert_running()
    service.advance(2)
    service.assert_ends("returned")


def test_without_a_request_run_returns_the_result_and_items_are_taken(service):
    async def function(grant):
        await service.take(2 * GRACE)
        return "result"

    service.put("1")
    service.start(function)
    service.advance(2 * GRACE + 1)
    service.wait(lambda: service.actor.done)
    assert service.results == ["result"]
    assert service.drain() == {}
    assert service.warnings == []


@pytest.mark.sampled
@each_request
def test_a_loss_ends_the_period_at_once(service, scene):
    service.start(lambda _: service.sleep())
    service.request()
    service.advance(1)  # the client now watches the znode
    scene.portal.call(scene.world.zk.delete, service.grants[0].path)
    service.wait(lambda: service.endings)
    service.assert_ends("cancelled", lost=True)


def test_stopping_is_true_after_a_loss(service, scene):
    service.start(lambda _: service.sleep())

    async def observe():
        service.events.append(await service.grants[0].wait_stopping())

    service.spawn(observe)
    scene.expire_session()
    scene.run_until(lambda: service.events, "the loss")
    assert service.events == [True]
    assert service.build(lambda: service.grants[0].stopping)


def test_wait_stopping_returns_false_if_the_block_ends_first(service):
    service.start(lambda _: service.sleep(1))

    async def observe():
        service.events.append(await service.grants[0].wait_stopping())

    service.spawn(observe)
    service.advance(2)
    service.wait(lambda: service.events)
    assert service.events == [False]


@pytest.mark.sampled
@each_request
@pytest.mark.parametrize("in_period", [True, False])
def test_cancelling_run_cancels_the_function_at_once(service, scene, in_period):
    service.start(lambda _: service.sleep())
    if in_period:
        service.request()
    service.actor.stop()
    scene.wait(lambda: service.actor.done, "the end of run")
    assert service.endings == [("cancelled", False)]
    assert service.results == []
    assert service.warnings == []


@pytest.mark.sampled
@pytest.mark.parametrize("cause", ["period", "run", "take"])
def test_the_warning_depends_on_the_cause_and_not_on_the_length_of_the_cleanup(service, scene, cause):
    async def function(grant):
        try:
            await (service.take() if cause == "take" else service.sleep())
        finally:
            with trio.CancelScope(shield=True) if service.is_trio else nullcontext():
                await service.sleep(GRACE + 5)

    service.start(function)
    service.request()
    if cause == "run":
        service.actor.stop()
        service.settle()
    service.advance(GRACE + 1)
    assert service.endings == []
    during_cleanup = [warning for warning in service.warnings if "grace period" in warning]
    scene.run_until(lambda: service.actor.done, "the end of run")
    assert [warning for warning in service.warnings if "grace period" in warning] == during_cleanup
    assert len(during_cleanup) == (1 if cause == "period" else 0)


@pytest.mark.parametrize("scene", ["trio"], indirect=True)
def test_a_function_that_blocks_the_loop_beyond_the_period_and_returns_causes_no_warning(service, scene):
    async def function(grant):
        await grant.wait_stopping()
        scene.world.clock.jump(GRACE + 1)

    service.start(function)
    service.request()
    service.assert_ends("returned")


@pytest.mark.parametrize("kind", REQUESTS[:2])
def test_a_second_request_does_not_change_the_period(service):
    service.start(lambda _: service.sleep())
    service.stop()
    service.advance(GRACE - 1)
    service.stop()
    service.assert_running()
    service.advance(1.5)
    service.assert_ends("cancelled", warnings=1)


@each_request
def test_an_error_in_the_period_is_raised(service, scene):
    async def function(grant):
        await grant.wait_stopping()
        raise KeyError("own")

    service.start(function)
    if service.kind == "move":
        service.join_peer()
    else:
        service.stop()
    scene.wait(lambda: service.actor.done, "the end of run")
    assert isinstance(service.actor.error, KeyError)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", REQUESTS[:2])
@pytest.mark.parametrize("grace", [-1, math.nan, timedelta(seconds=-1), "3"], ids=str)
def test_a_bad_period_is_refused_before_any_write(service, scene, grace):
    service.launch(lambda _: service.sleep(), grace=grace)
    scene.wait(lambda: service.actor.done, "the end of run")
    assert isinstance(service.actor.error, TypeError if grace == "3" else ValueError)
    assert grace == "3" or "grace must be at least 0" in str(service.actor.error)
    assert scene.znodes() == {}


# -- no new work ----------------------------------------------------------------------------------------


@pytest.mark.sampled
@each_request
def test_the_current_item_is_finished_and_a_ready_one_is_not_attempted(service):
    async def function(grant):
        while True:
            await service.take(2)

    service.put("1", "2")
    service.start(function)
    service.request()
    service.advance(3)
    service.assert_ends("cancelled")
    assert service.events[:2] == ["began 1", "finished 1"]
    assert service.drain() == {"2": 1}


@pytest.mark.slow
def test_a_claim_in_progress_is_refunded(scene):
    """The request arrives at each of the requests of `take`."""
    for index in range(20):
        service = Service(scene, "Election.stop")

        async def function(grant, service=service):
            await service.sleep(1)
            await service.take(math.inf)

        service.put("1")
        service.start(function)
        held = scene.hold_request(after=index)
        service.advance(1.5)
        service.wait(lambda: held.is_set() or service.events)  # noqa: B023  it is called in this iteration
        if service.events:
            break
        service.request()
        scene.release_request()
        service.assert_ends("cancelled")
        assert service.events == []
        assert service.drain() == {"1": 1}
        scene.reset()
    assert 1 < index < 19


@pytest.mark.parametrize("in_task", [False, True])
def test_a_take_inside_the_block_of_an_item_is_an_ordinary_call(service, in_task):
    async def function(grant):
        async with service.queue.take() as item:
            await grant.wait_stopping()
            await (service.with_tasks(partial(service.sleep, 0), service.take) if in_task else service.take())
            await item.consume().commit()
        await service.take()

    service.put("1", "2", "3")
    service.start(function)
    service.request()
    service.assert_ends("cancelled")
    assert service.events == ["began 2", "finished 2"]
    assert service.drain() == {"3": 1}


def test_a_pending_take_with_a_timeout_raises_at_once(service):
    async def function(grant):
        while not grant.stopping:
            await service.try_take(timeout=60)

    service.start(function)
    service.request()
    service.assert_ends("returned")
    assert service.events == [trio.TooSlowError]


@each_limit
def test_ten_limited_takes_raise_and_the_next_cancels(service, limit, error):
    async def function(grant):
        await grant.wait_stopping()
        while True:
            await service.try_take(**limit)

    service.put("1")
    service.start(function)
    service.request()
    service.wait(lambda: service.actor.done)
    assert service.endings == [("cancelled", False)]
    assert service.events == [error] * 10
    assert service.drain() == {"1": 1}
    (warning,) = service.warnings
    assert "kept calling take()" in warning


@pytest.mark.sampled
@each_request
@each_limit
def test_a_loop_over_many_queues_reaches_its_cleanup(service, scene, limit, error):
    paths = [f"{scene.root}/queue-{number}" for number in range(3 * REFUSALS_MAX)]
    queues = [service.build(service.api.Queue, service.zk, path) for path in paths]

    async def function(grant):
        await grant.wait_stopping()
        for queue in queues:
            with pytest.raises(error):
                async with queue.take(**limit):
                    pass

    service.start(function)
    service.request()
    service.assert_ends("returned")


def test_an_idle_function_is_cancelled_when_its_tasks_have_finished_their_items(service):
    async def take_later():
        await service.sleep(1)
        await service.take()

    service.put("1", "2")
    tasks = [partial(service.take, 4), partial(service.take, 6)]
    service.start(lambda _: service.with_tasks(take_later, *tasks))
    service.wait(lambda: len(service.events) == 2)
    service.advance(1.5)
    service.request()
    service.advance(3)
    service.assert_running()
    service.advance(2)
    service.assert_ends("cancelled")
    assert service.drain() == {}


@each_limit
def test_a_task_that_keeps_polling_gets_no_item_and_does_not_spin(service, limit, error):
    async def poll():
        await service.grants[0].wait_stopping()
        while True:
            await service.try_take(**limit)

    service.put("1")
    service.start(lambda _: service.with_tasks(service.sleep, poll))
    service.request()
    service.wait(lambda: len(service.events) == REFUSALS_MAX)
    service.settle()
    assert service.events == [error] * REFUSALS_MAX
    service.advance(1.5 * POLL_SECONDS)
    assert service.events == [error] * (REFUSALS_MAX + 1)
    service.advance(GRACE)
    service.assert_ends("cancelled", warnings=1)
    assert service.drain() == {"1": 1}


@pytest.mark.sampled
@each_request
def test_a_pool_of_polling_tasks_ends_with_its_last_item(service):
    async def poll():
        while not service.grants[0].stopping:
            await service.try_take(3, timeout=60)

    service.put("1", "2")
    service.start(lambda _: service.with_tasks(poll, *[poll] * 7))
    service.wait(lambda: len(service.events) == 2)
    service.settle()
    service.request()
    service.put("3")
    assert service.events.count(trio.TooSlowError) == 6
    service.assert_running()
    service.advance(3.5)
    service.assert_ends("returned")
    assert service.drain() == {"3": 1}


@pytest.mark.parametrize("in_task", [False, True])
def test_the_cleanup_of_a_cancelled_function_takes_items_only_in_its_own_task(service, in_task):
    async def function(grant):
        take = partial(service.try_take, wait=False)
        try:
            await service.sleep()
        finally:
            with trio.CancelScope(shield=True) if service.is_trio else nullcontext():
                await (service.with_tasks(partial(service.sleep, 0), take) if in_task else take())

    service.put("1")
    service.start(function)
    service.request()
    service.advance(GRACE + 1)
    service.assert_ends("cancelled", warnings=1)
    assert service.drain() == ({"1": 1} if in_task else {})


def test_an_idle_task_gets_no_item_and_does_not_cancel_its_siblings(service):
    async def enqueue():
        await service.sleep(GRACE - 1)
        await service.queue.put("1")

    service.start(lambda _: service.with_tasks(enqueue, service.take))
    service.request()
    service.advance(GRACE - 0.5)
    service.assert_running()
    service.advance(1)
    service.assert_ends("cancelled", warnings=1)
    assert service.events == []
    assert service.drain() == {"1": 1}


@pytest.mark.sampled
@each_request
@pytest.mark.parametrize("in_task", [False, True])
def test_an_early_timeout_that_is_not_caught_does_not_fail_run(service, in_task):
    take = partial(service.take, timeout=60)
    service.start(lambda _: service.with_tasks(service.sleep, take) if in_task else take())
    service.request()
    service.assert_ends("failed")


def test_a_real_timeout_fails_run(service, scene):
    service.start(lambda _: service.take(timeout=1))
    scene.run_until(lambda: service.actor.done, "the end of run")
    assert isinstance(service.actor.error, trio.TooSlowError)


def test_a_task_that_outlives_the_function_takes_items_again(service):
    async def function(grant):
        if service.is_trio:
            nurseries[0].start_soon(service.take)
        else:
            tasks.append(asyncio.create_task(service.take()))
        await service.sleep(2)

    async def keep_nursery():
        async with trio.open_nursery() as nursery:
            nurseries.append(nursery)
            await trio.sleep_forever()

    nurseries = []
    tasks = []
    service.spawn(keep_nursery, as_peer=True)
    service.start(function)
    service.request()
    service.put("1")
    assert service.events == []
    service.advance(3)
    service.wait(lambda: service.events == ["began 1", "finished 1"])
    service.assert_ends("returned")


def test_a_take_outside_the_function_is_not_affected(service):
    service.start(lambda _: service.sleep())
    service.spawn(service.take)
    service.request()
    service.put("1")
    service.wait(lambda: service.events == ["began 1", "finished 1"])
    service.assert_running()


# -- the partitioner ------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["Partitioner.stop"])
class TestPartitioner:
    def assert_returns_without_work(self, service):
        service.stop()
        service.wait(lambda: service.actor.done)
        assert service.results == [None]
        assert service.grants == []
        assert service.scene.ephemerals(service.scene.session_id) == []

    def test_each_item_is_released_when_its_worker_returns_and_the_member_leaves_last(self, service, scene):
        async def work(grant):
            await grant.wait_stopping()
            await service.sleep(5 if "/locks/b/" in grant.path else 0)

        service.use_items(["a", "b"])
        service.start(work)
        service.wait(lambda: len(service.grants) == 2)
        service.stop()
        service.wait(lambda: not service.children(f"{scene.path}/locks/a"))
        assert len(service.children(f"{scene.path}/locks/b")) == 1
        assert len(service.children(f"{scene.path}/party")) == 1
        service.advance(6)
        service.wait(lambda: service.actor.done)
        assert scene.ephemerals(scene.session_id) == []
        assert service.endings == [("returned", False)] * 2

    def test_a_worker_that_has_returned_does_not_delay_the_stop(self, service):
        service.start(lambda _: service.sleep(0))
        service.stop()
        service.assert_ends("returned")

    def test_an_item_that_moves_away_and_back_gets_a_new_worker_after_the_old_one(self, service, scene):
        async def work(grant):
            await grant.wait_stopping()
            await service.sleep(5)

        service.start(work)
        peer = service.join_peer()
        service.wait(lambda: service.build(lambda: service.grants[0].stopping))
        peer.stop()
        service.wait(lambda: peer.done)
        service.advance(4)
        service.assert_running()
        assert len(service.grants) == 1
        service.advance(2)
        service.wait(lambda: len(service.grants) == 2)
        service.advance(2 * GRACE)
        assert not service.build(lambda: service.grants[1].stopping)
        assert service.endings == [("returned", False)]
        assert service.warnings == []

    def test_no_worker_starts_after_stop(self, service):
        service.start(lambda _: service.sleep(5))
        service.stop()
        service.build(service.recipe.set_items, ["a", "b"])
        service.advance(6)
        service.assert_ends("returned")

    def test_stop_before_run(self, service, scene):
        service.stop()
        service.launch(lambda _: service.sleep(), grace=GRACE)
        self.assert_returns_without_work(service)
        assert scene.znodes() == {}

    def test_stop_while_the_group_settles(self, service, scene):
        service.use_items(["a"], settle=60)
        service.launch(lambda _: service.sleep(), grace=GRACE)
        service.wait(lambda: scene.ephemerals(scene.session_id))
        self.assert_returns_without_work(service)

    def test_stop_while_waiting_for_a_lock(self, service, scene):
        async def hold():
            async with recipes.Lock(scene.world.zk, service.lock_path):
                await trio.sleep_forever()

        service.spawn(hold, as_peer=True)
        service.launch(lambda _: service.sleep(), grace=GRACE)
        service.wait(lambda: len(service.children(service.lock_path)) == 2)
        self.assert_returns_without_work(service)

    def test_stop_before_a_server_is_reached(self, service, scene):
        scene.disconnect()
        service.settle()
        service.launch(lambda _: service.sleep(), grace=GRACE)
        self.assert_returns_without_work(service)

    def test_stop_in_an_outage_returns_and_releases_after_the_reconnect(self, service, scene):
        service.start(lambda grant: grant.wait_stopping())
        scene.disconnect()
        service.settle()
        service.stop()
        service.wait(lambda: service.actor.done)
        assert service.endings == [("returned", False)]
        scene.reconnect()
        scene.run_until(lambda: not scene.ephemerals(scene.session_id), "the release")
        assert scene.is_alive(scene.session_id)

    def test_a_member_does_not_rejoin_if_its_session_expires_in_the_period(self, service, scene):
        service.start(lambda _: service.sleep(), 100 * SESSION_SECONDS)
        service.stop()
        scene.expire_session()
        scene.run_until(lambda: service.actor.done, "the end of run")
        service.assert_ends("cancelled", lost=True)
        service.advance(GRACE)
        assert service.children(f"{scene.path}/party") == []

    @pytest.mark.slow
    def test_stop_reaches_the_worker_of_a_later_session(self, service, scene):
        service.start(lambda grant: service.take())
        scene.expire_session()
        scene.run_until(lambda: len(service.grants) == 2, "the next worker")
        service.stop()
        service.wait(lambda: service.actor.done)
        assert service.endings == [("cancelled", True), ("cancelled", False)]
        assert scene.ephemerals(service.zk.session.id) == []

    @pytest.mark.slow
    def test_stop_with_a_thousand_items(self, service, scene):
        service.use_items(range(1000))
        service.start(lambda grant: grant.wait_stopping())
        service.wait(lambda: len(service.grants) == 1000)
        service.stop()
        service.wait(lambda: service.actor.done)
        assert service.endings == [("returned", False)] * 1000
        assert scene.ephemerals(scene.session_id) == []
        assert service.warnings == []
