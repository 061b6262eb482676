"""Tests that live in virtual time, server and clients included: for a conftest to import.

Time stands still while anybody has something to do, and jumps to the next deadline when nobody has. So
whoever waits for a second waits for no time at all, and a busy machine makes nobody late. Whoever polls has
to sleep in between, or time does not go on. A test of what has a clock of its own, such as a thread that is
waited for, says ``pytest.mark.trio(run=trio.run)``.

Synopsis::

    from tests.support.virtual_time import pytest_itemcollected
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import pytest
import trio
from trio.testing import MockClock

from tests.support.servers import Flavour, chosen_flavour

Result = TypeVar("Result")


def pytest_itemcollected(item: pytest.Item) -> None:
    """Apache ZooKeeper is a process, whose time is real."""
    markers = list(item.iter_markers("trio"))
    said = any("run" in marker.kwargs for marker in markers)
    if markers and not said and chosen_flavour() is Flavour.COORD:
        item.add_marker(pytest.mark.trio(run=_run), append=False)


def _run(
    main: Callable[[], Awaitable[Result]],
    clock: trio.abc.Clock | None = None,
    instruments: Sequence[trio.abc.Instrument] = (),
) -> Result:
    """`trio.run`, with a clock that jumps unless the test brings another."""
    return trio.run(main, clock=clock or MockClock(autojump_threshold=0), instruments=instruments)
