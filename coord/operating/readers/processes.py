"""Starts and supervises a server's read replicas ("readers" in zoo.cfg and in log messages).

A read replica is a child process that serves clients on the server's own port, so that reads can use more
than one core. It follows the leader like an observer, but is not in the configuration and keeps its data only
in memory. The module `reader` runs in that process.

The server writes the settings to the replica's standard input, and then an `Announcement` whenever the
leader or a process changes. A read replica therefore needs neither an election nor a port for other members.
It exits when its standard input is closed, so it does not outlive the server, however that ends.
"""

from __future__ import annotations

import logging
import os
import subprocess
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from coord.config import Config
from coord.config.membership import READ_REPLICA_ID_STEP
from coord.internal.child_python import child_environment, module_command
from coord.internal.logs import fields
from coord.internal.tasks import leaf_exceptions
from coord.operating.hooks import view_of
from coord.server.backoff import Backoff
from coord.server.disk.background_process import ProcessFailed, require_spare_descriptors
from coord.server.disk.code_version import code_hash

if TYPE_CHECKING:
    from coord.server.server import Server

log = logging.getLogger("coord.server")

BACKOFF_SECONDS_MIN: Final = 1.0
BACKOFF_SECONDS_MAX: Final = 60.0
STABLE_SECONDS: Final = 60.0
"""The restart backoff is reset after a read replica has run for this long."""

POLL_SECONDS: Final = 0.05
"""The interval between checks for a new leader."""


class Announcement(NamedTuple):
    """What the server tells its read replicas."""

    leader: int = 0
    """The id of the server's leader, or 0 if it has none."""
    pids: tuple[int, ...] = ()
    """The server and its running read replicas, whose memory counts toward one limit."""

    def encode(self) -> bytes:
        return " ".join(map(str, (self.leader, *self.pids))).encode() + b"\n"

    @classmethod
    def decode(cls, line: bytes) -> Announcement:
        leader, *pids = map(int, line.split())
        return cls(leader, tuple(pids))

    @property
    def other_pids(self) -> list[int]:
        """The `pids` without that of this process."""
        return [pid for pid in self.pids if pid != os.getpid()]


class ReadReplicas:
    def __init__(self, config: Config, server: Callable[[], Server | None]) -> None:
        """`server` returns the parent server, or None while it is not running."""
        self._config = config
        self._server = server
        self._scope = trio.CancelScope()
        self._stopped = trio.Event()
        self._processes: dict[int, trio.Process] = {}  # the latest one of each read replica
        self._announcement = Announcement()
        self._announced = trio.lowlevel.ParkingLot()

    async def run(self) -> None:
        """Keep the read replicas running until `stop` is called. Each then gets SIGTERM, and a few seconds to
        drain its clients."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    if self._config.readers:
                        nursery.start_soon(self._watch_server)
                    for number in range(1, self._config.readers + 1):
                        nursery.start_soon(self._supervise, number)
        finally:
            self._stopped.set()

    async def stop(self) -> None:
        """Stop the read replicas, and wait until they have exited."""
        self._scope.cancel()
        await self._stopped.wait()

    async def _supervise(self, number: int) -> None:
        """Run one read replica, and restart it whenever it exits."""
        backoff = Backoff(BACKOFF_SECONDS_MIN, BACKOFF_SECONDS_MAX)
        while True:
            while not self._announcement.leader:  # It would have no leader to follow.
                await self._announced.park()
            started = trio.current_time()
            try:
                require_spare_descriptors()
                reason = f"exit status {await self._run(number)}"
            except* (OSError, RuntimeError, ProcessFailed) as group:  # RuntimeError: no thread is available.
                reason = "; ".join(str(error) for error in leaf_exceptions(group))
            log.warning(
                "a read replica has exited and will be restarted", extra=fields(reader=number, reason=reason)
            )
            if trio.current_time() - started > STABLE_SECONDS:
                backoff.reset()
            await backoff.pause()

    async def _run(self, number: int) -> int:
        """Run one read replica until it exits, and return its exit status."""
        server = self._server()
        assert server is not None
        config = read_replica_config(self._config, number, server.port, server.secure_port)
        command = module_command("coord.operating.readers.reader")
        variables = {name: value for name, value in child_environment().items() if name != "NOTIFY_SOCKET"}
        start = partial(trio.run_process, command, env=variables, stdin=subprocess.PIPE, check=False)
        async with trio.open_nursery() as nursery:
            process: trio.Process = await nursery.start(start)
            self._processes[number] = process
            log.info("starting a read replica", extra=fields(reader=number, pid=process.pid))
            nursery.start_soon(self._send_updates, process, encode_settings(config, number))
            status = await process.wait()
            nursery.cancel_scope.cancel()
        return status

    async def _send_updates(self, process: trio.Process, settings: bytes) -> None:
        """Send a read replica its settings, and then each new announcement."""
        assert process.stdin is not None
        sent = Announcement()
        try:
            await process.stdin.send_all(settings)
            while True:
                while sent == self._announcement:
                    await self._announced.park()
                sent = self._announcement
                await process.stdin.send_all(sent.encode())
        except trio.BrokenResourceError:
            pass  # The process has exited.

    async def _watch_server(self) -> None:
        while True:
            running = [process.pid for process in self._processes.values() if process.returncode is None]
            leader = 0
            server = self._server()
            if server is not None and (view := view_of(server)) is not None:
                view.memory.other_pids = running
                if server.replica.serving:
                    leader = server.replica.peer.leader or 0
            announcement = Announcement(leader, (os.getpid(), *running))
            if announcement != self._announcement:
                self._announcement = announcement
                self._announced.unpark_all()
            await trio.sleep(POLL_SECONDS)


def read_replica_config(config: Config, number: int, port: int, secure_port: int) -> Config:
    """Derive a read replica's configuration from the server's and the ports that the server has bound."""
    own, metrics = config.own_line, config.metrics
    if not own.has_reachable_host:
        own = own._replace(host="127.0.0.1")
    audit = config.audit_file or (config.log_dir and config.log_dir / "audit.log")
    return replace(
        config,
        my_id=config.my_id + number * READ_REPLICA_ID_STEP,
        reader_of=config.my_id,
        readers=0,
        readers_of_parent=config.readers,
        members={**config.members, config.my_id: own},
        client_port=port,
        secure_client_port=secure_port,
        data_dir=None,
        data_log_dir=None,
        archive_dir=None,
        audit_file=audit and audit.with_stem(f"{audit.stem}-{number}"),
        admin_enable_server=False,
        metrics=metrics and metrics._replace(port=metrics.port and metrics.port + number),
    )


def encode_settings(config: Config, number: int) -> bytes:
    """Return the first message to a read replica: a length of four bytes, and the pickled settings."""
    import pickle  # few servers have readers

    root = logging.getLogger()
    formatter = root.handlers[0].formatter if root.handlers else None
    settings = pickle.dumps((config, number, formatter, root.level))
    # The hash of the code is a separate field, because another version may fail to unpickle the settings.
    data = pickle.dumps((code_hash(), settings))
    return len(data).to_bytes(4, "big") + data
