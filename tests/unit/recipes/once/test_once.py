"""`Once`: each turn (occurrence) of a job runs once, however many workers request it."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

import json
from typing import Any

import pytest
import trio

import coord
from coord import Client
from coord.recipes.once.layout import SUMMARY_NAMES_MAX, record_path
from coord.recipes.once.once import SHARDS_PER_CLEANUP
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Grant, LockLost, Once
from tests.support.proxy import Proxy, open_proxy
from tests.support.servers import Implementation, chosen_implementation
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.once.released_once import released_turn

PATH = "/jobs/report"


@pytest.fixture
def tick_time() -> float:
    return 5.0


@pytest.mark.slow
async def test_one_of_several_workers_does_it_each_day(hosts: str) -> None:
    did: list[tuple[int, str]] = []

    async def work(number: int) -> None:
        async with coord.connect(hosts, timeout=30) as zk:
            for day in ("monday", "tuesday"):
                async with Once(zk, PATH).turn(day) as grant:
                    if grant:
                        did.append((number, day))
                        await trio.sleep(number)

    async with trio.open_nursery() as nursery:
        for number in range(5):
            nursery.start_soon(work, number)
    assert sorted(day for _, day in did) == ["monday", "tuesday"]


async def test_a_late_worker_does_nothing(zk: Client) -> None:
    for within, times in ((3600, 1), (0, 4)):
        job = Once(zk, f"{PATH}/{within}", within=within)
        turns = []
        for _ in range(4):
            async with job.turn() as grant:
                turns.append(grant is not None)
        assert turns == [True] * times + [False] * (4 - times)


async def test_after_a_failure_or_crash_the_next_worker_does_it(hosts: str, zk: Client) -> None:
    job = Once(zk, PATH)
    with pytest.raises(ZeroDivisionError):
        async with job.turn("monday") as grant:
            raise ZeroDivisionError
    async with coord.connect(hosts, timeout=30) as other:
        with pytest.raises(LockLost):
            async with Once(other, PATH).turn("monday") as grant:
                assert grant
                await zk.delete(grant.path)
                await trio.sleep_forever()
    async with job.turn("monday") as grant:
        assert grant
    async with job.turn("monday") as grant:
        assert grant is None


@pytest.mark.slow
async def test_a_worker_that_does_not_wait_relies_on_no_running_turn(hosts: str, zk: Client) -> None:
    for parallel in (False, True):
        mine = Once(zk, f"{PATH}/{parallel}", parallel=parallel)
        async with coord.connect(hosts, timeout=30) as other:
            async with Once(other, mine.path).turn("monday") as grant:
                assert grant
                with pytest.raises(trio.WouldBlock, match=f"{mine.path} is busy with the requested turn"):
                    async with mine.turn("monday", wait=False):
                        pytest.fail("monday may still fail")
                with pytest.raises(trio.WouldBlock, match=f"{mine.path} is busy with another turn"):
                    async with mine.turn("tuesday", wait=False):
                        pytest.fail("somebody is at monday")
                with pytest.raises(trio.TooSlowError):
                    async with mine.turn("monday", timeout=1):
                        pytest.fail("there is somebody at it")
            async with mine.turn("monday", wait=False) as grant:
                assert grant is None
            async with mine.turn("tuesday", wait=False) as grant:
                assert grant


@pytest.mark.parametrize("parallel", [False, True])
async def test_a_worker_that_does_not_wait_does_the_turn_if_the_others_have_just_left(
    hosts: str, zk: Client, *, parallel: bool
) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        done = trio.Event()

        async def work() -> None:
            async with Once(client, PATH, parallel=parallel).turn("tuesday", wait=False) as grant:
                assert grant
            done.set()

        async with trio.open_nursery() as nursery:
            async with Once(zk, PATH).turn("monday"):
                asks_who_is_there = proxy.hold(Op.GET_CHILDREN)  # after it has found the lock busy
                nursery.start_soon(work)
                await asks_who_is_there.wait()
            proxy.let_pass()
        assert done.is_set()


async def test_the_block_of_a_worker_without_work_delays_nobody(hosts: str, zk: Client) -> None:
    async with Once(zk, PATH).turn("monday"):
        pass
    async with Once(zk, PATH).turn("monday") as grant, coord.connect(hosts, timeout=30) as other:
        assert grant is None
        async with Once(other, PATH).turn("tuesday", wait=False) as theirs:
            assert theirs


@pytest.mark.parametrize("parallel", [False, True])
@pytest.mark.parametrize("options", [{}, {"timeout": 0}, {"timeout": 20}, {"wait": False}], ids=str)
async def test_a_completed_turn_does_not_wait_for_another_turn(
    hosts: str, zk: Client, options: dict[str, Any], *, parallel: bool
) -> None:
    async with Once(zk, PATH).turn("monday"):
        pass
    async with Once(zk, PATH).turn("tuesday"), coord.connect(hosts, timeout=30) as other:
        with trio.fail_after(30):
            async with Once(other, PATH, parallel=parallel).turn("monday", **options) as grant:
                assert grant is None


@pytest.mark.parametrize("op", [Op.SYNC, Op.GET_DATA])
async def test_a_completed_turn_is_recognized_despite_a_lost_reply(hosts: str, zk: Client, op: Op) -> None:
    async with Once(zk, PATH).turn("monday"):
        pass
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.swallow_reply(op)
        async with Once(zk, PATH).turn("tuesday"), Once(client, PATH).turn("monday", wait=False) as grant:
            assert grant is None
        assert proxy.lost.is_set()


async def test_a_function_runs_once_for_each_turn(zk: Client) -> None:
    async def report(grant: Grant) -> int:
        return grant.token

    assert await Once(zk, PATH).run(report, "monday")
    assert await Once(zk, PATH).run(report, "monday") is None


async def test_after_a_lost_reply_the_record_is_read(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        async with Once(client, PATH).turn("monday") as grant:
            assert grant
            proxy.swallow_reply(Op.MULTI)
        assert proxy.lost.is_set()
    async with Once(zk, PATH).turn("monday") as grant:
        assert grant is None


async def test_a_turn_ends_well_with_exit_status_0_only(zk: Client) -> None:
    ends = (SystemExit(), SystemExit(0), SystemExit(1), SystemExit("boom"), KeyboardInterrupt(), OSError())
    for number, end in enumerate(ends):
        with pytest.raises(type(end)) as caught:
            async with Once(zk, PATH).turn(number):
                raise end
        assert caught.value is end
    done = []
    for number in range(len(ends)):
        async with Once(zk, PATH).turn(number) as grant:
            done.append(grant is None)
    assert done == [True, True, False, False, False, False]


@pytest.mark.slow
async def test_a_cancellation_counts_only_before_the_end(zk: Client) -> None:
    done = 0

    async def attempt() -> None:
        async with Once(zk, PATH, parallel=True).turn("monday") as grant:
            if grant:
                await trio.lowlevel.checkpoint()
                nonlocal done
                done += 1

    async def nothing_stays() -> None:
        nonlocal done
        await zk.janitor.idle()
        if done:
            assert done == 1
            async with Once(zk, PATH).turn("monday", wait=False) as grant:
                assert grant is None
            await zk.delete_recursive(PATH)
        done = 0

    assert await cancel_everywhere(attempt, nothing_stays) > 10


@pytest.mark.slow
async def test_no_turn_is_forgotten_before_its_time(zk: Client) -> None:
    names = [*range(SUMMARY_NAMES_MAX + 20), "a/b", "a%2Fb", "", "x" * 100_000, "ü", "\ud83d", ".."]
    for is_new in (True, False):
        for name in names:
            async with Once(zk, PATH).turn(name) as grant:
                assert (grant is not None) == is_new


@pytest.mark.slow
async def test_many_records_make_no_turn_larger(hosts: str, zk: Client) -> None:
    """It costs no more requests, and lists nothing but the buckets."""

    async def requests(proxy: Proxy, client: Client, name: str) -> int:
        before = len(proxy.requests)
        async with Once(client, PATH).turn(name) as grant:
            assert grant
        return sum(op != Op.PING for op in proxy.requests[before:])

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await requests(proxy, client, "a")
        few = await requests(proxy, client, "a7")
        for number in range(2 * SUMMARY_NAMES_MAX):
            async with Once(zk, PATH).turn(number):
                pass
        assert await requests(proxy, client, "b") <= few
        assert len(await zk.children(f"{PATH}/turns")) <= 2


async def test_old_records_are_deleted_a_few_at_a_time(zk: Client) -> None:
    old, later = f"{PATH}/turns/2020-01-01T00Z", f"{PATH}/turns/history"
    for place in range(SHARDS_PER_CLEANUP + 1):
        for number in range(3):
            await zk.create(f"{old}/{place:02x}/{number}", make_parents=True)
    await zk.create(later)
    left = []
    for day in range(3):
        async with Once(zk, PATH).turn(day):
            pass
        left.append(0 if await zk.exists(old) is None else await zk.count_descendants(old))
    assert left == [4, 0, 0]
    assert await zk.exists(later)
    async with Once(zk, PATH).turn(0) as grant:
        assert grant is None


# -- parallel turns, and workers of the first release ---------------------------------------------------


async def test_different_turns_are_done_at_once_if_the_job_allows_it(hosts: str, zk: Client) -> None:
    async with (
        coord.connect(hosts, timeout=30) as other,
        Once(zk, PATH, parallel=True).turn("monday") as one,
        Once(other, PATH, parallel=True).turn("tuesday") as another,
    ):
        assert one
        assert another
    for day in ("monday", "tuesday"):
        async with Once(zk, PATH).turn(day) as grant:
            assert grant is None


@pytest.mark.slow
async def test_parallel_turns_of_one_client_conflict_at_most_once_each(hosts: str) -> None:
    names = [str(number) for number in range(10)]
    started: list[str] = []
    all_started = trio.Event()
    operations: list[str] = []

    class Operations(coord.Observer):
        def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
            operations.append(operation)

    async def run(zk: Client, name: str) -> None:
        async with Once(zk, PATH, parallel=True).turn(name):
            started.append(name)
            if len(started) == len(names):
                all_started.set()
            await all_started.wait()

    async with coord.connect(hosts, timeout=30, observer=Operations()) as zk:
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(run, zk, name)
        summary, _ = await zk.get(PATH)
    assert sorted(json.loads(summary)["done"]) == names
    assert len(names) <= operations.count("transaction") < 2 * len(names)


@pytest.mark.slow
@pytest.mark.parametrize("neighbour", ["serial", "released"])
async def test_a_serial_worker_excludes_all_others(hosts: str, neighbour: str) -> None:
    inside: list[str] = []
    did: list[str] = []

    async def do(name: str, *, alone: bool) -> None:
        assert inside == [] if alone else name not in inside
        did.append(name)
        inside.append(name)
        await trio.sleep(1)
        inside.remove(name)
        assert inside == [] or not alone

    async def work(kind: str, names: str) -> None:
        async with coord.connect(hosts, timeout=30) as zk:
            for name in names:
                if kind == "released":
                    async with released_turn(zk, PATH, name) as is_due:
                        if is_due:
                            await do(name, alone=True)
                else:
                    async with Once(zk, PATH, parallel=kind == "parallel").turn(name) as grant:
                        if grant:
                            await do(name, alone=kind == "serial")

    async with trio.open_nursery() as nursery:
        for kind, names in (("parallel", "abcd"), ("parallel", "abdc"), ("parallel", "bacd")):
            nursery.start_soon(work, kind, names)
        nursery.start_soon(work, neighbour, "dacbe")
    assert sorted(did) == ["a", "b", "c", "d", "e"]


@pytest.mark.slow
async def test_neither_release_repeats_what_the_other_has_done(zk: Client) -> None:
    """Also when the list of the first one is full of later turns."""
    names = [f"R{number}" for number in range(SUMMARY_NAMES_MAX)]
    for name in names[:50]:
        async with released_turn(zk, PATH, name) as is_due:
            assert is_due
    for name in names:
        async with Once(zk, PATH).turn(name) as grant:
            assert (grant is None) == (name in names[:50])
    for name in names:
        async with released_turn(zk, PATH, name) as is_due:
            assert not is_due
    for number in range(SUMMARY_NAMES_MAX):
        async with Once(zk, PATH).turn(f"S{number}"):
            pass
    for name in names:
        async with Once(zk, PATH).turn(name) as grant:
            assert grant is None


async def test_both_releases_tell_turns_without_a_name_apart(zk: Client) -> None:
    async with released_turn(zk, PATH, "", 3600) as is_due:
        assert is_due
    job = Once(zk, PATH, within=3600)
    for empty in (None, ""):
        async with job.turn(empty) as grant:
            assert grant is None
    for hours in (-1, 24):  # an hour later; after the server's clock, which was a day ahead, was put back
        data, stat = await zk.get(PATH)
        record = {**json.loads(data), "asked_ms": stat.mtime + hours * 3_600_000}
        await zk.set(PATH, json.dumps(record).encode())
        async with job.turn() as grant:
            assert grant
        async with released_turn(zk, PATH, "", 3600) as is_due:
            assert not is_due


@pytest.mark.slow
@pytest.mark.skipif(
    chosen_implementation() is not Implementation.COORD, reason="needs a server whose clock can be set"
)
async def test_a_program_that_runs_on_needs_no_clock_of_a_server() -> None:
    """Ann does the job each hour. Bob, who begins later, asks each hour, too."""
    did = []
    async with (
        embedded_server(tick_time=60) as server,
        coord.connect(server.connect_string, timeout=1000) as zk,
    ):
        for hour in range(3):
            for name in ("ann", "bob"):
                async with Once(zk, PATH, within=3500).turn() as grant:
                    if grant:
                        did.append((hour, name))
                await trio.sleep(1800)
            server._environment._wall._ahead -= 1800  # put back again and again
    assert did == [(hour, "ann") for hour in range(3)]


async def test_nobody_waits_for_himself(zk: Client) -> None:
    for parallel in (False, True):
        job = Once(zk, f"{PATH}/{parallel}", parallel=parallel)
        async with job.turn("monday"):
            with pytest.raises(RuntimeError, match="this task "):
                async with job.turn("monday"):
                    pytest.fail("twice")


# -- errors ---------------------------------------------------------------------------------------------


async def test_errors_have_a_message(zk: Client) -> None:
    with pytest.raises(ValueError, match="'jobs': it must start with '/'"):
        Once(zk, "jobs")
    for remember in (0, -1, float("nan"), float("inf")):
        with pytest.raises(ValueError, match=f"remember must be greater than 0 .*job {PATH}"):
            Once(zk, PATH, remember=remember)
    for seconds in (-2, float("nan")):
        with pytest.raises(ValueError, match="within must not be negative"):
            Once(zk, PATH, within=seconds)
        with pytest.raises(ValueError, match="timeout must be a non-negative"):
            async with Once(zk, PATH).turn("monday", timeout=seconds):
                pytest.fail("the timeout is invalid")
    with pytest.raises(ValueError, match=f"a turn of {PATH} needs a name"):
        async with Once(zk, PATH).turn():
            pytest.fail("which one?")
    with pytest.raises(TypeError, match=f"must be a string, an integer or a date.*job {PATH}"):
        async with Once(zk, PATH).turn(1.5):
            pytest.fail("which one?")
    async with Once(zk, PATH).turn("monday"):
        pass
    (bucket,) = await zk.children(f"{PATH}/turns")
    record = f"{PATH}/turns/{bucket}/{record_path('tuesday')}"
    await zk.create(record, b"[" * 100_000, make_parents=True)
    with pytest.raises(ValueError, match=f"{record} does not contain a turn record"):
        async with Once(zk, PATH).turn("tuesday"):
            pytest.fail("is it done?")
    await zk.set(PATH, b"[" * 100_000)
    with pytest.raises(ValueError, match=f"{PATH} does not contain a job record"):
        async with Once(zk, PATH).turn("monday"):
            pytest.fail("this is no job")


async def test_a_turn_cannot_decorate_a_function(hosts: str) -> None:
    """The function would also run if the turn is done. A subclass's name must not matter."""

    class Nightly(Once):
        pass

    async with coord.connect(hosts) as zk:
        for recipe in (Once, Nightly):
            with pytest.raises(TypeError, match="would run even if nothing is granted"):
                recipe(zk, PATH).turn("monday")(trio.sleep)
