"""What 0 and -1 mean for the `timeout` that `coord.blocking` adds to a method."""

from __future__ import annotations

import pytest
import trio

from coord import blocking
from coord.recipes.base.attempts import CONTENTION_SECONDS
from tests.support.waiting import wait_until
from tests.unit.bridge.world import join


@pytest.fixture
def zk(world):
    with blocking.connect(world.hosts, timeout=10) as client:
        yield client


def test_minus_one_means_no_limit_and_other_negative_timeouts_have_expired(zk):
    assert zk.exists("/", timeout=-1)
    assert blocking.Counter(zk, "/count").add(1, timeout=-1) == 1
    with blocking.Lock(zk, "/a") as grant:
        grant.verify(timeout=-1)
    with pytest.raises(TimeoutError):
        blocking.Counter(zk, "/count").add(1, timeout=-0.5)


@pytest.mark.slow
@pytest.mark.parametrize(
    "run",
    [
        lambda zk, fn: blocking.Election(zk, "/a").run(fn, timeout=0),
        lambda zk, fn: blocking.Once(zk, "/a").run(fn, "monday", timeout=0),
        lambda zk, fn: blocking.BrokerRegistry(zk).run_controller(1, fn, timeout=0),
    ],
    ids=["Election", "Once", "controller"],
)
def test_a_timeout_of_zero_does_not_limit_the_function(world, zk, run):
    def work(grant):
        end = world.portal.call_sync(trio.current_time) + 1.2 * zk.session.timeout
        world.pass_time_until(lambda: trio.current_time() > end)
        return grant.lost

    assert run(zk, work) is False


def test_an_attempt_on_a_lease_waits_for_a_client_that_is_reading_it(zk, in_thread):
    ends = []
    with blocking.Lock(zk, "/lease") as grant:
        thread = in_thread(lambda: ends.append(blocking.Lease(zk, "/lease", 60, holder="me").take(timeout=0)))
        wait_until(lambda: len(zk.children("/lease")) == 2 or not thread.is_alive())
        grant.verify()
    join(thread)
    assert ends[0] is not None


def test_an_attempt_does_not_wait_for_a_value_to_last(zk):
    with blocking.watch_config(zk, "/config", default=1) as config, pytest.raises(TimeoutError):
        config.wait_value(lambda value: value == 1, held_for=5, timeout=0)


def test_an_attempt_without_a_connection_times_out(world, zk, in_thread):
    def attempt():
        with pytest.raises(TimeoutError, match=r"timed out after 0 s: wait \(no connection"):
            blocking.Barrier(zk, "/gate").wait(timeout=0)

    world.portal.call(world.server.kill)
    thread = in_thread(attempt)
    world.pass_time_until(lambda: not thread.is_alive())


class Gate:
    def __init__(self, zk):
        self._zk = zk

    async def wait(self):
        if not await self._zk.exists("/open"):
            await trio.sleep_forever()
        return True


def test_a_method_of_a_custom_recipe_gets_one_second(world, zk, in_thread):
    gate = blocking.wrap_recipe(Gate)(zk)

    def attempt():
        with pytest.raises(TimeoutError, match=f"timed out after {CONTENTION_SECONDS:g} s"):
            gate.wait(timeout=0)

    thread = in_thread(attempt)
    world.pass_time_until(lambda: not thread.is_alive())
    zk.create("/open")
    assert gate.wait(timeout=0)
    assert gate.wait(timeout=-1)
