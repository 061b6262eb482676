"""A double barrier reports its participants through its method, its messages and `coord locks`."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from coord.tools.locks.listing import locks
from recipes import KAZOO, DoubleBarrier, Lock
from tests.integration.cli.recorder import Recorder
from tests.unit.recipes.barriers.double_members import PATH, Member, until_members
from tests.unit.recipes.faults import open_world

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def test_participants_are_listed_in_order_of_arrival() -> None:
    async with open_world(0) as world, trio.open_nursery() as nursery:
        barrier = DoubleBarrier(world.zk, PATH, 3, layout=KAZOO)
        assert await barrier.participants() == []
        await world.zk.ensure_path(f"{PATH}/notes")
        names = ["b", None, "a"]
        for name in names:
            Member(world.zk, nursery, 3, name=name)
            await world.settle()
        found = [(participant.name, participant.data) for participant in await barrier.participants()]
        assert found == [(name, b"somebody") for name in names]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("timeout", [0, 5])
async def test_a_timeout_names_a_bounded_number_of_participants(timeout: int) -> None:
    async with open_world(0) as world, trio.open_nursery() as nursery:
        for name in ["a", *[None] * 12]:
            Member(world.zk, nursery, 64, name=name)
        await until_members(world.zk, 13)
        await world.zk.create(f"{PATH}/notes")
        expected = r"14 arrived \(this member 'b'; 'a'; (session [^;]* 'somebody'[^;]*; ){9}3 not shown\)$"
        with trio.fail_after(timeout + 0.5), pytest.raises(trio.TooSlowError, match=expected):
            async with DoubleBarrier(world.zk, PATH, 64, layout=KAZOO, name="b").enter(timeout=timeout):
                pass
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_warnings_name_the_participants(caplog: pytest.LogCaptureFixture) -> None:
    async with open_world(0) as world, trio.open_nursery() as nursery:
        for name in "ab":
            Member(world.zk, nursery, 3, name=name, finish=True)
        await trio.sleep(61)
        assert "2 arrived (this member 'a'; 'b')" in caplog.text
        Member(world.zk, nursery, 3, name="slow")
        await trio.sleep(10)
        Member(world.zk, nursery, 3, name="late")
        await trio.sleep(61)
        assert "1 remaining ('slow')" in caplog.text
        nursery.cancel_scope.cancel()


async def test_coord_locks_shows_participants_but_no_holders() -> None:
    async with open_world(0) as world, trio.open_nursery() as nursery:
        once, live = Recorder(), Recorder()
        nursery.start_soon(partial(locks, world.zk, live, PATH, watch=True))
        await world.settle()
        Member(world.zk, nursery, name="a")
        await world.settle()
        assert await locks(world.zk, once, PATH) == 1
        for status in (once.results[-1], live.results[-1]):
            *_, head, line = status.text().splitlines()
            assert head == f"double barrier {PATH}: 1 arrived"
            assert line.endswith("name a")
            fields = status.json()
            assert fields["holders"] == fields["waiting"] == []
            assert [participant["name"] for participant in fields["participants"]] == ["a"]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_named", [True, False])
async def test_the_earliest_of_simultaneous_timeouts_names_all_participants(is_named: bool) -> None:
    errors = []

    async def work(name: str) -> None:
        barrier = DoubleBarrier(world.zk, PATH, 8, name, layout=KAZOO, name=name if is_named else None)
        with pytest.raises(trio.TooSlowError) as caught:
            async with barrier.enter(timeout=5):
                pass
        errors.append(str(caught.value))

    async with open_world(0) as world:
        async with trio.open_nursery() as nursery:
            for number in range(7):
                nursery.start_soon(work, f"worker-{number}")
        assert "7 arrived" in errors[0]
        assert errors[0].count("worker-") == (7 if is_named else 6)
        assert await DoubleBarrier(world.zk, PATH, 8, layout=KAZOO).participants() == []


@pytest.mark.parametrize(
    "name",
    [
        f"member-{'a' * 22}0123456789",
        f"member-{'a' * 32}-worker-0000000001",
        f"{'a' * 22}0123456789",
        "aaaaaaaa-aaaa-aaaa-aaaa-aa0123456789",
    ],
    ids=["unnamed", "named", "kazoo", "curator"],
)
async def test_a_participant_whose_name_ends_in_ten_digits_is_not_a_holder(zk, name: str) -> None:
    await zk.ensure_path(PATH)
    await zk.create(f"{PATH}/{name}", ephemeral=True)
    output = Recorder()
    assert await locks(zk, output, PATH) == 1
    assert output.results[-1].json()["holders"] == []


async def test_a_lock_with_an_unknown_layout_still_has_a_holder(zk) -> None:
    await zk.ensure_path(PATH)
    await zk.create(f"{PATH}/{'a' * 32}0000000001", ephemeral=True)
    assert await Lock(zk, PATH).locked()
    assert await locks(zk, Recorder(), PATH) == 0
