"""Runs ``coord serve`` in a forked child, and writes to it.

Synopsis::

    with Server(host) as server:
        server.write_until(server.has_purged)
        server.stop()
    assert server.acknowledged.items() <= host.served_znodes().items()
"""

from __future__ import annotations

import io
import math
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from functools import partial
from importlib import import_module
from types import TracebackType

import trio

from coord.__main__ import main
from coord.operating.backups import archiver
from coord.server.disk import background_process, writer
from coord.wire.records import CreateMode, Op
from tests.robustness.file_faults.children import POLL_SECONDS, Child, import_command
from tests.robustness.file_faults.hosts import Host, Znodes
from tests.robustness.file_faults.interception import Observer, intercept
from tests.support.rawclient import Closed, RawClient
from tests.support.servers import free_port
from tests.support.waiting import until, wait_until

SNAP_COUNT = 8


def configure_server(host: Host) -> None:
    """Give the host a port, and make it write a snapshot after every few writes."""
    host.configure(f"clientPort={free_port()}", "clientPortAddress=127.0.0.1", "admin.enableServer=false")
    host.configure(f"snapCount={SNAP_COUNT}")


class Server(Child):
    """A standalone server and its client. `observer` also sees the processes that build snapshots."""

    def __init__(self, host: Host, observer: Observer | None = None) -> None:
        import_command("serve")
        super().__init__(partial(_serve, host, observer))
        self.port = host.config.client_port
        self.acknowledged: Znodes = {}
        self.zxids: list[int] = []
        """The zxid of each acknowledged write."""
        self._client: RawClient | None = None

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._disconnect()
        super().__exit__(kind, error, trace)

    def has_purged(self) -> bool:
        return self.count_purged_files() > 0

    def count_purged_files(self) -> int:
        return self.stderr.count(" purged ")

    def write_until(self, condition: Callable[[], object]) -> None:
        """Create znodes until one is acknowledged and the condition holds, or until the server has ended."""

        def write_and_check() -> object:
            self._try_write()
            return self.poll() or (self.acknowledged and condition())

        wait_until(write_and_check, lambda: f"the server makes progress or ends:\n{self.stderr}")

    def find_missing(self, znodes: Znodes) -> list[str]:
        """Return the paths of the znodes that the server lacks, or has with other data."""
        with RawClient.open(self.port) as zk:
            replies = {path: zk.get(path) for path in znodes}
        found = {path: reply.decode(Op.GET_DATA).data for path, reply in replies.items() if reply.err == 0}
        return [path for path, data in znodes.items() if found.get(path) != data]

    def stop(self) -> None:
        self._disconnect()
        self.send_signal(signal.SIGTERM)
        self.wait()

    def _try_write(self) -> None:
        data = os.urandom(8).hex().encode()
        try:
            self._client = self._client or RawClient.open(self.port)
            reply = self._client.create("/znode-", data, CreateMode.PERSISTENT_SEQUENTIAL)
        except (ConnectionError, Closed):
            self._disconnect()
            return
        if reply.err == 0:
            self.acknowledged[reply.decode(Op.CREATE).path] = data
            self.zxids.append(reply.zxid)

    def _disconnect(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None


def write_history(host: Host) -> Server:
    """Write to a new server until it has purged a log segment. Return it after killing it."""
    with Server(host) as server:
        server.write_until(server.has_purged)
        assert server.status is None, server.stderr
    return server


def _serve(host: Host, observer: Observer | None) -> int:
    archiver.POLL_SECONDS = 0.1
    writer.FAST_WRITE_SECONDS = math.inf  # A delay would move writes to a thread, and so change their sites.
    trio.run_process = _run_module_in_fork
    os.nice = lambda increment: 0  # On a busy machine, a process with a low priority would hardly run.
    if observer is not None:
        intercept(host.root, observer)
    return main(["serve", str(host.zoo_cfg)])


async def _run_module_in_fork(
    command: Sequence[str], *, stdin: bytes, **options: object
) -> subprocess.CompletedProcess[bytes]:
    """Replace `trio.run_process` for ``python -m MODULE``, because only a fork inherits the interception."""

    def program() -> int:
        sys.stdin = io.BytesIO(stdin)
        return background_process.serve_request(import_module(command[-1]).work)

    with Child(program) as child:
        await until(child.poll, interval=POLL_SECONDS)
    return subprocess.CompletedProcess(command, child.status, child.stdout.encode(), child.stderr.encode())
