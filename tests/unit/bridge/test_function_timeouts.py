"""A time limit ends a thread's function as a timeout, also if the function notices it through `ensure()`."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from coord import blocking
from tests.support.waiting import WAIT_SECONDS
from tests.unit.bridge.world import World

RUNS: dict[str, Callable[..., Any]] = {
    "election": lambda zk, fn, **limit: blocking.Election(zk, "/a").run(fn, **limit),
    "once": lambda zk, fn, **limit: blocking.Once(zk, "/a").run(fn, "turn", **limit),
}


def run_until_timeout(world: World, run: Callable[[Any], object], end: Callable[[Any], object]) -> object:
    """Call `run` with a function that calls `end` after a limit of one second has passed."""
    started = threading.Event()

    def work(grant: Any) -> None:
        started.set()
        assert grant.wait_stopping()
        end(grant)

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(run, work)
        assert started.wait(WAIT_SECONDS)
        world.pass_time(1.1)
        return result.result(WAIT_SECONDS)


def ensure(grant: Any) -> None:
    grant.ensure()


@pytest.mark.parametrize("recipe", RUNS)
def test_the_timeout_raises_too_slow(world: World, recipe: str) -> None:
    with blocking.connect(world.hosts) as zk:
        with pytest.raises(blocking.TooSlowError):
            run_until_timeout(world, lambda fn: RUNS[recipe](zk, fn, timeout=1), ensure)
        assert RUNS[recipe](zk, lambda _: "runs again") == "runs again"


@pytest.mark.parametrize("recipe", RUNS)
def test_an_enclosing_deadline_ends_as_usual(world: World, recipe: str) -> None:
    def within(deadline: Any, fn: Any) -> object:
        with deadline as scope:
            RUNS[recipe](zk, fn)
        return scope.cancelled_caught

    with blocking.connect(world.hosts) as zk:
        assert run_until_timeout(world, lambda fn: within(blocking.move_on_after(1), fn), ensure)
        with pytest.raises(blocking.TooSlowError):
            run_until_timeout(world, lambda fn: within(blocking.fail_after(1), fn), ensure)


@pytest.mark.parametrize("recipe", RUNS)
def test_the_loss_of_another_lock_propagates(world: World, recipe: str) -> None:
    def lose_another_lock(_: object) -> None:
        with blocking.Lock(zk, "/other") as grant:
            zk.delete(grant.path)
            grant.verify()

    with blocking.connect(world.hosts) as zk, pytest.raises(blocking.LockLost, match="znode is gone"):
        run_until_timeout(world, lambda fn: RUNS[recipe](zk, fn, timeout=1), lose_another_lock)


def test_a_real_loss_raises_its_own_error(world: World) -> None:
    def lose(grant: Any) -> None:
        zk.delete(grant.path)
        grant.wait_lost(WAIT_SECONDS)
        grant.ensure()

    with blocking.connect(world.hosts) as zk, pytest.raises(blocking.LockLost, match="znode is gone"):
        RUNS["once"](zk, lose)
