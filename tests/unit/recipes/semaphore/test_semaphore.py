"""Semaphores: a limited number of holders in order of arrival, with the same limit for all clients.

Pitfall 20 (permits that belong to threads): cannot occur, since a grant belongs to one block.
"""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import re
import struct
from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import Client
from coord.limits import FRAME_BYTES_MAX
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import CURATOR, CURATOR_LATCH, KAZOO, Layout, PermitLost, Semaphore, SemaphoreMismatch
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.contenders import end_session, until_empty, until_waiting
from tests.unit.recipes.faults import TIMEOUT, cancel_everywhere, open_world
from tests.unit.recipes.lost_replies import lose_reply

PATH = "/sem"
QUEUE = {KAZOO: f"{PATH}-__lock__", CURATOR: f"{PATH}/locks"}
LEASES = {KAZOO: PATH, CURATOR: f"{PATH}/leases"}
Attempt = Callable[[Client], Awaitable[None]]
layouts = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


class Crowd:
    """Tasks that want permits; `inside` are those that have them, in order, once for each permit."""

    def __init__(self, zk: Client, nursery: trio.Nursery, semaphore: Semaphore) -> None:
        self.semaphore = semaphore
        self.inside: list[str] = []
        self.leave: dict[str, trio.Event] = {}
        self._zk = zk
        self._nursery = nursery
        self._changed = trio.Event()

    async def join(self, name: str, permits: int = 1) -> None:
        """Start a task; returns when it waits in the queue, or is inside."""
        self.leave[name] = trio.Event()
        self._nursery.start_soon(self._hold, name, permits)

        async def has_joined() -> bool:
            waiting = [contender.data for contender in await self.semaphore.contenders()]
            return name in self.inside or name.encode() in waiting

        await until(has_joined, f"{name} waits or holds a permit", interval=0)

    async def go(self, *names: str) -> None:
        for name in names:
            self.leave[name].set()
            with time_limit(f"{name} has released"):
                while name in self.inside:
                    await self._changed.wait()

    async def until_inside(self, *names: str) -> None:
        with time_limit(lambda: f"the holders are {names} (they are {self.inside})"):
            while sorted(self.inside) != sorted(names):
                await self._changed.wait()
        await self._zk.sync()
        await self._zk.sync()
        assert sorted(self.inside) == sorted(names)

    async def _hold(self, name: str, permits: int) -> None:
        async with self.semaphore.acquire(permits, data=name.encode()):
            self.inside += [name] * permits
            self._change()
            await self.leave[name].wait()
        self.inside[:] = [other for other in self.inside if other != name]
        self._change()

    def _change(self) -> None:
        self._changed.set()
        self._changed = trio.Event()


# -- the number of holders -----------------------------------------------------------------------------


@pytest.mark.slow
@layouts
async def test_the_limit_holds_with_many_contenders(hosts: str, layout: Layout) -> None:
    """Simultaneous holders on different connections can enter in any order, whatever their tokens."""
    inside = 0
    most = 0
    grants = []

    async def contend(zk: Client, permits: int) -> None:
        nonlocal inside, most
        for _ in range(3):
            before_request = [token for token, _ in grants]
            async with Semaphore(zk, PATH, 3, layout=layout).acquire(permits) as lease:
                assert all(token < lease.token for token in before_request)
                assert all(token < lease.token for token, held in grants if held + permits > 3)
                grants.append((lease.token, permits))
                inside += permits
                most = max(most, inside)
                assert inside <= 3
                for _ in range(10):  # longer than the next one needs to enter
                    await zk.sync()
                inside -= permits

    async with coord.connect(hosts) as one, coord.connect(hosts) as two, trio.open_nursery() as nursery:
        for index in range(12):
            nursery.start_soon(contend, (one, two)[index % 2], 1 + (index % 3 == 0))
    assert most == 3
    assert len(grants) == len({token for token, _ in grants}) == 36


@layouts
async def test_pitfall_28_any_released_permit_goes_to_the_first_waiter(zk: Client, layout: Layout) -> None:
    async with trio.open_nursery() as nursery:
        crowd = Crowd(zk, nursery, Semaphore(zk, PATH, 3, layout=layout))
        for name in "abcdef":
            await crowd.join(name)
        await crowd.until_inside("a", "b", "c")
        assert [holder.data for holder in await crowd.semaphore.holders()] == [b"a", b"b", b"c"]
        assert [contender.data for contender in await crowd.semaphore.contenders()] == [b"d", b"e", b"f"]
        await crowd.go("c")  # not the oldest holder
        await crowd.until_inside("a", "b", "d")
        await crowd.go("a", "d")
        await crowd.until_inside("b", "e", "f")
        await crowd.go("b", "e", "f")
    assert await crowd.semaphore.holders() == ()


async def test_several_permits_are_acquired_together_and_nobody_is_overtaken(zk: Client) -> None:
    async with trio.open_nursery() as nursery:
        crowd = Crowd(zk, nursery, Semaphore(zk, PATH, 3))
        await crowd.join("a", 2)
        await crowd.join("b", 2)  # one permit is free, which is not enough
        await crowd.join("c", 1)  # one is enough for this one, but it is not its turn
        await crowd.until_inside("a", "a")
        assert len(await crowd.semaphore.holders()) == 2
        await crowd.go("a")
        await crowd.until_inside("b", "b", "c")
        with pytest.raises(ValueError, match="can never be acquired"):
            async with crowd.semaphore.acquire(4):
                pytest.fail("granted")
        await crowd.go("b", "c")
    assert await zk.children(PATH) == []


async def test_the_znodes_are_those_of_the_libraries(zk: Client) -> None:
    hexadecimal, dashed = "[0-9a-f]{32}", "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
    for layout, queued, leased in (
        (KAZOO, f"{hexadecimal}__lock__[0-9]{{10}}", hexadecimal),
        (CURATOR, f"_c_{dashed}-lock-[0-9]{{10}}", f"_c_{dashed}-lease-[0-9]{{10}}"),
    ):
        await zk.create(f"/{layout.name}")
        path = f"/{layout.name}{PATH}"
        semaphore = Semaphore(zk, path, 1, b"me", layout=layout)
        async with trio.open_nursery() as nursery:
            async with semaphore as lease:
                assert lease.path.startswith(f"/{layout.name}{LEASES[layout]}/")
                assert re.fullmatch(leased, lease.path.rpartition("/")[2])
                nursery.start_soon(_pass_through, semaphore)
                await until_waiting(zk, f"/{layout.name}{QUEUE[layout]}", 1)
                (name,) = await zk.children(f"/{layout.name}{QUEUE[layout]}")
                assert re.fullmatch(queued, name)
                assert (await zk.get(lease.path))[0] == b"me"
    assert (await zk.get(f"/kazoo{PATH}"))[0] == b"1"
    assert (await zk.get(f"/curator{PATH}"))[0] == b""


async def _pass_through(semaphore: Semaphore) -> None:
    async with semaphore:
        pass


@pytest.mark.slow
@layouts
async def test_pitfall_25_an_attempt_that_does_not_wait_leaves_nothing(hosts: str, layout: Layout) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        semaphore = Semaphore(zk, PATH, 2, layout=layout)
        async with semaphore.acquire(wait=False):
            for wanted in (1, 2):
                before = len(proxy.requests)
                if wanted == 2:
                    with pytest.raises(trio.WouldBlock):
                        async with semaphore.acquire(2, wait=False):
                            pytest.fail("granted")
                    assert not {Op.CREATE, Op.CREATE2} & set(proxy.requests[before:])  # it has only read
                    assert proxy.requests[before] == Op.SYNC  # after a sync
                async with semaphore.acquire(wait=False):
                    assert len(await semaphore.holders()) == 2
                    with pytest.raises(trio.TooSlowError):
                        async with semaphore.acquire(timeout=0.05):
                            pytest.fail("granted")
        await until_empty(zk, QUEUE[layout])
        assert await zk.children(LEASES[layout]) == []


async def test_an_attempt_that_does_not_wait_may_lose_the_last_permit(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as slow:
        async with trio.open_nursery() as nursery:
            there, refused = proxy.hold(Op.CREATE2), trio.Event()

            async def attempt() -> None:
                with pytest.raises(trio.WouldBlock):
                    async with Semaphore(slow, PATH, 1).acquire(wait=False):
                        pytest.fail("granted")
                refused.set()

            nursery.start_soon(attempt)
            await there.wait()  # it has seen a free permit
            async with Semaphore(zk, PATH, 1) as lease:
                proxy.let_pass()
                await refused.wait()
                await until_empty(zk, QUEUE[KAZOO])
                assert [holder.path for holder in await Semaphore(zk, PATH, 1).holders()] == [lease.path]


async def test_invalid_arguments_are_refused(zk: Client) -> None:
    with pytest.raises(ValueError, match="limit must be at least 1, got 0"):
        Semaphore(zk, PATH, 0)
    with pytest.raises(ValueError, match="curator-latch does not support permit contenders"):
        Semaphore(zk, PATH, 1, layout=CURATOR_LATCH)
    with pytest.raises(ValueError, match="limit is required"):
        Semaphore(zk, PATH, None, layout=CURATOR)
    with pytest.raises(ValueError, match="shared_count is not supported"):
        Semaphore(zk, PATH, 1, shared_count="/count")
    with pytest.raises(ValueError, match="path must not be '/'"):
        Semaphore(zk, "/", 1)
    with pytest.raises(ValueError, match="32 bits"):
        Semaphore(zk, PATH, 2**31, layout=CURATOR, shared_count="/count")
    with pytest.raises(ValueError, match="32 bits"):
        await Semaphore(zk, PATH, 1, layout=CURATOR, shared_count="/count").set_limit(2**31)
    with pytest.raises(ValueError, match="permits must be at least 1"):
        async with Semaphore(zk, PATH, 1).acquire(0):
            pytest.fail("granted")
    with pytest.raises(ValueError, match="limit must be at least 0"):
        await Semaphore(zk, PATH, 1).set_limit(-1)
    with pytest.raises(ValueError, match="has no stored limit"):
        await Semaphore(zk, PATH, 1, layout=CURATOR).set_limit(2)
    with pytest.raises(ValueError, match=r"limit must be a whole number, got 6.5 \(semaphore /sem"):
        await Semaphore(zk, PATH, 1).set_limit(6.5)
    with pytest.raises(TypeError, match="limit must be a number, got '6'"):
        Semaphore(zk, PATH, "6")
    assert await zk.exists(PATH) is None


async def test_numbers_may_be_computed_with_floats(zk: Client) -> None:
    async with Semaphore(zk, PATH, 12 / 2).acquire(4 / 2):
        assert (await zk.get(PATH))[0] == b"6"
        assert len(await Semaphore(zk, PATH).holders()) == 2
    for stored, limit in (b"6.0", 6), (b"2.5", 2):
        await zk.set(PATH, stored)  # as kazoo does with what it is given
        async with Semaphore(zk, PATH).acquire(limit, wait=False):
            with pytest.raises(trio.WouldBlock):
                async with Semaphore(zk, PATH).acquire(wait=False):
                    pytest.fail("granted")
        await Semaphore(zk, PATH).set_limit(limit)
        assert (await zk.get(PATH))[0] == b"%d" % limit  # which kazoo can read


@layouts
async def test_children_of_the_program_are_no_permits(zk: Client, layout: Layout) -> None:
    await zk.create(f"{LEASES[layout]}/{'ab' * 16}", make_parents=True)
    semaphore = Semaphore(zk, PATH, 1, layout=layout)
    for wait in (True, False):
        async with semaphore.acquire(wait=wait, timeout=5):
            assert [holder.mine for holder in await semaphore.holders()] == [True]
            with pytest.raises(trio.WouldBlock):
                async with semaphore.acquire(wait=False):
                    pytest.fail("granted")


# -- the limit -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("layout", "shared_count", "five"),
    [(KAZOO, None, b"5"), (CURATOR, "/count", struct.pack(">i", 5))],
    ids=["kazoo", "curator"],
)
async def test_the_limit_is_stored_and_checked(
    zk: Client, layout: Layout, shared_count: str | None, five: bytes
) -> None:
    def semaphore(limit: int | None) -> Semaphore:
        return Semaphore(zk, PATH, limit, layout=layout, shared_count=shared_count)

    with pytest.raises(SemaphoreMismatch, match="no limit is stored"):
        async with semaphore(None):
            pytest.fail("granted")
    async with semaphore(5):
        assert (await zk.get(shared_count or PATH))[0] == five
    for wait in (True, False):
        with pytest.raises(SemaphoreMismatch, match="the stored limit is 5, but 4 was given"):
            async with semaphore(4).acquire(wait=wait):
                pytest.fail("granted")
    async with semaphore(None).acquire(5):
        pass
    await zk.set(shared_count or PATH, b"something else")
    with pytest.raises(SemaphoreMismatch, match="limit cannot be read"):
        async with semaphore(5):
            pytest.fail("granted")


async def test_pitfall_29_the_limit_is_stored_before_the_first_permit(hosts: str) -> None:
    """The first two clients have different limits, so one of them is refused."""
    outcomes: list[str] = []

    async def attempt(zk: Client, limit: int) -> None:
        try:
            async with Semaphore(zk, PATH, limit):
                outcomes.append("granted")
        except SemaphoreMismatch:
            outcomes.append("refused")

    async with coord.connect(hosts) as one, coord.connect(hosts) as two:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(attempt, one, 2)
            nursery.start_soon(attempt, two, 3)
        assert sorted(outcomes) == ["granted", "refused"]
        await one.set(PATH, b"")  # as if a kazoo client had created the path, but not yet stored the limit
        async with Semaphore(one, PATH, 4):
            assert (await two.get(PATH))[0] == b"4"


@pytest.mark.parametrize(("layout", "count"), [(KAZOO, None), (CURATOR, "/count")], ids=["kazoo", "curator"])
async def test_pitfall_27_waiting_clients_notice_a_raised_limit(
    zk: Client, layout: Layout, count: str | None
) -> None:
    async with trio.open_nursery() as nursery:
        crowd = Crowd(zk, nursery, Semaphore(zk, PATH, 1, layout=layout, shared_count=count))
        for name in "abcd":
            await crowd.join(name)
        await crowd.until_inside("a")
        other = Semaphore(zk, PATH, None, layout=layout, shared_count=count)
        await other.set_limit(3)
        await crowd.until_inside("a", "b", "c")
        await other.set_limit(1)  # holders keep their permits
        await crowd.go("b")
        await crowd.until_inside("a", "c")
        await crowd.go("a")
        await crowd.until_inside("c")
        await other.set_limit(0)
        await crowd.go("c")
        await crowd.until_inside()
        with pytest.raises(trio.WouldBlock):
            async with crowd.semaphore.acquire(wait=False):
                pytest.fail("granted")
        await other.set_limit(1)
        await crowd.until_inside("d")
        with pytest.raises(SemaphoreMismatch):
            async with Semaphore(zk, PATH, 3, layout=layout, shared_count=count):
                pytest.fail("granted by a limit of the past")
        await crowd.go("d")


@pytest.mark.parametrize("has_seen_the_pause", [False, True])
async def test_a_request_for_several_permits_waits_during_a_pause(zk, has_seen_the_pause):
    operator = Semaphore(zk, PATH)
    await operator.set_limit(0)
    semaphore = operator if has_seen_the_pause else Semaphore(zk, PATH)
    with pytest.raises(trio.WouldBlock):
        async with semaphore.acquire(2, wait=False):
            pytest.fail("granted")
    outcomes = {}

    async def want(permits):
        try:
            async with semaphore.acquire(permits):
                outcomes[permits] = "granted"
        except ValueError as error:
            outcomes[permits] = str(error)

    with time_limit("both requests end"):
        async with trio.open_nursery() as nursery:
            for waiting, permits in enumerate([4, 2], 1):
                nursery.start_soon(want, permits)
                await until_waiting(zk, QUEUE[KAZOO], waiting)
            assert not outcomes
            await operator.set_limit(3)
    assert outcomes == {4: f"{PATH} has a limit of 3: 4 permits can never be acquired", 2: "granted"}


async def test_a_nested_request_for_several_permits_is_refused_during_a_pause(zk):
    semaphore = Semaphore(zk, PATH, 4)
    async with semaphore.acquire(2):
        await semaphore.set_limit(0)
        with time_limit("the refusal"), pytest.raises(ValueError, match="is paused"):
            async with semaphore.acquire(2):
                pytest.fail("granted")
        await semaphore.set_limit(4)
        async with semaphore.acquire(2):
            assert len(await semaphore.holders()) == 4


async def test_a_request_above_a_lowered_limit_does_not_block_the_queue(zk: Client) -> None:
    semaphore, refused = Semaphore(zk, PATH, 3), trio.Event()

    async def want_all() -> None:
        with pytest.raises(ValueError, match="limit of 2: 3 permits can never be acquired"):
            async with semaphore.acquire(3):
                pytest.fail("granted")
        refused.set()

    async with trio.open_nursery() as nursery:
        async with semaphore:
            nursery.start_soon(want_all)
            await until_waiting(zk, QUEUE[KAZOO], 1)
            await semaphore.set_limit(0)  # a pause, which ends
            await zk.sync()
            assert not refused.is_set()
            await semaphore.set_limit(2)
            with time_limit("the permit is granted", 5):
                async with semaphore:
                    assert refused.is_set()


async def test_a_limit_that_is_lowered_at_the_last_moment_counts(hosts: str, zk: Client) -> None:
    """The limit changes between the read and the creation of the lease: the transaction is refused, and
    repeated."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as slow:
        async with Semaphore(zk, PATH, 2), trio.open_nursery() as nursery:
            there = proxy.hold(Op.MULTI)
            crowd = Crowd(slow, nursery, Semaphore(slow, PATH, 2))
            nursery.start_soon(crowd.join, "late")
            await there.wait()
            await Semaphore(zk, PATH, None).set_limit(1)
            proxy.let_pass()
            await crowd.until_inside()
            assert len(await zk.children(PATH)) == 1
            await Semaphore(zk, PATH, None).set_limit(2)
            await crowd.until_inside("late")
            await crowd.go("late")


async def test_losing_the_queue_znode_at_the_last_moment(hosts: str, zk: Client) -> None:
    """Nothing was taken, and the client joins the queue again."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as slow:
        async with trio.open_nursery() as nursery:
            there = proxy.hold(Op.MULTI)
            crowd = Crowd(slow, nursery, Semaphore(slow, PATH, 1))
            nursery.start_soon(crowd.join, "one")
            await there.wait()
            (place,) = await zk.children(QUEUE[KAZOO])
            await zk.delete(f"{QUEUE[KAZOO]}/{place}")
            async with Semaphore(zk, PATH, 1) as lease:
                proxy.let_pass()
                await until_waiting(zk, QUEUE[KAZOO], 1)
                assert [holder.path for holder in await crowd.semaphore.holders()] == [lease.path]
            await crowd.until_inside("one")
            await crowd.go("one")


async def test_the_parents_may_be_deleted(zk: Client) -> None:
    """In Curator they are containers, which the server deletes when they are empty."""
    semaphore = Semaphore(zk, PATH, 1, layout=CURATOR)
    for _ in range(2):
        async with semaphore:
            pass
        await zk.delete_recursive(PATH)
    semaphore = Semaphore(zk, "/other", 1)
    async with semaphore:
        pass
    await zk.delete("/other")
    async with semaphore:
        assert (await zk.get("/other"))[0] == b"1"


# -- holders, and losing permits -----------------------------------------------------------------------


async def test_holders_can_be_watched(zk: Client) -> None:
    semaphore = Semaphore(zk, PATH, 2)
    async with semaphore.watch_holders() as states:
        assert await anext(states) == ()
        async with semaphore.acquire(data=b"one") as one:
            (first,) = await anext(states)
            assert (first.data, first.path, first.czxid, first.mine) == (b"one", one.path, one.token, True)
            async with semaphore.acquire(data=b"two"):
                assert [holder.data for holder in await anext(states)] == [b"one", b"two"]
            assert [holder.data for holder in await anext(states)] == [b"one"]
        assert await anext(states) == ()


async def test_the_block_is_cancelled_when_the_session_ends(hosts: str) -> None:
    async with coord.connect(hosts, timeout=30) as zk:
        semaphore = Semaphore(zk, PATH, 2)
        with pytest.raises(PermitLost, match="permit of /sem lost"):
            async with semaphore.acquire(2):
                await end_session(hosts, zk)
                await trio.sleep_forever()
        async with semaphore.acquire(2, on_loss="move_on") as lease:
            await lease.verify()
            await end_session(hosts, zk)
            await trio.sleep_forever()
        assert lease.lost


@pytest.mark.slow
async def test_permits_lapse_before_another_client_can_have_them(autojump_clock: MockClock) -> None:
    async with open_world(2) as world:
        one, two = world.members
        held = trio.Event()

        async def hold() -> None:
            async with Semaphore(two.zk, PATH, 1):
                held.set()

        with pytest.raises(PermitLost):
            async with Semaphore(one.zk, PATH, 1):
                two.start(hold)
                await world.settle()
                one.proxy.close()
                begin = trio.current_time()
                await trio.sleep_forever()
        assert trio.current_time() - begin == pytest.approx(TIMEOUT * 5 / 6, abs=0.01)
        assert not held.is_set()
        await held.wait()


async def test_pitfall_18_leaving_does_not_wait_for_a_connection(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        async with Semaphore(client, PATH, 3).acquire(3):
            proxy.close()
            await client.session.state.wait_value(coord.SessionState.SUSPENDED)
            left = trio.current_time()
        assert trio.current_time() - left < 0.5
        assert len(await zk.children(PATH)) == 3
        proxy.reopen()
        await until_empty(zk, PATH)


async def test_a_client_at_the_head_waits_again_after_a_lost_session(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as unlucky, trio.open_nursery() as nursery:
        crowd = Crowd(zk, nursery, Semaphore(unlucky, PATH, 1))
        async with Semaphore(zk, PATH, 1):
            await crowd.join("unlucky")
            (before,) = await zk.children(QUEUE[KAZOO])
            await end_session(hosts, unlucky)
            async with zk.watch_children(QUEUE[KAZOO]) as states:
                async for names in states:
                    if names and before not in names:
                        break
        await crowd.until_inside("unlucky")
        await crowd.go("unlucky")


# -- faults -------------------------------------------------------------------------------------------


async def one(zk: Client) -> None:
    async with Semaphore(zk, PATH, 2) as lease:
        await lease.verify()


async def two(zk: Client) -> None:
    async with Semaphore(zk, PATH, 2).acquire(2) as lease:
        assert len(await zk.children(PATH)) == 2
        await lease.verify()


async def curator(zk: Client) -> None:
    async with Semaphore(zk, PATH, 2, layout=CURATOR, shared_count="/count").acquire(2) as lease:
        await lease.verify()


async def limit(zk: Client) -> None:
    await Semaphore(zk, PATH, None).set_limit(7)
    assert (await zk.get(PATH))[0] == b"7"


async def raised(zk: Client) -> None:
    await one(zk)
    await limit(zk)


@pytest.mark.sampled
@pytest.mark.parametrize("session", [False, True], ids=["session kept", "session lost"])
@pytest.mark.parametrize(
    ("attempt", "op"),
    [
        *[(attempt, op) for attempt in (one, two, curator) for op in (Op.CREATE, Op.CREATE2, Op.MULTI)],
        (one, Op.DELETE),
        (limit, Op.CREATE),
        (raised, Op.SET_DATA),
    ],
)
async def test_pitfall_26_lost_replies(
    autojump_clock: MockClock, attempt: Attempt, op: Op, session: bool
) -> None:
    done: list[str] = []

    async def try_it(zk: Client) -> None:
        await attempt(zk)
        done.append("done")

    async with open_world(1) as world:
        await lose_reply(world, op, try_it, session=session)
        assert done == ["done"]
        if (op, session) == (Op.MULTI, False):  # the lease was found, and not created again
            assert world.members[0].proxy.requests.count(Op.CREATE2) == 1
        for path in (*LEASES.values(), *QUEUE.values()):
            if await world.zk.exists(path) is not None:
                assert set(await world.zk.children(path)) <= {"locks", "leases"}
        assert world.members[0].zk.session.generation == 1 + session


@pytest.mark.slow
async def test_a_lost_reply_to_the_release_of_several(autojump_clock: MockClock) -> None:
    async with open_world(1) as world:
        (member,) = world.members
        async with Semaphore(member.zk, PATH, 3).acquire(3):
            member.proxy.swallow_reply(Op.MULTI)
        assert member.proxy.lost.is_set()
        await world.heal()
        assert await world.zk.children(PATH) == []
        with pytest.raises(PermitLost):
            async with Semaphore(member.zk, PATH, 3).acquire(3) as lease:
                await world.zk.delete(lease.path)  # another client has deleted one of them
                await trio.sleep_forever()
        await world.heal()
        assert await world.zk.children(PATH) == []


@pytest.mark.slow
@pytest.mark.parametrize("attempt", [one, two, curator, raised])
async def test_cancelled_at_any_step_it_leaves_no_znode(autojump_clock: MockClock, attempt: Attempt) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:

        async def nothing_stays() -> None:
            await zk.janitor.idle()
            for path in (*LEASES.values(), *QUEUE.values()):
                if await zk.exists(path) is not None:
                    assert set(await zk.children(path)) <= {"locks", "leases"}
            if await zk.exists(PATH) is not None:
                await zk.set(PATH, b"2")

        assert await cancel_everywhere(lambda: attempt(zk), nothing_stays) > 15


@pytest.mark.slow
async def test_cancelled_while_it_waits_it_leaves_no_znode(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        async with coord.connect(server.connect_string) as other:

            async def attempt() -> None:
                """Reach the head of the queue, and then wait for a permit."""
                with trio.move_on_after(1):
                    async with trio.open_nursery() as nursery, Semaphore(other, PATH, 1):
                        nursery.start_soon(one, zk)
                        nursery.start_soon(one, zk)
                        await until_waiting(other, QUEUE[KAZOO], 2)

            async def one(zk: Client) -> None:
                async with Semaphore(zk, PATH, 1):
                    pass

            async def nothing_stays() -> None:
                await zk.janitor.idle()
                await other.janitor.idle()
                for path in (PATH, QUEUE[KAZOO]):
                    assert await zk.exists(path) is None or await zk.children(path) == []

            assert await cancel_everywhere(attempt, nothing_stays) > 50


async def test_the_default_timeout_applies_unless_acquire_has_one(zk):
    await Semaphore(zk, PATH).set_limit(0)
    semaphore = Semaphore(zk, PATH, timeout=1)
    for block, error, message in [
        (semaphore, trio.TooSlowError, "within 1 s"),
        (semaphore.acquire(timeout=2), trio.TooSlowError, "within 2 s"),
        (Semaphore(zk, PATH, timeout=0), trio.WouldBlock, "free permits"),
    ]:
        with pytest.raises(error, match=message):
            async with block:
                pytest.fail("granted")
    with trio.move_on_after(3) as scope:
        async with semaphore.acquire(timeout=None):
            pytest.fail("granted")
    assert scope.cancelled_caught


@layouts
@pytest.mark.parametrize("data_bytes", [20_000, 400_000])
async def test_permits_that_do_not_fit_into_one_request_are_refused(
    layout: Layout, data_bytes: int, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "coord.client")
    async with embedded_server() as server, coord.connect(f"{server.connect_string}/chroot") as zk:
        semaphore = Semaphore(zk, PATH, 100, bytes(data_bytes), layout=layout)
        fitting = FRAME_BYTES_MAX // (data_bytes + 150)
        with pytest.raises(coord.RequestTooLarge, match=f"at most {fitting} permits .* got {fitting + 1}"):
            async with semaphore.acquire(fitting + 1):
                pass
        assert caplog.text.count("connected to") == 1
        async with semaphore.acquire(fitting):
            assert len(await zk.children(LEASES[layout])) == fitting


async def test_more_permits_fit_if_the_server_has_a_higher_limit() -> None:
    async with (
        embedded_server(jute_maxbuffer=2_100_000) as server,
        coord.connect(server.connect_string) as zk,
    ):
        semaphore = Semaphore(zk, PATH, 100, bytes(400_000))
        async with semaphore.acquire(5):
            assert len(await zk.children(LEASES[KAZOO])) == 5
        with pytest.raises(coord.RequestTooLarge, match="got 6"):
            async with semaphore.acquire(6):
                pass


@pytest.mark.slow
@layouts
async def test_the_stated_number_of_permits_fits_into_one_request(layout: Layout) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=60) as zk:
        semaphore = Semaphore(zk, PATH, 20_000, layout=layout)
        with pytest.raises(coord.RequestTooLarge, match="at most") as refusal:
            async with semaphore.acquire(16_384):
                pass
        fitting = int(re.findall(r"at most (\d+)", str(refusal.value))[0])
        async with semaphore.acquire(fitting):
            assert len(await zk.children(LEASES[layout])) == fitting > 8192


async def test_a_server_that_refuses_further_connections_does_not_limit_the_permits() -> None:
    async with (
        embedded_server(jute_maxbuffer=2_100_000, max_client_cnxns=1) as server,
        coord.connect(server.connect_string) as zk,
        Semaphore(zk, PATH, 100, bytes(400_000)).acquire(5),
    ):
        assert len(await zk.children(LEASES[KAZOO])) == 5
