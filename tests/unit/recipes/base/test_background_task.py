"""`background_task`: exceptions from the task and from the block propagate without a group."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

import pytest
import trio

from coord.internal.tasks import background_task


async def nothing() -> None:
    await trio.sleep_forever()


async def failing() -> None:
    raise ValueError("the task")


async def test_the_task_ends_with_the_block() -> None:
    ended = False

    async def work() -> None:
        nonlocal ended
        try:
            await trio.sleep_forever()
        finally:
            ended = True

    async with background_task(work):
        await trio.lowlevel.checkpoint()
    assert ended


@pytest.mark.parametrize(
    "failure", [KeyError("mine"), ExceptionGroup("mine", [KeyError("inner")]), KeyboardInterrupt()]
)
async def test_exceptions_of_the_block(failure: BaseException) -> None:
    with pytest.raises(type(failure)) as caught:
        async with background_task(nothing):
            raise failure
    assert caught.value is failure


async def test_an_exception_of_the_task_cancels_the_block() -> None:
    with pytest.raises(ValueError, match="the task"):
        async with background_task(failing):
            await trio.sleep_forever()


async def test_if_both_raise_the_blocks_exception_takes_precedence() -> None:
    failure = KeyError("mine")
    with pytest.raises(KeyError) as caught:
        async with background_task(failing):
            try:
                await trio.sleep_forever()
            except trio.Cancelled:
                raise failure from None
    assert caught.value is failure


async def test_a_cancellation_from_outside_passes() -> None:
    with trio.CancelScope() as scope:
        async with background_task(nothing):
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught


async def test_a_group_with_a_cancellation_passes_through_its_scope() -> None:
    async def fail_when_cancelled() -> None:
        try:
            await trio.sleep_forever()
        finally:
            raise KeyError

    with pytest.raises(BaseExceptionGroup) as caught, trio.CancelScope() as scope:
        async with background_task(nothing), trio.open_nursery() as nursery:
            nursery.start_soon(fail_when_cancelled)
            await trio.lowlevel.checkpoint()
            scope.cancel()
            await trio.sleep_forever()
    assert caught.value.split(trio.Cancelled)[0] is None
    assert caught.value.split(KeyError)[1] is None


async def test_a_failing_task_raises_its_own_error_while_the_block_is_cancelled_from_outside() -> None:
    async def fail_when_cancelled() -> None:
        try:
            await trio.sleep_forever()
        finally:
            raise ValueError("the task")

    with pytest.raises(ValueError, match="the task"), trio.CancelScope() as scope:
        async with background_task(fail_when_cancelled):
            await trio.lowlevel.checkpoint()
            scope.cancel()
            await trio.sleep_forever()


async def test_an_exception_of_the_task_keeps_its_cause() -> None:
    cause = KeyError("why")

    async def fail_because() -> None:
        raise ValueError("the task") from cause

    with pytest.raises(ValueError, match="the task") as caught:
        async with background_task(fail_because):
            await trio.sleep_forever()
    assert caught.value.__cause__ is cause
