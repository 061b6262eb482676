"""Distance between the servers and clients of one trio run, in real or virtual time.

Synopsis::

    async with open_regions() as regions:
        regions.round_trip = 0.4
        with regions.enter("tokyo", *its_ports):
            await server.start()

Each connection that `trio.open_tcp_stream` opens goes through a relay. As in TCP, the caller has its
connection after one round trip, and the server accepts it half a round trip later.
"""

from __future__ import annotations

import errno
import socket
import sys
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from unittest.mock import patch

import pytest
import trio
from trio import open_tcp_stream
from trio_util import AsyncValue

from coord.testing.embedded import server_nursery
from tests.support.latency import forward_with_delay
from tests.unit.client.scripted import socket_pair

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="`_is_listening` needs Linux's SO_REUSEADDR")

_current_region = ContextVar("region", default="the test's region")


class Regions:
    def __init__(self, nursery):
        self.round_trip = 0.0
        """The seconds between any two regions. A change also affects the open connections."""
        self.exceptions = {}
        """The round trips that differ from `round_trip`, by a frozenset of two regions."""
        self.refusals = AsyncValue(0)
        """The number of attempts that have arrived at a closed port."""
        self._nursery = nursery
        self._region_of_port = {}

    @contextmanager
    def enter(self, region, *ports):
        """Put these ports, and the tasks that the block starts, into `region`."""
        self._region_of_port.update(dict.fromkeys(ports, region))
        token = _current_region.set(region)
        try:
            yield
        finally:
            _current_region.reset(token)

    async def open_stream(self, host, port):
        ends = frozenset({_current_region.get(), self._region_of_port.get(port)})

        def delay():
            return 0 if len(ends) == 1 else self.exceptions.get(ends, self.round_trip) / 2

        await trio.sleep(delay())
        is_listening = _is_listening(host, port)
        self.refusals.value += not is_listening
        await trio.sleep(delay())
        if not is_listening:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        callers_end, near = socket_pair()
        self._nursery.start_soon(_relay, near, host, port, delay)
        return callers_end


def _is_listening(host, port):
    """A server would notice a connection, so this tries to bind its port instead. With SO_REUSEADDR, Linux
    refuses that if the port has a listener, but macOS allows it if the listener has the wildcard address."""
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind((host, port))
        except OSError:
            return True
    return False


async def _relay(near, host, port, delay):
    async def open_far():
        await trio.sleep(delay())
        return await open_tcp_stream(host, port)

    async with near:
        try:
            await forward_with_delay(near, open_far, delay)
        except* OSError:  # the server has stopped meanwhile
            pass


@asynccontextmanager
async def open_regions():
    async with server_nursery() as nursery:
        regions = Regions(nursery)
        try:
            with patch.object(trio, "open_tcp_stream", regions.open_stream):
                yield regions
        finally:
            nursery.cancel_scope.cancel()
