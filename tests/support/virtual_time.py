"""Runs trio tests in virtual time. A conftest enables this by importing `pytest_itemcollected`.

The clock is paused while any task can run, and jumps to the next deadline when all are blocked. A sleep
therefore takes no real time, and a busy machine causes no timeouts. A polling loop must sleep, or the clock
never advances. A test that waits for something in real time, such as a thread, opts out with
``pytest.mark.trio(run=trio.run)``.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from inspect import iscoroutinefunction
from typing import TypeVar

import pytest
import trio
from trio.testing import MockClock

from tests.support.servers import Flavour, chosen_flavour

Result = TypeVar("Result")


def pytest_itemcollected(item: pytest.Item) -> None:
    """Use virtual time, unless the test chooses its own runner or runs against Apache ZooKeeper."""
    is_async = iscoroutinefunction(getattr(item, "obj", None))
    has_runner = any("run" in marker.kwargs for marker in item.iter_markers("trio"))
    if is_async and not has_runner and chosen_flavour() is Flavour.COORD:
        item.add_marker(pytest.mark.trio(run=_run), append=False)


def _run(
    main: Callable[[], Awaitable[Result]],
    clock: trio.abc.Clock | None = None,
    instruments: Sequence[trio.abc.Instrument] = (),
) -> Result:
    """Call `trio.run` with an autojump clock, unless the test provides a clock."""
    return trio.run(main, clock=clock or MockClock(autojump_threshold=0), instruments=instruments)
