"""Measures very large objects: a znode with many children, a session with many ephemeral znodes, a client
with many locks, and large values.

Meanwhile, another client reads a small znode. Its maximum latency shows whether one large request blocks
other clients. It does not write, because that would measure the disk.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import trio

import coord
from benchmarks.harness.output import Figure
from benchmarks.harness.servers import Implementation, Member, memory_of, scale_servers
from benchmarks.harness.wire import (
    CLOSE,
    Connection,
    create,
    create_many,
    get_children,
    get_data,
    set_data,
    sync,
)
from benchmarks.scale.repetition import warm_figures
from benchmarks.scale.znodes import READ_SECONDS
from coord.recipes import Lock
from coord.wire.records import ChildrenPageRequest, Op

PER_MULTI: Final = 100
WINDOW: Final = 10
PAGE: Final = 1000
VALUE: Final = bytes(1_000_000)
TIMEOUT_MS: Final = 40_000
_POSITION_BYTES: Final = 16


def children(implementation: Implementation, directory: Path, count: int) -> Iterator[Figure]:
    """Create the children of one znode, and list them."""
    with scale_servers(implementation, 1, directory) as (server,):
        yield from warm_figures([server], partial(_children, server, count))


def _children(server: Member, count: int) -> Iterator[Figure]:
    with Connection(server.address) as connection:
        _make_parents(connection)
        tenth = count // 10
        yield Figure("created, the first tenth", "/s", tenth / _create(connection, 0, tenth))
        _create(connection, tenth, count - tenth)
        yield Figure("created, the last tenth", "/s", tenth / _create(connection, count - tenth, count))
    yield from _with_reader(
        server, "all names in one reply", lambda connection: connection.call(get_children("/p"))
    )
    if server.implementation == Implementation.COORD:
        yield from _with_reader(server, f"all names in pages of {PAGE}", _list_in_pages)


def _make_parents(connection: Connection) -> None:
    """Create /p, the parent of the test znodes, and /r, which the other client reads."""
    for path in ("/p", "/r"):
        connection.call(create(path))


def _create(connection: Connection, first: int, end: int, *, ephemeral: bool = False) -> float:
    """Create children of /p, and return the seconds that it took."""
    began = time.monotonic()
    batches = (range(start, min(start + PER_MULTI, end)) for start in range(first, end, PER_MULTI))
    multis = (
        create_many(((f"/p/{number:09d}", b"x") for number in batch), ephemeral=ephemeral)
        for batch in batches
    )
    for _ in connection.pipeline(multis, WINDOW):
        pass
    return time.monotonic() - began


def _list_in_pages(connection: Connection) -> None:
    """List the children like `Client.children_pages`, but without decoding the names."""
    position = b""
    while True:
        page = ChildrenPageRequest("/p", False, PAGE, position)
        reply = connection.call((Op.GET_CHILDREN2, page.encode()))
        if reply.body.endswith(bytes(4)):
            return
        position = reply.body[-_POSITION_BYTES:]


def _with_reader(server: Member, name: str, work: Callable[[Connection], object]) -> Iterator[Figure]:
    """Yield the duration of `work`, and the maximum read latency of another client during it."""
    # Connect both first, because creating a session is a write that would queue behind the work.
    with (
        Connection(server.address) as connection,
        Connection(server.address) as reader,
        ThreadPoolExecutor(1) as executor,
    ):
        began = time.monotonic()
        future = executor.submit(work, connection)
        longest = _longest_read(reader, until=future.done)
        future.result()  # raises if the work has failed
        yield Figure(name, "s", time.monotonic() - began)
    yield Figure(f"longest read of another client, {name}", "ms", longest * 1000)


def _longest_read(connection: Connection, until: Callable[[], bool]) -> float:
    longest = 0.0
    while not until():
        began = time.monotonic()
        connection.call(get_data("/r"))
        longest = max(longest, time.monotonic() - began)
        time.sleep(READ_SECONDS)
    return longest


def ephemerals(implementation: Implementation, directory: Path, count: int) -> Iterator[Figure]:
    """End a session with many ephemeral znodes, in an ensemble of three."""
    with scale_servers(implementation, 3, directory) as members:
        yield from warm_figures(members, partial(_ephemerals, members, count))


def _ephemerals(members: Sequence[Member], count: int) -> Iterator[Figure]:
    with Connection(members[0].address, timeout_ms=TIMEOUT_MS) as owner:
        _make_parents(owner)
        yield Figure("created", "/s", count / _create(owner, 0, count, ephemeral=True))
        remaining: list[int] = []

        def end(connection: Connection) -> None:
            owner.call(CLOSE)
            connection.call(sync("/p"))
            remaining.append(int.from_bytes(connection.call(get_children("/p")).body[:4]))

        yield from _with_reader(members[-1], "the session ends", end)
    yield Figure("ephemerals left", "", remaining[0])
    if members[0].implementation == Implementation.COORD:
        elected = sum(member.log().count("elected to lead") for member in members)
        yield Figure("changes of the leader", "", elected - 1)


def locks(implementation: Implementation, directory: Path, count: int) -> Iterator[Figure]:
    """Hold many locks in one client."""
    with scale_servers(implementation, 1, directory) as (server,):
        yield from warm_figures([server], partial(_locks, server, count))


def _locks(server: Member, count: int) -> Iterator[Figure]:
    for held_count in (count // 10, count):
        taking, releasing, memory = trio.run(_hold, server, held_count)
        yield Figure(f"{held_count:,} locks taken", "us/lock", taking / held_count * 1e6)
        yield Figure(f"{held_count:,} locks released", "us/lock", releasing / held_count * 1e6)
        yield Figure(f"{held_count:,} locks: memory of the client", "kB/lock", memory / held_count / 1000)


async def _hold(server: Member, count: int) -> tuple[float, float, int]:
    """Seconds to take all locks, seconds to release them, and the client's memory for them."""
    hosts, release = f"{server.address[0]}:{server.address[1]}", trio.Event()
    before, began = memory_of(os.getpid()), time.monotonic()

    async def hold(number: int) -> None:
        async with Lock(zk, f"/locks/{count}/{number:06d}"):
            held.append(number)
            if len(held) == count:
                all_held.set()
            await release.wait()

    async with coord.connect(hosts) as zk:
        held, all_held = list[int](), trio.Event()
        async with trio.open_nursery() as nursery:
            for number in range(count):
                nursery.start_soon(hold, number)
            await all_held.wait()
            taken, memory = time.monotonic(), memory_of(os.getpid()) - before
            release.set()
        return taken - began, time.monotonic() - taken, memory


def values(implementation: Implementation, directory: Path, count: int) -> Iterator[Figure]:
    """Write and read values of a megabyte."""
    with scale_servers(implementation, 1, directory) as (server,):
        yield from warm_figures([server], partial(_values, server, count))


def _values(server: Member, count: int) -> Iterator[Figure]:
    empty = server.memory_bytes()
    with Connection(server.address) as connection:
        _make_parents(connection)
        began = time.monotonic()
        for number in range(count):
            connection.call(create(f"/{number}", VALUE))
        yield Figure("written", "MB/s", count / (time.monotonic() - began))
        yield Figure("memory of the server", "MB each", (server.memory_bytes() - empty) / count / 1e6)
        began = time.monotonic()
        for number in range(count):
            connection.call(get_data(f"/{number}"))
        yield Figure("read", "MB/s", count / (time.monotonic() - began))
    yield from _rewrite(server, count)


def _rewrite(server: Member, count: int) -> Iterator[Figure]:
    def work(connection: Connection) -> None:
        for number in range(count):
            connection.call(set_data(f"/{number}", VALUE))

    yield from _with_reader(server, "all values replaced", work)
