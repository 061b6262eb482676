"""The barrier. Pitfalls are numbered as in tests/known_bugs.md."""

# ruff: noqa: SIM117 (a nursery in its own `with` ends before the objects that its tasks use)

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import OPEN_ACL, READ_ACL, Client, NotEmpty, SessionExpired, SessionState
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Barrier
from tests.support.proxy import open_proxy
from tests.unit.recipes.contenders import end_session
from tests.unit.recipes.faults import cancel_everywhere, open_world

PATH = "/gates/one"


class Waiter:
    """A task that waits; `passed` is set when it continues."""

    def __init__(self, zk: Client, nursery: trio.Nursery) -> None:
        self.passed = trio.Event()
        self._zk = zk
        nursery.start_soon(self._run)

    async def _run(self) -> None:
        await Barrier(self._zk, PATH).wait()
        self.passed.set()

    async def still_waits(self) -> bool:
        """Wait until everything that was sent between server and client has arrived."""
        for _ in range(3):
            try:
                await self._zk.sync()
            except SessionExpired:
                pass
        return not self.passed.is_set()


async def test_opening_lets_all_waiting_tasks_through(hosts: str, zk: Client) -> None:
    barrier = Barrier(zk, PATH)
    await barrier.wait()  # open from the start
    await barrier.close()
    await barrier.close()
    assert await barrier.closed()
    async with coord.connect(hosts, timeout=30) as other, trio.open_nursery() as nursery:
        waiters = [Waiter(zk, nursery), Waiter(other, nursery)]
        for waiter in waiters:
            assert await waiter.still_waits()
        await Barrier(other, PATH).open()
    await barrier.open()
    assert not await barrier.closed()
    await barrier.wait()


async def test_pitfall_37_other_events_let_nobody_through(zk: Client) -> None:
    await Barrier(zk, PATH).close()
    async with trio.open_nursery() as nursery:
        waiter = Waiter(zk, nursery)
        assert await waiter.still_waits()
        await zk.set(PATH, b"something")
        assert await waiter.still_waits()
        await Barrier(zk, PATH).open()


async def test_pitfall_40_waiting_continues_across_connections_and_sessions(hosts: str, zk: Client) -> None:
    await Barrier(zk, PATH).close()
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        async with trio.open_nursery() as nursery:
            waiter = Waiter(other, nursery)
            assert await waiter.still_waits()
            proxy.cut()
            assert await waiter.still_waits()
            await end_session(hosts, other)
            assert await waiter.still_waits()
            proxy.close()
            await other.session.state.wait_value(SessionState.SUSPENDED)
            await Barrier(zk, PATH).open()
            proxy.reopen()
            await waiter.passed.wait()


async def test_pitfall_48_an_opening_counts_even_if_the_barrier_is_closed_again(
    hosts: str, zk: Client
) -> None:
    await Barrier(zk, PATH).close()
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        async with trio.open_nursery() as nursery:
            waiter = Waiter(other, nursery)
            assert await waiter.still_waits()
            proxy.close()
            await other.session.state.wait_value(SessionState.SUSPENDED)
            await Barrier(zk, PATH).open()
            await Barrier(zk, PATH).close()
            proxy.reopen()
            await waiter.passed.wait()


@pytest.mark.parametrize("expired", [False, True])
@pytest.mark.parametrize("reclosed", [False, True])
async def test_a_lost_reply_repeats_no_change(hosts: str, zk: Client, expired: bool, reclosed: bool) -> None:
    """A lost reply repeats neither change: a barrier that another client has closed since stays closed."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        barrier = Barrier(other, PATH)
        for op, change in ((Op.CREATE, barrier.close), (Op.DELETE, barrier.open)):
            await zk.ensure_path("/gates")
            proxy.swallow_reply(op, then_closed=True)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(change)
                await proxy.lost.wait()
                if expired:
                    await end_session(hosts, other)
                if reclosed and op is Op.DELETE:
                    await Barrier(zk, PATH).close()
                proxy.reopen()
            assert await Barrier(zk, PATH).closed() == (op is Op.CREATE or reclosed)


async def test_closing_a_closed_barrier_needs_no_permission_to_create(zk: Client) -> None:
    await Barrier(zk, PATH).close()
    await zk.set_acl("/gates", READ_ACL)
    await Barrier(zk, PATH).close()
    with pytest.raises(coord.NoAuth):
        await Barrier(zk, "/gates/two").close()


async def test_the_acl_is_not_for_parents(zk: Client) -> None:
    barrier = Barrier(zk, "/some/where/gate", acl=READ_ACL)
    await barrier.close()
    assert [(await zk.get_acl(path))[0] for path in ("/some/where", barrier.path)] == [
        list(OPEN_ACL),
        list(READ_ACL),
    ]
    await barrier.open()


async def test_znodes_below_are_not_deleted(zk: Client) -> None:
    await zk.create(PATH + "/child", make_parents=True)
    with pytest.raises(NotEmpty):
        await Barrier(zk, PATH).open()


async def test_the_barrier_is_usable_after_any_cancellation(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        barrier = Barrier(zk, PATH)

        async def attempt() -> None:
            await barrier.close()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(barrier.wait)
                await barrier.open()

        async def usable() -> None:
            await barrier.close()
            await barrier.open()
            assert await zk.exists(PATH) is None

        assert await cancel_everywhere(attempt, usable) > 10


@pytest.mark.slow
async def test_a_long_wait_is_logged(autojump_clock: MockClock, caplog: pytest.LogCaptureFixture) -> None:
    async with open_world(0) as world:
        barrier = Barrier(world.zk, "/gate")
        await barrier.close()
        with trio.move_on_after(200):
            await barrier.wait()
    assert caplog.text.count("still waiting for the barrier /gate to be opened") == 1


async def test_an_invalid_path_creates_no_parents(zk: Client) -> None:
    with pytest.raises(coord.BadArguments):
        await Barrier(zk, "/parent/..").close()
    assert await zk.exists("/parent") is None
