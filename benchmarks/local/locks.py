"""The locks that `benchmarks.local` compares, and the processes that acquire them.

An address is a connection string or, for filelock, a path. Timestamps come from the monotonic clock, which
all processes on a machine share.

Synopsis::

    seconds = time_uncontended("filelock", "/tmp/x/lock", 1000)  # of each acquire and release
    with Holder("filelock", "/tmp/x/lock") as holder:
        holder.request_lock()
        began = holder.wait_until_held()
        ended = holder.release()
"""

from __future__ import annotations

import multiprocessing
import random
import shutil
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from types import TracebackType
from typing import Final, Self

import trio

import coord
from coord import blocking
from coord.recipes import Lock

TIMEOUT_SECONDS: Final = 60.0
WARM_UP: Final = 20
PATH: Final = "/lock"
WAIT_SECONDS: Final = (0.05, 0.1)
"""The range of the random time that a waiter waits before the lock is released. The randomness keeps the
release from aligning with the polling interval of a lock that polls."""

Acquire = Callable[[], AbstractContextManager[object]]
"""A function that returns a context manager which holds the lock."""


# -- the locks ----------------------------------------------------------------------------------------


@contextmanager
def _coord(address: str) -> Iterator[Acquire]:
    with blocking.connect(address) as zk:
        lock = blocking.Lock(zk, PATH)
        yield lambda: lock


@contextmanager
def _filelock(address: str) -> Iterator[Acquire]:
    from filelock import FileLock

    lock = FileLock(address)
    yield lambda: lock


@contextmanager
def _row(address: str) -> Iterator[Acquire]:
    import psycopg

    with psycopg.connect(address, autocommit=True) as postgres:

        @contextmanager
        def acquire() -> Iterator[None]:
            with postgres.transaction():
                postgres.execute("SELECT FROM jobs WHERE name = 'nightly' FOR UPDATE")
                yield

        yield acquire


@contextmanager
def _advisory(address: str) -> Iterator[Acquire]:
    import psycopg

    with psycopg.connect(address, autocommit=True) as postgres:

        @contextmanager
        def acquire() -> Iterator[None]:
            postgres.execute("SELECT pg_advisory_lock(1)")
            try:
                yield
            finally:
                postgres.execute("SELECT pg_advisory_unlock(1)")

        yield acquire


@contextmanager
def local_server(directory: Path) -> Iterator[str]:
    """Yield a ``local:`` connection string. The first client starts the server, which stops afterwards."""
    try:
        yield f"local:{directory}"
    finally:
        with suppress(ConnectionError, FileNotFoundError), socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(TIMEOUT_SECONDS)
            connection.connect(str(directory / "coord/clients"))
            shutil.rmtree(directory, ignore_errors=True)  # the server exits when its directory is gone
            connection.recv(1)


def create_row(address: str) -> None:
    """Create the row that is locked."""
    import psycopg

    with psycopg.connect(address) as postgres:
        postgres.execute("CREATE TABLE jobs (name text PRIMARY KEY)")
        postgres.execute("INSERT INTO jobs VALUES ('nightly')")


# -- programs that acquire a lock once, at the address in their argument ---------------------------------

_WITH_BLOCKING: Final = """\
import sys
from coord.blocking import Lock, connect

with connect(sys.argv[1]) as zk, Lock(zk, "/lock"):
    pass
"""
_WITH_TRIO: Final = """\
import sys
import coord
import trio
from coord.recipes import Lock

async def main():
    async with coord.connect(sys.argv[1]) as zk, Lock(zk, "/lock"):
        pass

trio.run(main)
"""
_WITH_FILELOCK: Final = """\
import sys
from filelock import FileLock

with FileLock(sys.argv[1]):
    pass
"""
_WITH_ROW: Final = """\
import sys
import psycopg

with psycopg.connect(sys.argv[1]) as postgres:
    postgres.execute("SELECT FROM jobs WHERE name = 'nightly' FOR UPDATE")
"""
_WITH_ADVISORY: Final = """\
import sys
import psycopg

with psycopg.connect(sys.argv[1]) as postgres:
    postgres.execute("SELECT pg_advisory_lock(1)")
"""


# -- all kinds ----------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Kind:
    """One kind of lock."""

    product: str
    """The product that provides the lock."""
    connected: Callable[[str], AbstractContextManager[Acquire]] | None
    """Connects to an address. It is None for coord's trio API, which needs async code."""
    program: str


KINDS: Final = {
    "coord.blocking": Kind("coord", _coord, _WITH_BLOCKING),
    "coord": Kind("coord", None, _WITH_TRIO),
    "filelock": Kind("filelock", _filelock, _WITH_FILELOCK),
    "Postgres row": Kind("Postgres", _row, _WITH_ROW),
    "advisory": Kind("Postgres", _advisory, _WITH_ADVISORY),
}
"""The kinds of lock, by column heading."""


# -- one process --------------------------------------------------------------------------------------


def time_uncontended(name: str, address: str, count: int) -> list[float]:
    """Acquire and release the lock `count` times in a new process, and return each duration."""
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply(_time_uncontended, (name, address, count))


def _time_uncontended(name: str, address: str, count: int) -> list[float]:
    connected = KINDS[name].connected
    if connected is None:
        return trio.run(_time_uncontended_in_trio, address, count)
    with connected(address) as acquire:
        seconds = []
        for _ in range(WARM_UP + count):
            began = time.perf_counter()
            with acquire():
                pass
            seconds.append(time.perf_counter() - began)
    return seconds[WARM_UP:]


async def _time_uncontended_in_trio(address: str, count: int) -> list[float]:
    async with coord.connect(address) as zk:
        lock = Lock(zk, PATH)
        seconds = []
        for _ in range(WARM_UP + count):
            began = time.perf_counter()
            async with lock:
                pass
            seconds.append(time.perf_counter() - began)
    return seconds[WARM_UP:]


# -- several processes --------------------------------------------------------------------------------


class Holder:
    """A child process that acquires and releases the lock on command."""

    def __init__(self, name: str, address: str) -> None:
        self._name = name
        context = multiprocessing.get_context("spawn")
        self._pipe, child_end = context.Pipe()
        self._process = context.Process(target=_hold, args=(name, address, child_end), daemon=True)
        self._process.start()
        child_end.close()
        self._receive_time()  # wait until the process has connected

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._pipe.close()  # the process then exits, unless it is waiting for the lock
        self._process.join(0 if kind else TIMEOUT_SECONDS)
        self._process.kill()
        self._process.join()

    def request_lock(self) -> None:
        self._pipe.send("take")

    def wait_until_held(self) -> float:
        """Wait until the process holds the lock, and return the time of the acquisition."""
        return self._receive_time()

    def release(self) -> float:
        """Release the lock, and return the time at which the release began."""
        self._pipe.send("release")
        return self._receive_time()

    def kill(self) -> float:
        """Send SIGKILL to the process, and return the time."""
        now = time.monotonic()
        self._process.kill()
        return now

    def _receive_time(self) -> float:
        try:
            if self._pipe.poll(TIMEOUT_SECONDS):
                return float(self._pipe.recv())
        except EOFError:
            raise OSError(f"a process that takes a lock of {self._name} has failed") from None
        raise OSError(f"a process did not get a lock of {self._name} within {TIMEOUT_SECONDS:g} s")


def free_after_kill(name: str, address: str) -> float:
    """Kill the holder, and return the seconds until a waiting process has the lock."""
    with Holder(name, address) as holder, Holder(name, address) as waiter:
        holder.request_lock()
        holder.wait_until_held()
        waiter.request_lock()
        time.sleep(random.uniform(*WAIT_SECONDS))
        killed = holder.kill()
        seconds = waiter.wait_until_held() - killed
        waiter.release()
        return seconds


def _hold(name: str, address: str, pipe: Connection) -> None:
    connected = KINDS[name].connected
    if connected is None:
        trio.run(_hold_in_trio, address, pipe)
        return
    with connected(address) as acquire:
        pipe.send(time.monotonic())
        while _receive_command(pipe):
            with acquire():
                pipe.send(time.monotonic())
                _receive_command(pipe)
                released_at = time.monotonic()
            pipe.send(released_at)


async def _hold_in_trio(address: str, pipe: Connection) -> None:
    async with coord.connect(address) as zk:
        lock = Lock(zk, PATH)
        pipe.send(time.monotonic())
        while await trio.to_thread.run_sync(_receive_command, pipe):
            async with lock:
                pipe.send(time.monotonic())
                await trio.to_thread.run_sync(_receive_command, pipe)
                released_at = time.monotonic()
            pipe.send(released_at)


def _receive_command(pipe: Connection) -> bool:
    """Wait for the next command. Return False if the pipe was closed."""
    try:
        pipe.recv()
    except EOFError:
        return False
    return True
