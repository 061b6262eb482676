"""The pollers report which sockets are ready, both with epoll and without it."""

from __future__ import annotations

import socket
from collections.abc import Callable

import pytest

from coord.internal.system.posix.pollers import SelectorsPoller, new_poller
from coord.internal.system.readiness import READ, WRITE, Poller


@pytest.mark.parametrize("poller_of", [new_poller, SelectorsPoller])
def test_sockets_are_ready_for_what_they_are_watched_for(poller_of: Callable[[], Poller]) -> None:
    here, there = socket.socketpair()
    poller = poller_of()
    with here, there:
        number = here.fileno()
        poller.watch(number, READ, 0)
        assert poller.ready(0) == []
        there.send(b"!")
        assert poller.ready(0) == [(number, READ)]
        poller.watch(number, READ | WRITE, READ)
        both, one_by_one = [(number, READ | WRITE)], [(number, READ), (number, WRITE)]  # epoll, kqueue
        assert sorted(poller.ready(0)) in (both, one_by_one)
        poller.watch(number, WRITE, READ | WRITE)
        assert poller.ready(0) == [(number, WRITE)]
        poller.watch(number, 0, WRITE)
        assert poller.ready(0) == []
        poller.close()


@pytest.mark.parametrize("poller_of", [new_poller, SelectorsPoller])
@pytest.mark.parametrize("interest", [READ, WRITE])
def test_a_broken_connection_is_ready(poller_of: Callable[[], Poller], interest: int) -> None:
    here, there = socket.socketpair()
    poller = poller_of()
    with here:
        poller.watch(here.fileno(), interest, 0)
        there.close()
        ((number, events),) = poller.ready(0)
        assert (number, events & interest) == (here.fileno(), interest)
        poller.close()
