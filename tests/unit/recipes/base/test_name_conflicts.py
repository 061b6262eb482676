"""Conflicts over a name that several clients want. Broker ids and member names follow the same rules."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

import pytest
import trio
from trio.testing import MockClock

from coord import Client, CoordError, RequestTooLarge, SessionState
from recipes import CURATOR, BrokerIdTaken, BrokerInfo, BrokerRegistry, MemberNameTaken, Party
from tests.support.waiting import time_limit
from tests.unit.recipes.faults import TIMEOUT, open_world

Claim = Callable[..., AbstractAsyncContextManager[object]]


def register(zk: Client, extra: str = "") -> AbstractAsyncContextManager[object]:
    return BrokerRegistry(zk).register(BrokerInfo(7, [("PLAINTEXT", "host", 9092)], rack=extra))


def join(zk: Client, extra: str = "") -> AbstractAsyncContextManager[object]:
    return Party(zk, "/brokers/ids", layout=CURATOR).join(extra.encode(), name="7")


PATH = "/brokers/ids/7"
BOTH = pytest.mark.parametrize(
    ("claim", "taken"), [(register, BrokerIdTaken), (join, MemberNameTaken)], ids=["broker", "member"]
)


@pytest.mark.slow
@BOTH
async def test_a_name_counts_as_taken_although_its_owner_changes_its_data(
    autojump_clock: MockClock, claim: Claim, taken: type[CoordError]
) -> None:
    async with open_world(2) as world, trio.open_nursery() as nursery:
        one, two = (member.zk for member in world.members)

        async def change() -> None:
            while True:
                await trio.sleep(1)
                data, _ = await one.get(PATH)
                await one.set(PATH, data)

        async with claim(one):
            nursery.start_soon(change)
            begin = trio.current_time()
            with time_limit("the claim is refused", 5 * TIMEOUT), pytest.raises(taken):
                async with claim(two):
                    pytest.fail("claimed")
            assert trio.current_time() - begin == pytest.approx(2 * TIMEOUT + 5, abs=0.1)
            nursery.cancel_scope.cancel()


@pytest.mark.slow
@BOTH
async def test_after_an_interruption_it_reads_again_before_it_gives_up(
    autojump_clock: MockClock, claim: Claim, taken: type[CoordError]
) -> None:
    async with open_world(2) as world:
        one, two = world.members
        claimed = trio.Event()

        async def take_over() -> None:
            async with claim(two.zk):
                claimed.set()

        async with claim(one.zk):
            two.start(take_over)
            await world.settle()
            two.proxy.close()
            await two.zk.session.state.wait_value(SessionState.SUSPENDED)
        await trio.sleep(2 * TIMEOUT)
        two.proxy.reopen()
        with time_limit("the name is claimed", TIMEOUT):  # the client may be in a pause between two attempts
            await claimed.wait()


@BOTH
async def test_data_that_are_too_large_are_refused(
    autojump_clock: MockClock, claim: Claim, taken: type[CoordError]
) -> None:
    async with open_world(1) as world:
        with time_limit("the oversized request is refused", 5 * TIMEOUT), pytest.raises(RequestTooLarge):
            async with claim(world.members[0].zk, "x" * 1_100_000):
                pytest.fail("claimed")
