"""Runs trio tests in virtual time. A conftest enables this by importing `pytest_itemcollected`.

The clock is paused while any task can run, and jumps to the next deadline when all are blocked. A sleep
therefore takes no real time, and a busy machine causes no timeouts. A polling loop must sleep, or the clock
never advances. A test that waits for something in real time, such as a thread or a transfer that fills the
sockets' buffers, opts out with ``pytest.mark.trio(run=trio.run)``.

Apache ZooKeeper runs in real time, and so do the tests when ``COORD_TEST_ZOOKEEPER=1`` is set. A test that
needs virtual time requests the fixture `autojump_clock`. It is skipped if its server would be ZooKeeper.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from inspect import iscoroutinefunction
from typing import TypeVar

import pytest
import trio
from trio.testing import MockClock

from tests.support.servers import Implementation, chosen_implementation

Result = TypeVar("Result")


def needs_runner(item: pytest.Item) -> bool:
    """Return whether the test is async, and does not choose its own runner."""
    is_async = iscoroutinefunction(getattr(item, "obj", None))
    has_runner = any("run" in marker.kwargs for marker in item.iter_markers("trio"))
    return is_async and not has_runner


def pytest_itemcollected(item: pytest.Item) -> None:
    """Choose the clock of an async test that does not choose its own runner."""
    if not needs_runner(item):
        return
    if chosen_implementation() is Implementation.ZOOKEEPER:
        if "autojump_clock" not in item.fixturenames:
            return
        if "zookeeper" in item.fixturenames:
            item.add_marker(
                pytest.mark.skip(reason="needs virtual time, which Apache ZooKeeper does not have")
            )
    # The fixture alone is not enough, because pytest-trio ignores a clock that is named in `usefixtures`.
    item.add_marker(pytest.mark.trio(run=_run), append=False)


def _run(
    main: Callable[[], Awaitable[Result]],
    clock: trio.abc.Clock | None = None,
    instruments: Sequence[trio.abc.Instrument] = (),
) -> Result:
    """Call `trio.run` with an autojump clock, unless the test provides a clock."""
    return trio.run(main, clock=clock or MockClock(autojump_threshold=0), instruments=instruments)
