"""Memory that a server has freed does not count as its use."""

from __future__ import annotations

import platform

import pytest

from coord.config import Config
from coord.server.memory_meter import MemoryMeter
from coord.server.spare_memory import SpareMemory, SystemMemory
from tests.support.memory_limits import MIB, LimitedMemory
from tests.unit.replica.member import Member


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc is asked to return its memory")
def test_freed_buffers_do_not_count():
    system = SystemMemory()
    buffers = [b"x" * (100_000 + number) for number in range(600)]  # They are too small for `mmap`.
    buffers = buffers[49::50]  # The remaining ones keep the heap from shrinking.
    before = system.memory_use(())
    memory = SpareMemory(system, Config(memory_limit_mb=before // MIB))
    replica = Member().replica
    MemoryMeter(memory).measure(replica, 0)
    assert replica.context.memory.use.used < before - 30 * MIB
    assert len(buffers) == 12


def test_the_heap_is_trimmed_rarely_unless_no_memory_is_free():
    trimmed_at = []

    class System(LimitedMemory):
        def release_freed_memory(self):
            trimmed_at.append(second)

    system = System(limit=100 * MIB)
    meter = MemoryMeter(SpareMemory(system, Config()))
    replica = Member().replica
    for second, share in enumerate([70] * 5 + [77] * 25 + [93] * 3 + [84] * 5, start=-5):
        system.own_use = share * MIB
        meter.measure(replica, 1000 * (second + 5))
    assert trimmed_at == [0, 10, 20, 25, 26, 27]
