"""Read/write locks: the order of readers and writers, and downgrading.

Pitfall 20: cannot occur, since a grant belongs to one block, and not to a thread or a lock.
"""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import Client
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import CURATOR, CURATOR_LATCH, KAZOO, Kind, Layout, Lock, LockLost, ReadWriteLock
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.contenders import delete_unnoticed, end_session, until_empty, until_waiting
from tests.unit.recipes.faults import TIMEOUT, cancel_everywhere, open_world
from tests.unit.recipes.lost_replies import lose_reply

PATH = "/rw"
Attempt = Callable[[Client], Awaitable[None]]
layouts = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


class Line:
    """Tasks that contend for the lock; `inside` are those that have entered, in order."""

    def __init__(
        self, zk: Client, nursery: trio.Nursery, layout: Layout = KAZOO, *, looking: Client | None = None
    ) -> None:
        """`looking` is the client that reads the line; `zk` if None."""
        self.zk = looking or zk
        self.rw = ReadWriteLock(zk, PATH, layout=layout)
        self.inside: list[str] = []
        self.leave: dict[str, trio.Event] = {}
        self._nursery = nursery
        self._changed = trio.Event()

    async def join(self, name: str) -> None:
        """Add a task with this name: a reader if it begins with r."""
        self.leave[name] = trio.Event()
        count = len(await Lock(self.zk, PATH).contenders())
        self._nursery.start_soon(self._hold, name)
        await until_waiting(self.zk, PATH, count + 1)

    async def go(self, *names: str) -> None:
        for name in names:
            self.leave[name].set()
            with time_limit(f"{name} has released"):
                while name in self.inside:
                    await self._changed.wait()

    async def until_inside(self, *names: str) -> None:
        with time_limit(lambda: f"the holders are {names} (they are {self.inside})"):
            while set(self.inside) != set(names):
                await self._changed.wait()
        await self.zk.sync()
        assert set(self.inside) == set(names)

    async def _hold(self, name: str) -> None:
        side = self.rw.read if name.startswith("r") else self.rw.write
        async with side.acquire(data=name.encode()):
            self._change(self.inside.append, name)
            await self.leave[name].wait()
            self._change(self.inside.remove, name)

    def _change(self, how: Callable[[str], None], name: str) -> None:
        how(name)
        self._changed.set()
        self._changed = trio.Event()


# -- the order of readers and writers ------------------------------------------------------------------


@layouts
async def test_pitfall_11_all_enter_in_order_and_readers_together(zk: Client, layout: Layout) -> None:
    async with trio.open_nursery() as nursery:
        line = Line(zk, nursery, layout)
        for name in ("w1", "r1", "r2", "r3", "w2", "r4", "r5"):
            await line.join(name)
        kinds = [contender.kind for contender in await line.rw.contenders()]
        assert [kind is Kind.READ for kind in kinds] == [False, True, True, True, False, True, True]
        assert [contender.data for contender in await line.rw.read.contenders()][:2] == [b"w1", b"r1"]
        await line.until_inside("w1")
        await line.go("w1")
        await line.until_inside("r1", "r2", "r3")
        await line.go("r1", "r3")
        await line.until_inside("r2")  # the writer behind waits for the last of them
        await line.go("r2")
        await line.until_inside("w2")
        await line.go("w2")
        await line.until_inside("r4", "r5")
        await line.go("r4", "r5")
    assert await zk.children(PATH) == []


async def test_many_readers_and_writers_at_once(hosts: str) -> None:
    readers = writers = most = 0
    tokens: list[int] = []

    async def contend(zk: Client, write: bool) -> None:
        nonlocal readers, writers, most
        rw = ReadWriteLock(zk, PATH)
        for _ in range(3):
            async with rw.write if write else rw.read as grant:
                readers, writers = readers + (not write), writers + write
                most = max(most, readers)
                assert writers == 0 or (writers, readers) == (1, 0)
                if write:
                    tokens.append(grant.token)
                await zk.sync()
                readers, writers = readers - (not write), writers - write

    async with coord.connect(hosts) as one, coord.connect(hosts) as two, trio.open_nursery() as nursery:
        for index in range(24):
            nursery.start_soon(contend, (one, two)[index % 2], index % 4 == 0)
    assert most > 1
    assert len(tokens) == 18
    assert tokens == sorted(tokens)


@pytest.mark.slow
async def test_pitfall_9_each_contender_watches_one_other(hosts: str, zk: Client) -> None:
    """A reader watches the nearest writer before it, a writer its nearest predecessor."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as waiters:
        async with trio.open_nursery() as nursery:
            line = Line(waiters, nursery, looking=zk)
            async with ReadWriteLock(zk, PATH).write:
                for name in ("r1", "r2", "w2", "r3"):
                    await line.join(name)
                await until(lambda: proxy.requests.count(Op.GET_DATA) >= 4, "each has read its predecessor")
            await line.until_inside("r1", "r2")
            assert proxy.events == 1  # for the writer that both wait for
            await line.go("r1")
            await line.until_inside("r2")
            await until(lambda: proxy.events == 2, "each also gets an event for its own znode")
            await line.go("r2")
            await line.until_inside("w2")
            assert proxy.events == 3  # one event for both that watch it
            await line.go("w2")
            await line.until_inside("r3")
            assert proxy.events == 4
            await line.go("r3")


async def test_an_attempt_that_does_not_wait(zk: Client) -> None:
    rw, other = ReadWriteLock(zk, PATH), ReadWriteLock(zk, PATH)
    async with rw.read.acquire(wait=False), other.read.acquire(wait=False):
        with pytest.raises(trio.WouldBlock):
            async with Lock(zk, PATH).acquire(wait=False):
                pytest.fail("granted")
        assert len(await zk.children(PATH)) == 2
        with pytest.raises(trio.TooSlowError):
            async with ReadWriteLock(zk, PATH).write.acquire(timeout=0.05):
                pytest.fail("granted")
    async with rw.write.acquire(wait=False):
        with pytest.raises(trio.WouldBlock):
            async with other.read.acquire(wait=False):
                pytest.fail("granted")


async def test_a_task_cannot_wait_for_itself(zk: Client) -> None:
    rw = ReadWriteLock(zk, PATH)
    async with rw.read:
        with pytest.raises(RuntimeError, match="a read lock cannot be upgraded"):
            async with rw.write:
                pytest.fail("upgraded")
    async with rw.write:
        with pytest.raises(RuntimeError, match="downgrade"):
            async with rw.read:
                pytest.fail("entered twice")
    async with rw.read:  # the failed attempts have done no harm
        assert len(await zk.children(PATH)) == 1


def test_a_layout_without_readers_is_refused() -> None:
    with pytest.raises(ValueError, match="curator-latch does not support read contenders"):
        ReadWriteLock(None, PATH, layout=CURATOR_LATCH)  # type: ignore[arg-type]  # it is not used


# -- downgrading ---------------------------------------------------------------------------------------


@layouts
async def test_pitfall_12_a_writer_becomes_a_reader_without_another_writer_in_between(
    zk: Client, layout: Layout
) -> None:
    async with trio.open_nursery() as nursery:
        line = Line(zk, nursery, layout)
        rw = ReadWriteLock(zk, PATH, b"me", layout=layout)
        async with rw.write as grant:
            for name in ("r1", "w1", "r2"):
                await line.join(name)
            async with rw.downgrade(grant) as reading:
                assert reading.token == grant.token
                assert layout.marker(Kind.READ) in reading.path
                assert reading.path[-10:] == grant.path[-10:]
                first, *_ = await rw.contenders()
                assert (first.path, first.data, first.kind) == (reading.path, b"me", Kind.READ)
                assert await zk.exists(grant.path) is None
                await line.until_inside("r1")  # another reader may enter, but not the writer behind it
                with pytest.raises(LockLost, match="by a downgrade"):
                    grant.ensure()
                with pytest.raises(LockLost):
                    async with grant.transaction() as transaction:
                        transaction.create("/by-a-writer")
                async with reading.transaction() as transaction:
                    transaction.create("/by-a-reader")
                await line.go("r1")
                assert line.inside == []
            assert await zk.exists(reading.path) is None
            await line.until_inside("w1")
        assert not grant.lost
        assert (await rw.contenders())[
            0
        ].czxid > reading.token  # a store that checks the tokens accepts the next one
        await line.go("w1")
        await line.go("r2")


async def test_grants_that_cannot_be_downgraded(zk: Client) -> None:
    rw = ReadWriteLock(zk, PATH)
    async with ReadWriteLock(zk, "/other").write as other, rw.read as reading:
        for grant in (other, reading):
            with pytest.raises(ValueError, match="not a grant of"):
                async with rw.downgrade(grant):
                    pytest.fail("downgraded")
    async with rw.write as grant:
        async with rw.downgrade(grant):
            with pytest.raises(LockLost, match="by a downgrade"):
                async with rw.downgrade(grant):
                    pytest.fail("downgraded twice")
    with pytest.raises(LockLost):
        async with rw.write as grant:
            await delete_unnoticed(zk, grant)
            async with rw.downgrade(grant):
                pytest.fail("nothing was left to downgrade")
    await zk.janitor.idle()
    assert await zk.children(PATH) == []


@pytest.mark.parametrize("where", ["read", "write", "downgrade"])
async def test_the_block_is_cancelled_when_the_session_ends(hosts: str, where: str) -> None:
    async with coord.connect(hosts, timeout=30) as zk:
        rw = ReadWriteLock(zk, PATH)

        async def lose() -> None:
            await end_session(hosts, zk)
            await trio.sleep_forever()

        with pytest.raises(LockLost, match="read lock" if where == "read" else "lock"):
            if where == "read":
                async with rw.read:
                    await lose()
            async with rw.write as grant:
                if where == "write":
                    await lose()
                async with rw.downgrade(grant):
                    await lose()
        async with rw.write:  # the lock object keeps no trace of it
            pass
        async with rw.read.acquire(on_loss="move_on") as grant:
            await lose()
        assert grant.lost


async def test_exceptions_of_the_inner_block_are_raised_as_they_are(zk: Client) -> None:
    rw, failure = ReadWriteLock(zk, PATH), ValueError("mine")
    with pytest.raises(ValueError, match="mine") as caught:
        async with rw.write as grant, rw.downgrade(grant):
            raise failure
    assert caught.value is failure
    with trio.move_on_after(10) as scope:
        async with rw.write as grant, rw.downgrade(grant):
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught
    await until_empty(zk, PATH)


@pytest.mark.parametrize("executed", [True, False])
async def test_a_cancelled_downgrade_leaves_nothing_held(hosts: str, zk: Client, executed: bool) -> None:
    """It is unknown whether it was applied, so the outer block must not assume that it still has the write
    lock."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as slow:
        rw = ReadWriteLock(slow, PATH)
        async with rw.write as grant:
            if executed:
                proxy.swallow_reply(Op.MULTI, then_closed=True)
            else:
                proxy.block_new_connections()
                proxy.lose_request(Op.MULTI)
            with trio.CancelScope() as scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(cancel_when, proxy.lost, scope)
                    async with rw.downgrade(grant):
                        pytest.fail("downgraded")
            proxy.reopen()
            async with Lock(zk, PATH).acquire(timeout=5):  # another client holds it now
                with pytest.raises(LockLost, match="released by a downgrade"):
                    grant.ensure()
        assert await zk.children(PATH) == []
        assert slow.session.generation == 1


async def cancel_when(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()


async def test_a_downgrade_with_data_that_are_too_large(zk: Client) -> None:
    rw = ReadWriteLock(zk, PATH, bytes(1_048_500))
    with time_limit("the oversized request is refused", 10), pytest.raises(coord.errors.RequestTooLarge):
        async with rw.write.acquire(data=b"small") as grant, rw.downgrade(grant):
            pytest.fail("downgraded")
    await zk.janitor.idle()
    assert await zk.children(PATH) == []


# -- faults -------------------------------------------------------------------------------------------


async def read(zk: Client) -> None:
    async with ReadWriteLock(zk, PATH).read as grant:
        await grant.verify()


async def write(zk: Client) -> None:
    async with ReadWriteLock(zk, PATH).write as grant:
        await grant.verify()


async def downgrade(zk: Client) -> None:
    rw = ReadWriteLock(zk, PATH)
    async with rw.write as grant, rw.downgrade(grant) as reading:
        await reading.verify()


@pytest.mark.sampled
@pytest.mark.parametrize("session", [False, True], ids=["session kept", "session lost"])
@pytest.mark.parametrize(
    ("attempt", "op"),
    [(read, Op.CREATE2), (read, Op.DELETE), (write, Op.CREATE2), (write, Op.DELETE), (downgrade, Op.MULTI)],
)
async def test_lost_replies_leave_no_znodes_behind(
    autojump_clock: MockClock, attempt: Attempt, op: Op, session: bool
) -> None:
    done: list[str] = []

    async def try_it(zk: Client) -> None:
        try:
            await attempt(zk)
            done.append("done")
        except LockLost:
            done.append("lost")

    async with open_world(1) as world:
        await lose_reply(world, op, try_it, session=session)
        assert done == ["lost" if (op, session) == (Op.MULTI, True) else "done"]
        assert await world.zk.children(PATH) == []
        assert world.members[0].zk.session.generation == 1 + session


@pytest.mark.parametrize("attempt", [read, write, downgrade])
async def test_cancelled_at_any_step_it_leaves_no_znode(autojump_clock: MockClock, attempt: Attempt) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await zk.create(PATH)

        async def nothing_stays() -> None:
            await zk.janitor.idle()
            assert await zk.children(PATH) == []

        assert await cancel_everywhere(lambda: attempt(zk), nothing_stays) > 8


async def test_a_reader_is_stopped_before_a_writer_can_enter(autojump_clock: MockClock) -> None:
    async with open_world(2) as world:
        one, two = world.members
        written = trio.Event()

        async def overwrite() -> None:
            async with ReadWriteLock(two.zk, PATH).write:
                written.set()

        with pytest.raises(LockLost):
            async with ReadWriteLock(one.zk, PATH).read:
                two.start(overwrite)
                await world.settle()
                one.proxy.close()
                begin = trio.current_time()
                await trio.sleep_forever()
        assert trio.current_time() - begin == pytest.approx(TIMEOUT * 5 / 6, abs=0.01)
        assert not written.is_set()
        await written.wait()
