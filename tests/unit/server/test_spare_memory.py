"""How a server divides its spare memory, and how a limit shortens its segments."""

from __future__ import annotations

import math
from contextlib import nullcontext
from dataclasses import dataclass

import pytest
import trio

from coord.config import Config, Member
from coord.limits import SEGMENT_BYTES_TARGET, SNAPSHOT_ENTRIES
from coord.operating.readers.processes import read_replica_config
from coord.replica.log_rolling import LogRolling
from coord.server.disk.background_process import ProcessFailed
from coord.server.spare_memory import CHECK_SECONDS, SpareMemory
from coord.state.frozen_state import EncodingFailed
from coord.state.machine import Machine
from coord.wire.log_entry import Batch
from coord.wire.records import Op, SetDataRequest
from tests.support.memory_limits import MIB, LimitedMemory
from tests.unit.state.applier import Applier

HOST = 64 * 1024 * MIB


def memory_with(limit: int, used: int, others: int = 0, **config) -> SpareMemory:
    """The sizes are those of a cgroup, in MiB."""
    return SpareMemory(
        LimitedMemory(limit=limit * MIB, used=others * MIB, own_use=used * MIB), Config(**config)
    )


@dataclass
class Host(LimitedMemory):
    """A host without cgroups."""

    limit: int = HOST
    available: int = HOST

    def cgroup_memory_uses(self):
        return []

    def host_memory(self):
        return self.limit, self.available


@pytest.mark.parametrize(
    ("limit", "used", "state", "fits"),
    [(1024, 400, 255, True), (260, 155, 100, False), (1024, 900, 1, False)],
)
def test_a_child_needs_room_for_the_state(limit, used, state, fits):
    assert memory_with(limit, used).has_room_for_child(state * MIB) == fits


def test_the_hosts_memory_is_a_limit_too():
    assert not SpareMemory(Host(own_use=HOST * 6 // 10), Config()).has_room_for_child(HOST // 2)


@pytest.mark.parametrize(("available", "fits"), [(1000, True), (150, False)])
def test_a_child_needs_only_its_own_room_on_a_host_that_others_keep_nearly_full(available, fits):
    memory = SpareMemory(Host(own_use=150 * MIB, available=available * MIB), Config())
    assert memory.has_room_for_child(100 * MIB) == fits


def test_other_programs_reduce_the_spare_memory_but_are_neither_limit_nor_use():
    memory = SpareMemory(Host(own_use=200 * MIB, available=100 * MIB), Config())
    assert (memory.limit(), memory.use(), memory.available()) == (HOST, 200 * MIB, 70 * MIB)
    memory = memory_with(1000, 200, others=600)
    assert (memory.limit(), memory.use(), memory.available()) == (1000 * MIB, 200 * MIB, 100 * MIB)


@pytest.mark.parametrize(("configured", "spare"), [(500, 250), (1000, 400), (2000, 1600)])
def test_a_configured_limit_replaces_the_detected_one(configured, spare):
    memory = memory_with(1000, 200, others=300, memory_limit_mb=configured)
    assert (memory.limit(), memory.available()) == (configured * MIB, spare * MIB)


@pytest.mark.posix("needs read replicas, which Windows lacks")
def test_a_read_replica_has_the_limit_and_the_copies_of_its_server():
    config = Config(members={1: Member("127.0.0.1", 2888, 3888)}, my_id=1, readers=2, memory_limit_mb=100)
    for own in (config, read_replica_config(config, 1, 2181, -1)):
        memory = SpareMemory(Host(), own)
        assert (memory.limit(), memory.copies) == (100 * MIB, 3)


def test_everything_fits_if_the_system_reports_no_limit():
    memory = SpareMemory(Host(limit=0), Config())
    assert memory.has_room_for_child(HOST)
    assert memory.room_of_follower() == math.inf


@pytest.mark.parametrize(("used", "others"), [(400, 0), (0, 400)])
async def test_two_children_do_not_get_the_same_memory(used, others):
    memory = memory_with(1024, used, others)
    async with memory.reserve_for_child(255 * MIB):
        assert not memory.has_room_for_child(255 * MIB)
    assert memory.has_room_for_child(255 * MIB)


def test_a_followers_room_ignores_the_other_processes_of_a_cgroup():
    memory = memory_with(400, 100, others=290)
    assert memory.room_of_follower() == 300 * MIB
    assert memory_with(160, 200).room_of_follower() == 10 * MIB


def large_znodes(count: int) -> Applier:
    log = Applier()
    for number in range(count):
        log.create(f"/{number}", bytes(MIB // 2))
    return log


def rewrite(log: Applier, numbers: range) -> None:
    for number in numbers:
        log.ok(Op.SET_DATA, SetDataRequest(f"/{number}", b"new", -1))


async def test_two_saves_share_the_memory_and_the_one_with_more_copies_fails():
    log = large_znodes(8)
    memory = memory_with(160, 144)  # The copies get a quarter of 16 MiB, less the buffers.
    async with memory.freeze(log.machine) as backup:
        rewrite(log, range(4))
        expected = list(log.machine.snapshot())
        async with memory.freeze(log.machine) as snapshot:
            rewrite(log, range(4, 7))
            assert list(filter(None, snapshot.steps())) == expected
        with pytest.raises(EncodingFailed, match="too much data has changed"):
            list(backup.steps())


@pytest.mark.parametrize("has_child", [False, True])
async def test_a_save_does_not_get_the_memory_of_a_child(has_child):
    log = large_znodes(20)
    memory = memory_with(100, 30)
    expected = list(log.machine.snapshot())
    async with (
        memory.freeze(log.machine) as frozen,
        memory.reserve_for_child(5 * MIB) if has_child else nullcontext(),
    ):
        rewrite(log, range(20))
        if has_child:
            with pytest.raises(EncodingFailed):
                list(frozen.steps())
        else:
            assert list(filter(None, frozen.steps())) == expected


async def test_releasing_a_stopped_server_frees_its_znodes_and_ends_its_saves():
    log = large_znodes(2)
    memory = memory_with(1024, 100)
    async with memory.freeze(log.machine) as frozen:
        memory.release(log.machine)
        assert log.machine.tree.nodes.keys() == Machine().tree.nodes.keys()
        with pytest.raises(EncodingFailed, match="the server has stopped"):
            list(frozen.steps())


@pytest.mark.parametrize(("used", "succeeds"), [(850, True), (990, False)])
async def test_a_save_does_not_use_memory_that_is_not_free(used, succeeds):
    log = large_znodes(8)
    async with memory_with(1000, used).freeze(log.machine) as frozen:
        rewrite(log, range(8))
        with nullcontext() if succeeds else pytest.raises(EncodingFailed):
            list(frozen.steps())


async def test_a_save_succeeds_on_a_host_that_others_keep_nearly_full():
    log = large_znodes(8)
    async with SpareMemory(Host(own_use=2000 * MIB, available=50 * MIB), Config()).freeze(
        log.machine
    ) as frozen:
        rewrite(log, range(8))
        assert list(frozen.steps())


async def test_a_save_gives_up_its_copies_if_the_memory_fills_meanwhile(autojump_clock):
    log = large_znodes(8)
    system = LimitedMemory(limit=1000 * MIB, used=0)
    async with SpareMemory(system, Config()).freeze(log.machine) as frozen:
        rewrite(log, range(8))
        await trio.sleep(1)
        assert frozen.copied_bytes
        system.own_use = 995 * MIB
        await trio.sleep(2 * CHECK_SECONDS)
        assert not frozen.copied_bytes


async def test_a_child_is_ended_if_the_memory_fills_meanwhile(autojump_clock):
    system = LimitedMemory(limit=1000 * MIB, used=0)
    memory = SpareMemory(system, Config())

    async def run_child(used):
        system.used = 0
        async with memory.reserve_for_child(MIB):
            system.used = used * MIB
            await trio.sleep(1)

    await run_child(940)
    with pytest.raises(ProcessFailed, match="the memory is nearly full"):
        await run_child(960)


# -- segments -------------------------------------------------------------------------------------------


def segment_length(limit: float, state: int, entry_bytes: int) -> int:
    """Return the number of entries in a segment, to the next hundred. `limit` and `state` are in MiB."""
    machine = Machine()
    machine.tree.data_bytes = state * MIB
    rolling = LogRolling(Config(), [])
    rolling.memory_limit = limit * MIB
    rolling.applied(machine)
    batch = Batch(1, 0, [(0, 0, Op.NOOP, (), b"")] * 100)
    entries = 0
    while not rolling.due():
        rolling.logged(batch, 100 * entry_bytes)
        entries += 100
    return entries


@pytest.mark.parametrize("entry_bytes", [50, 1000, 50_000])
@pytest.mark.parametrize(("limit", "state"), [(1024, 255), (512, 1), (65536, 16000)])
def test_a_state_below_a_quarter_of_a_large_limit_keeps_its_segments(limit, state, entry_bytes):
    assert segment_length(limit, state, entry_bytes) == segment_length(math.inf, state, entry_bytes)


def test_two_segments_fit_into_the_last_quarter_of_a_tight_limit():
    assert segment_length(math.inf, 150, 5000) * 5000 >= SEGMENT_BYTES_TARGET
    assert 4 * MIB < segment_length(200, 150, 5000) * 5000 <= 9 * MIB
    assert segment_length(math.inf, 150, 50) == SNAPSHOT_ENTRIES
    assert 10_000 < segment_length(200, 150, 50) < 200 * MIB / 8 / 500


def test_a_due_snapshot_knows_the_largest_state_since_the_previous_one():
    """Its child replays the log through that state, even if most of it has been deleted since."""
    machine = Machine()
    empty = machine.estimated_bytes
    rolling = LogRolling(Config(snap_count=1), [])
    machine.tree.data_bytes += 100 * MIB
    rolling.recovered(machine, [])
    machine.tree.data_bytes -= 100 * MIB
    for machine.zxid in (1, 2):
        rolling.logged(Batch(machine.zxid, 0, [(0, 0, Op.NOOP, (), b"")]), 10)
        assert rolling.due()
        rolling.applied(machine)
    assert [due.peak_bytes for due in rolling.take(2)] == [empty + 100 * MIB, empty]
