"""`check_recipe` accepts correct recipes, and each of its checks rejects a recipe with the matching bug."""

from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
import trio

from coord import NodeExists, SessionExpired
from coord.testing import check_recipe
from recipes import ContenderQueue, Counter, Retry


async def create(zk, path, *, ephemeral=False):
    while True:
        with Retry():
            with suppress(NodeExists):
                await zk.create(path, ephemeral=ephemeral)
            return


async def does_not_retry(zk, path):
    await zk.create(path)


async def counts_twice(zk, path):
    while True:
        with Retry():
            return await zk.create(f"{path}/job-", sequential=True, make_parents=True)


async def counted_once(zk, path):
    assert len(await zk.children(path)) == 1, "counted twice"


@asynccontextmanager
async def never_deletes(zk, path):
    await create(zk, path, ephemeral=True)
    yield


@asynccontextmanager
async def leaks_if_cancelled_early(zk, path):
    await create(zk, path, ephemeral=True)
    try:
        yield
    finally:
        zk.janitor.delete(path)


async def hangs_in_a_new_session(zk, path):
    session_id = zk.session.id
    await create(zk, path)
    if zk.session.id != session_id:
        await trio.sleep_forever()


async def does_not_read_again(zk, path):
    with zk.watch() as watch:
        if await zk.exists(path, watch=watch) is None:
            try:
                await watch.wait()
            except SessionExpired:
                await trio.sleep_forever()


@asynccontextmanager
async def never_reports_a_loss(zk, path):
    await create(zk, path)
    yield SimpleNamespace(lost=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("use", "options", "check", "message"),
    [
        (does_not_retry, {}, "a_reply_is_lost", "ConnectionLost"),
        (counts_twice, {"verify": counted_once}, "a_reply_is_lost", "counted twice"),
        (never_deletes, {}, "a_reply_is_lost", "the deletion of its znodes"),
        (leaks_if_cancelled_early, {}, "cancelled_during_a_request", "the deletion of its znodes"),
        (hangs_in_a_new_session, {}, "an_operation_in_progress_raises_or_completes", "timed out"),
        (
            does_not_read_again,
            {"allow": create},
            "a_waiter_that_missed_its_turn_raises_or_enters",
            "timed out",
        ),
        (never_reports_a_loss, {}, "lost_before_the_session_expires", "still held"),
    ],
)
def test_a_broken_recipe_fails_its_check(use, options, check, message):
    with pytest.raises(AssertionError, match=message) as failure:
        check_recipe(use, **options)
    assert failure.value.__notes__ == [f"check: {check}"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "use", [lambda zk, path: ContenderQueue(zk, path).acquire(), lambda zk, path: Counter(zk, path).add(1)]
)
def test_a_correct_recipe_passes(use):
    assert check_recipe(use) is None


@pytest.mark.parametrize(
    ("use", "message"),
    [(lambda zk, path: zk.exists("/elsewhere"), "no request below its path"), (lambda zk: None, "TypeError")],
)
def test_a_function_that_cannot_be_checked_does_not_pass(use, message):
    with pytest.raises(AssertionError, match=message):
        check_recipe(use)


def slowly(seconds, use):
    """Return a version of `use` that sleeps before and after its requests."""

    @asynccontextmanager
    async def slow(zk, path):
        await trio.sleep(seconds)
        async with use(zk, path) as handle:
            await trio.sleep(seconds)
            yield handle

    return slow


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0.1, 60])
def test_a_recipe_that_polls_passes(seconds):
    async def poll(zk, path):
        while True:
            await trio.sleep(seconds)
            with Retry():
                if await zk.exists(path):
                    return

    assert check_recipe(poll, allow=create) is None


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0.1, pytest.param(60, marks=pytest.mark.nightly)])
def test_a_recipe_with_a_grant_may_sleep(seconds):
    assert check_recipe(slowly(seconds, lambda zk, path: ContenderQueue(zk, path).acquire())) is None


@pytest.mark.slow
def test_a_long_sleep_does_not_hide_a_bug():
    @asynccontextmanager
    async def sleeps_first(zk, path):
        await trio.sleep(30)
        async with leaks_if_cancelled_early(zk, path):
            yield

    with pytest.raises(AssertionError, match="the deletion of its znodes") as failure:
        check_recipe(sleeps_first)
    assert failure.value.__notes__ == ["check: cancelled_during_a_request"]
