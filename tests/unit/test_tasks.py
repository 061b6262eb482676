"""The shared functions that run tasks and unwrap exception groups."""

import pytest
import trio

from coord.internal.tasks import gather, leaf_exceptions, sole_exception


async def test_gather_runs_concurrently_and_keeps_the_order(autojump_clock) -> None:
    async def sleep(seconds):
        await trio.sleep(seconds)
        return seconds

    began = trio.current_time()
    assert await gather(sleep, [3, 1, 2, 1]) == [3, 1, 2, 1]
    assert trio.current_time() - began == 3


async def test_a_failure_in_gather_cancels_the_other_calls(autojump_clock) -> None:
    async def divide(number):
        await trio.sleep(1 / number)

    began = trio.current_time()
    with pytest.RaisesGroup(ZeroDivisionError):
        await gather(divide, [1, 0])
    assert trio.current_time() == began


def test_nested_groups_are_unwrapped() -> None:
    first, second = KeyError(), OSError()
    one = ExceptionGroup("", [ExceptionGroup("", [first])])
    two = ExceptionGroup("", [one, second])
    assert [leaf_exceptions(error) for error in (first, one, two)] == [[first], [first], [first, second]]
    assert [sole_exception(error) for error in (first, one, two)] == [first, first, two]
