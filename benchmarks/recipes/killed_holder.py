"""The scenario of the recipes benchmark in which a lock's holder is killed, with coord and with kazoo.

The holder is a child process with the default session timeout. coord's passes ``end_with_process="always"``.
The waiter uses the same library, and a session of the benchmark's process.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from time import perf_counter
from typing import Final
from uuid import uuid4

from benchmarks.harness.sample import Sample
from benchmarks.recipes import with_kazoo
from coord import blocking

COORD_HOLDER: Final = """
from coord.blocking import Lock, connect
lock = Lock(connect(hosts, end_with_process="always").start(), path)
"""
KAZOO_HOLDER: Final = """
from kazoo.client import KazooClient
client = KazooClient(hosts)
client.start()
lock = client.Lock(path)
"""


def with_coord_holder(hosts: str) -> Sample:
    path = f"/benchmark/killed-{uuid4().hex}"
    with blocking.connect(hosts) as zk, _holding(COORD_HOLDER, hosts, path) as holder:
        return _time_handover(holder, blocking.Lock(zk, path))


def with_kazoo_holder(pool: with_kazoo.Sessions) -> Sample:
    path = f"/benchmark/killed-{uuid4().hex}"
    with _holding(KAZOO_HOLDER, pool.hosts, path) as holder:
        return _time_handover(holder, pool.client_for(0).Lock(path))


@contextmanager
def _holding(setup: str, hosts: str, path: str) -> Iterator[subprocess.Popen[bytes]]:
    """Yield a process that holds the lock until its standard input closes."""
    program = f"hosts, path = {hosts!r}, {path!r}\n{setup}\nwith lock: print(flush=True); input()"
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        if not holder.stdout.readline():
            raise OSError("the holder has exited before it had the lock")
        yield holder


def _time_handover(holder: subprocess.Popen[bytes], lock: AbstractContextManager[object]) -> Sample:
    killed_at = perf_counter()
    holder.kill()
    with lock:
        return Sample(1, perf_counter() - killed_at)
