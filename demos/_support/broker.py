"""One broker of the broker cluster demo. Each broker runs in its own process.

It registers, campaigns to be the controller, and serves the replicated log in `log`. It also writes to a few
znodes below ``/demo``, which only the demo's checks need.

The broker shuts down cleanly on SIGTERM. It also exits when its standard input closes, so that it never
outlives the demo.
"""

from __future__ import annotations

import signal
from contextlib import suppress
from functools import partial
from uuid import uuid4

import trio

import coord
from coord.recipes import BrokerInfo, BrokerRegistry, Controller, ControllerMoved, Term

from .log import LogBroker
from .monitor import CONTROLLER_WRITE, HEARTBEATS, REFUSED
from .runner import run_until_stdin_closes
from .transport import answer, send

HOST = "127.0.0.1"
HEARTBEAT_SECONDS = 0.2


class BrokerProcess:
    """Broker `broker_id` in a rack; `session_seconds` is its session timeout."""

    def __init__(self, server: str, broker_id: int, rack: str, session_seconds: float) -> None:
        self._server = server
        self._rack = rack
        self._id = broker_id
        self._session_seconds = session_seconds

    async def run(self) -> None:
        await run_until_stdin_closes(self._serve)

    async def _serve(self) -> None:
        listeners = await trio.open_tcp_listeners(0, host=HOST)
        port = listeners[0].socket.getsockname()[1]
        info = BrokerInfo(self._id, [("PLAINTEXT", HOST, port)], self._rack)
        disk_id = str(uuid4())  # the logs are in memory, so each start is like a new disk
        async with coord.connect(self._server, timeout=self._session_seconds) as self._zk:
            registry = BrokerRegistry(self._zk)
            self._controller = Controller(self._zk)
            async with (
                registry.register(info, disk_id=disk_id) as registration,
                self._controller.standby(),
                trio.open_nursery() as nursery,
            ):
                broker = LogBroker(self._zk, registration, send, logs={})
                nursery.start_soon(broker.run)
                nursery.start_soon(trio.serve_listeners, partial(answer, broker.handle), listeners)
                nursery.start_soon(registry.run_controller, self._id, self._control)
                nursery.start_soon(self._send_heartbeats)
                await _wait_for_sigterm()
                await registry.leave(registration)
                nursery.cancel_scope.cancel()

    async def _send_heartbeats(self) -> None:
        """Write to a znode periodically, so that the demo can detect pauses in writes."""
        path = f"{HEARTBEATS}/{self._id}"
        while True:
            try:
                await self._zk.ensure_path(path)
                await self._zk.set(path, b"")
            except (coord.ConnectionLost, coord.SessionExpired):
                pass  # write again the next time
            await trio.sleep(HEARTBEAT_SECONDS)

    # -- as the controller --------------------------------------------------------------------------------

    async def _control(self, term: Term) -> None:
        """Control the cluster until the term ends."""
        try:
            await self._write_as_controller(term)
            await self._controller.run(term)
        finally:
            if term.lost:
                await self._write_late(term)

    async def _write_as_controller(self, term: Term) -> None:
        """Make a write that only the controller is allowed to make."""
        await self._zk.ensure_path(CONTROLLER_WRITE)
        async with term.transaction() as transaction:
            transaction.set(CONTROLLER_WRITE, b"%d %d" % (self._id, term.epoch))

    async def _write_late(self, term: Term) -> None:
        """Attempt a write after losing the term, to show that the server fences a former controller.

        The term's block has already been cancelled, so the write must be shielded from cancellation.
        """
        with trio.move_on_after(20, shield=True):
            refusal = await self._attempt_late_write(term)
            await self._zk.ensure_path(REFUSED)
            with suppress(coord.NodeExists):  # this broker has lost an earlier term, too
                await self._zk.create(f"{REFUSED}/{self._id}", refusal.encode())

    async def _attempt_late_write(self, term: Term) -> str:
        while True:
            try:
                await self._write_as_controller(term)
                return "it was not refused"
            except ControllerMoved as error:
                return str(error)
            except (coord.ConnectionLost, coord.SessionExpired):
                continue  # try again on the next connection


async def _wait_for_sigterm() -> None:
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async for _ in signals:
            return
