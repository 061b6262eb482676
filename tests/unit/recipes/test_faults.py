"""The fault injection in `faults` works as documented. The tests use a lock as the example."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.testing import embedded_server
from recipes import Lock, LockLost
from tests.unit.recipes.faults import (
    EXPIRE,
    FAULTS,
    TIMEOUT,
    Step,
    World,
    cancel_everywhere,
    open_world,
    stateful,
)

PATH = "/lock"


async def test_every_checkpoint_is_cancelled_once(autojump_clock: MockClock) -> None:
    reached: list[int] = []

    async def attempt() -> None:
        for step in range(5):
            reached.append(step)
            await trio.lowlevel.checkpoint()

    async def check() -> None:
        reached.append(-1)

    assert await cancel_everywhere(attempt, check, stride=1) >= 5
    runs = " ".join(map(str, reached)).split(" -1")
    assert {len(run.split()) for run in runs} == set(range(6))


async def test_deadlines_are_met_exactly(autojump_clock: MockClock) -> None:
    """The block is stopped a sixth of the timeout before the session can expire; then the next contender
    holds."""
    async with open_world(2) as world:
        one, two = world.members
        held = trio.Event()
        with pytest.raises(LockLost):  # noqa: PT012 (the block raises)
            async with Lock(one.zk, PATH):
                two.start(_hold, two.zk, held)
                await world.settle()
                one.proxy.close()
                begin = trio.current_time()
                await trio.sleep_forever()
        assert trio.current_time() - begin == pytest.approx(TIMEOUT * 5 / 6, abs=0.01)
        assert not held.is_set()
        await held.wait()
        assert trio.current_time() - begin == pytest.approx(TIMEOUT, abs=1.1)  # the server may be a tick late


async def _hold(zk: coord.Client, held: trio.Event) -> None:
    async with Lock(zk, PATH):
        held.set()
        await trio.sleep_forever()


async def test_a_cancelled_acquire_leaves_nothing(autojump_clock: MockClock) -> None:
    async with (
        embedded_server() as server,
        coord.connect(server.connect_string) as zk,
    ):
        await zk.create(PATH)

        async def attempt() -> None:
            async with Lock(zk, PATH):
                pass

        async def nothing_stays() -> None:
            await zk.janitor.idle()
            assert await zk.children(PATH) == []

        assert await cancel_everywhere(attempt, nothing_stays) > 5


@stateful("enter", "leave", *FAULTS, members=3)
async def test_the_lock_has_one_holder_whatever_happens(world: World, steps: list[Step]) -> None:
    await contend_at_random(world, steps, overlapping=False)


@stateful("enter", "leave", EXPIRE, *FAULTS, members=3)
async def test_late_writes_lose_no_update(world: World, steps: list[Step]) -> None:
    await contend_at_random(world, steps, overlapping=True)


async def contend_at_random(world: World, steps: list[Step], *, overlapping: bool) -> None:
    """Each holder reads a counter when it enters, and writes the next value when it leaves, fenced by its
    grant."""
    holders: list[int] = []
    leave: dict[int, trio.Event] = {}
    written, unknown = 0, 0
    await world.zk.create("/counter", b"0")

    async def contend(zk: coord.Client, number: int) -> None:
        nonlocal written, unknown
        async with Lock(zk, PATH).acquire(on_loss="move_on") as grant:
            holders.append(number)
            try:
                assert len(holders) == 1 or overlapping
                value = int((await zk.get("/counter", linearizable=True))[0])
                await leave[number].wait()
                async with grant.transaction() as transaction:
                    transaction.set("/counter", b"%d" % (value + 1))
                written += 1
            except coord.ConnectionLost:
                unknown += 1
            except (LockLost, coord.SessionExpired):
                pass
            finally:
                holders.remove(number)

    for number, step in enumerate(steps):
        member = world.members[step.member]
        if step.action == "enter":
            leave[number] = trio.Event()
            member.start(contend, member.zk, number)
        elif step.action == "leave":
            for holder in holders:
                leave[holder].set()
        else:
            await world.inflict(step)
        await world.settle()
    for event in leave.values():
        event.set()
    await world.heal()
    assert holders == []
    assert written <= int((await world.zk.get("/counter"))[0]) <= written + unknown
    assert await world.zk.exists(PATH) is None or await world.zk.children(PATH) == []
