"""The pollers report which sockets are ready. Windows' `TaskPoller` needs only trio, so it runs anywhere."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord.internal.system.pollers import new_poller
from coord.internal.system.posix.pollers import SelectorsPoller
from coord.internal.system.readiness import READ, WRITE, Poller
from coord.internal.system.windows.pollers import TaskPoller
from tests.support.waiting import time_limit

each_poller = pytest.mark.parametrize(
    "poller_of",
    [
        new_poller,
        pytest.param(SelectorsPoller, marks=pytest.mark.posix("this poller needs kqueue or epoll")),
        TaskPoller,
    ],
)

Pair = tuple[socket.socket, socket.socket]


@pytest.fixture
def pair() -> Iterator[Pair]:
    here, there = socket.socketpair()
    with here, there:
        yield here, there


async def poll(poller: Poller) -> list[tuple[int, int]]:
    """Return the events. Only `TaskPoller` needs trio's scheduler to see them."""
    if isinstance(poller, TaskPoller):
        await wait_all_tasks_blocked()
    return sorted(poller.ready(0))


async def wait_for_events(poller: Poller, number: int, expected: int) -> None:
    """Wait until the poller has reported all `expected` events of the socket. It must report no others.

    Windows reports readiness asynchronously, and kqueue reports each direction separately."""
    seen = 0
    with time_limit("the poller reports the events"):
        while seen != expected:
            await poller.wait()
            for fileno, events in poller.ready(0):
                assert (fileno, events & ~expected) == (number, 0)
                seen |= events


def count_system_tasks() -> int:
    return sum(len(nursery.child_tasks) for nursery in trio.lowlevel.current_root_task().child_nurseries)


@pytest.mark.posix("Windows' poller sees events only after its caller has yielded to trio")
@pytest.mark.parametrize("poller_of", [new_poller, SelectorsPoller])
async def test_a_posix_poller_reports_events_at_once(poller_of: Callable[[], Poller], pair: Pair) -> None:
    """An iteration of the server polls again without yielding to trio."""
    here, there = pair
    number = here.fileno()
    with closing(poller_of()) as poller:
        poller.watch(number, READ, 0)
        there.send(b"!")
        assert poller.ready(0) == [(number, READ)]
        poller.watch(number, READ | WRITE, READ)
        both, one_by_one = [(number, READ | WRITE)], [(number, READ), (number, WRITE)]  # epoll, kqueue
        assert sorted(poller.ready(0)) in (both, one_by_one)
        poller.watch(number, WRITE, READ | WRITE)
        assert poller.ready(0) == [(number, WRITE)]


@each_poller
async def test_sockets_are_ready_for_what_they_are_watched_for(
    poller_of: Callable[[], Poller], pair: Pair
) -> None:
    here, there = pair
    number = here.fileno()
    with closing(poller_of()) as poller:
        poller.watch(number, READ, 0)
        assert await poll(poller) == []
        there.send(b"!")
        await wait_for_events(poller, number, READ)
        poller.watch(number, READ | WRITE, READ)
        await wait_for_events(poller, number, READ | WRITE)
        poller.watch(number, WRITE, READ | WRITE)
        await wait_for_events(poller, number, WRITE)
        poller.watch(number, 0, WRITE)
        assert await poll(poller) == []


@each_poller
@pytest.mark.parametrize("interest", [READ, WRITE])
async def test_a_broken_connection_is_ready(
    poller_of: Callable[[], Poller], interest: int, pair: Pair
) -> None:
    here, there = pair
    with closing(poller_of()) as poller:
        poller.watch(here.fileno(), interest, 0)
        there.close()
        if isinstance(poller, TaskPoller):
            with time_limit("the poller reports the broken connection"):
                await poller.wait()
        ((number, events),) = poller.ready(0)
        assert (number, events & interest) == (here.fileno(), interest)


@each_poller
async def test_a_socket_is_ready_again_while_data_is_unread(
    poller_of: Callable[[], Poller], pair: Pair
) -> None:
    here, there = pair
    with closing(poller_of()) as poller:
        poller.watch(here.fileno(), READ, 0)
        there.send(b"abc")
        for byte in (b"a", b"b", b"c"):
            with time_limit("the poller reports the unread data"):
                await poller.wait()
            assert poller.ready(0) == [(here.fileno(), READ)]
            assert here.recv(1) == byte
        assert await poll(poller) == []


@each_poller
async def test_wait_returns_only_when_a_socket_is_ready(poller_of: Callable[[], Poller], pair: Pair) -> None:
    here, there = pair
    with closing(poller_of()) as poller, time_limit("the poller reports the data"):
        poller.watch(here.fileno(), READ, 0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(poller.wait)
            await wait_all_tasks_blocked()
            assert nursery.child_tasks
            there.send(b"!")
        await poller.wait()  # The event has not been fetched yet.
        assert poller.ready(0) == [(here.fileno(), READ)]


@each_poller
@pytest.mark.parametrize("interest", [READ, WRITE, 0])
async def test_a_changed_interest_discards_the_pending_events_that_it_excludes(
    poller_of: Callable[[], Poller], interest: int, pair: Pair
) -> None:
    here, there = pair
    with closing(poller_of()) as poller:
        there.send(b"!")
        poller.watch(here.fileno(), READ | WRITE, 0)
        await wait_for_events(poller, here.fileno(), READ | WRITE)
        await wait_all_tasks_blocked()  # `TaskPoller` collects the events again.
        poller.watch(here.fileno(), interest, READ | WRITE)
        assert [events for _, events in poller.ready(0) if events & ~interest] == []
        await wait_for_events(poller, here.fileno(), interest)


@each_poller
@pytest.mark.parametrize("state", ["new", "idle", "ready"])
async def test_an_unregistered_and_closed_socket_does_not_affect_the_next_one(
    poller_of: Callable[[], Poller], state: str, pair: Pair
) -> None:
    """The next socket usually gets the same number."""
    here, there = pair
    with closing(poller_of()) as poller:
        poller.watch(here.fileno(), READ, 0)
        if state == "ready":
            there.send(b"!")
        if state != "new":
            await wait_all_tasks_blocked()
        poller.watch(here.fileno(), 0, READ)
        here.close()
        near, far = socket.socketpair()
        with near, far:
            poller.watch(near.fileno(), READ, 0)
            assert await poll(poller) == []
            far.send(b"!")
            await wait_for_events(poller, near.fileno(), READ)
            poller.watch(near.fileno(), 0, READ)


async def test_closing_the_task_poller_ends_its_tasks(pair: Pair) -> None:
    here, there = pair
    before = count_system_tasks()
    poller = TaskPoller()
    poller.watch(here.fileno(), READ | WRITE, 0)
    with time_limit("the socket is writable"):
        await poller.wait()
    poller.watch(there.fileno(), READ, 0)
    assert count_system_tasks() == before + 3, "one task waits, one has reported, and one has not begun"
    poller.close()
    await wait_all_tasks_blocked()
    assert count_system_tasks() == before
    poller.watch(here.fileno(), 0, READ | WRITE)  # A connection may end after the selector.
    assert poller.ready(0) == []
