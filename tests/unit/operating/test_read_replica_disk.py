"""A read replica keeps one copy of the data."""

from __future__ import annotations

import tracemalloc
import weakref

from coord.internal.tasks import background_task
from coord.operating.readers.reader import NoDisk
from coord.server.disk.received_chunks import PackedCollector
from coord.state.machine import Machine
from coord.wire.peer_messages import Install
from coord.zab.interfaces import WriteBatch
from tests.support.waiting import until


class Chunks(list[bytes]):
    """Unlike a list, it can have a weak reference."""


async def test_the_chunks_of_a_snapshot_are_freed_once_it_is_restored() -> None:
    disk = NoDisk()
    chunks = Chunks(Machine().snapshot())
    reference = weakref.ref(chunks)
    disk.begin(WriteBatch(1, install=Install(0, chunks)), roll=False)
    del chunks
    tickets: list[int] = []
    async with background_task(lambda: disk.run(tickets.append)):
        await until(lambda: tickets == [1] and reference() is None)


def test_the_chunks_are_collected_in_one_allocation() -> None:
    """The process would keep the memory of many separate ones."""
    collector = PackedCollector()
    tracemalloc.start()
    try:
        for number in range(20):
            collector.add(bytes([number]) * 100_000)
        sizes = [trace.size for trace in tracemalloc.take_snapshot().traces]
    finally:
        tracemalloc.stop()
    assert len([size for size in sizes if size >= 100_000]) == 1
    assert list(collector.take()) == [bytes([number]) * 100_000 for number in range(20)]
    assert (collector.count, list(collector.take())) == (0, [])
