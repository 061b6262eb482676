"""A grant's methods for waiting until it is lost, and for requests to release it."""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

import coord
from coord import Client, Loss
from coord.client.connection.host_provider import PAUSE_SECONDS_MAX
from coord.recipes.base.grant import hold_grant
from coord.recipes.base.own_znode import OwnZnode
from coord.recipes.base.release import release_shared_name
from coord.recipes.base.timeouts import WaitLimit
from coord.wire.records import Op
from recipes import Election, Grant, Lock, LockLost, ReadWriteLock
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.contenders import delete_unnoticed, end_session, until_waiting
from tests.unit.recipes.faults import TIMEOUT, open_world

PATH = "/lock"


class Outside:
    """A task outside the block that waits for the loss of the grant; `outcome` is its result."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self.outcome: bool | None = None
        self.at = 0.0

    def watch(self, grant: Grant) -> None:
        self._nursery.start_soon(self._wait, grant)

    async def _wait(self, grant: Grant) -> None:
        self.outcome = await grant.wait_lost()
        self.at = trio.current_time()


# -- waiting for the loss ------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_task_outside_the_block_learns_of_the_loss_at_the_same_moment(
    autojump_clock: MockClock,
) -> None:
    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        early, late = Outside(nursery), Outside(nursery)
        cancelled_at = 0.0
        with pytest.raises(LockLost):
            async with Lock(member.zk, PATH) as grant:
                early.watch(grant)
                await trio.sleep(3 * TIMEOUT)  # acknowledged requests of the session move the deadline on
                assert early.outcome is None
                await member.zk.sync()
                await trio.sleep(TIMEOUT / 20)
                await member.zk.sync()  # which moves it by too little to count
                late.watch(grant)
                member.proxy.close()
                begin = trio.current_time()
                try:
                    await trio.sleep_forever()
                finally:
                    cancelled_at = trio.current_time()
                    with trio.CancelScope(shield=True):  # the block itself is busy
                        await trio.sleep(TIMEOUT)
        assert early.outcome is True
        assert late.outcome is True
        assert 0 < early.at - begin <= TIMEOUT * 5 / 6
        assert early.at == late.at == cancelled_at


@pytest.mark.parametrize("policy", list(Loss))
async def test_every_way_to_lose_a_grant_is_reported(autojump_clock: MockClock, policy: Loss) -> None:
    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        outside = Outside(nursery)
        with pytest.raises(LockLost):
            async with Lock(member.zk, PATH, policy=policy) as grant:
                outside.watch(grant)
                await world.settle()
                if policy is Loss.IMMEDIATE:
                    member.proxy.cut()
                else:
                    await end_session(world.server.connect_string, member.zk)
                with trio.CancelScope(shield=True):
                    await trio.sleep(1)
                assert outside.outcome is True
        assert await grant.wait_lost()  # and at once when it is called afterwards


@pytest.mark.parametrize(
    ("policy", "seconds"),
    [(Loss.IMMEDIATE, 0), (Loss.DEADLINE, TIMEOUT * 5 / 6), (Loss.EXPIRED, 2 * TIMEOUT)],
    ids=lambda value: getattr(value, "name", ""),
)
async def test_each_policy_stops_the_block_at_its_own_deadline(
    autojump_clock: MockClock, policy: Loss, seconds: float
) -> None:
    """The connection is lost, and comes back after two session timeouts, when the session has expired."""
    async with open_world(1) as world:
        (member,) = world.members

        async def come_back() -> None:
            await trio.sleep(2 * TIMEOUT)
            member.proxy.reopen()

        with pytest.raises(LockLost):
            async with Lock(member.zk, PATH, policy=policy):
                member.proxy.close()
                begin = trio.current_time()
                member.start(come_back)
                await trio.sleep_forever()
        # (The client may be in a pause between two attempts to connect.)
        assert begin + seconds <= trio.current_time() + 1e-6 < begin + seconds + PAUSE_SECONDS_MAX + 0.1


@pytest.mark.slow
async def test_a_block_that_ends_normally_is_no_loss(autojump_clock: MockClock) -> None:
    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        outside, gone = Outside(nursery), Outside(nursery)
        async with Lock(member.zk, PATH) as grant:
            outside.watch(grant)
            await world.settle()
        await world.settle()
        assert outside.outcome is False
        assert not await grant.wait_lost()
        await trio.sleep(10 * TIMEOUT)
        assert not await grant.wait_lost()
        with pytest.raises(LockLost):
            async with Lock(member.zk, PATH) as grant:
                gone.watch(grant)
                await delete_unnoticed(world.zk, grant)
                await world.settle()
                assert gone.outcome is None
                with pytest.raises(LockLost):
                    await grant.verify()
        await world.settle()
        assert gone.outcome is True


async def test_a_check_that_finds_the_znode_gone_ends_the_block(autojump_clock: MockClock) -> None:
    """By `verify` or a refused write, inside the block or outside: all tasks get the same result."""
    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members

        async def verify(grant: Grant) -> None:
            with pytest.raises(LockLost, match="znode is gone"):
                await grant.verify()

        async def write(grant: Grant) -> None:
            with pytest.raises(LockLost, match="gone"):
                async with grant.transaction() as transaction:
                    transaction.create("/late")

        for find_out in (verify, write):
            outside = Outside(nursery)
            with pytest.raises(LockLost, match="gone"):
                async with Lock(member.zk, PATH) as grant:
                    outside.watch(grant)
                    await world.zk.delete(grant.path)
                    nursery.start_soon(find_out, grant)
                    await trio.sleep(1)
                    pytest.fail("nobody has stopped it")
            await world.settle()
            assert outside.outcome is True
        assert await world.zk.exists("/late") is None


async def test_verify_during_the_end_of_the_session_reports_a_loss(hosts: str) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        with pytest.raises(LockLost, match="session"):
            async with Lock(zk, PATH) as grant:
                proxy.close()
                await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
                await end_session(hosts, zk)
                proxy.reopen()
                with trio.CancelScope(shield=True):  # so that `verify` notices it
                    await grant.verify()


async def test_after_its_block_a_grant_is_invalid_but_not_lost(zk: Client) -> None:
    async with Lock(zk, PATH) as grant:
        grant.ensure()
    with pytest.raises(LockLost, match="its block has ended"):
        grant.ensure()
    with pytest.raises(LockLost, match="its block has ended"):
        await grant.verify()
    with pytest.raises(LockLost, match="its block has ended"):
        async with grant.transaction() as transaction:
            transaction.create("/late")
    assert not grant.lost
    assert not await grant.wait_lost()


async def test_another_clients_znode_of_the_same_name_proves_nothing(hosts: str, zk: Client) -> None:
    """Some grants have znodes with names that other clients use, too."""
    async with coord.connect(hosts, timeout=30) as slow:

        async def hold(stat: coord.Stat) -> None:
            standing = OwnZnode("/name", stat.czxid, slow.session.id)
            async with hold_grant(
                slow,
                standing,
                error=LockLost,
                what="name",
                policy=Loss.DEADLINE,
                release=trio.lowlevel.checkpoint,
            ) as grant:
                await zk.delete("/name")
                await zk.create("/name")
                await grant.wait_revoked()

        _, stat = await slow.create_with_stat("/name", ephemeral=True)
        with time_limit("the lock is lost", 5), pytest.raises(LockLost, match="its znode is gone"):
            await hold(stat)


async def test_releasing_a_name_reads_from_the_leader(hosts: str) -> None:
    """The connected server may not know yet of a create whose reply was lost."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.create("/name", ephemeral=True)
        await release_shared_name(zk, "/name")
        assert [Op(op) for op in proxy.requests[-3:]] == [Op.SYNC, Op.EXISTS, Op.DELETE]


async def test_the_timeout_also_limits_the_confirmation_of_the_session(autojump_clock, hosts) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        _, stat = await zk.create_with_stat(PATH, ephemeral=True)
        znode = OwnZnode(PATH, stat.czxid, zk.session.id)
        proxy.close()
        await trio.sleep(14)  # The last reply is now too old to confirm the session.
        limit = WaitLimit.start(1)
        with pytest.raises(trio.TooSlowError, match="was not granted"):
            async with hold_grant(zk, znode, error=LockLost, what="lock", policy=Loss.DEADLINE, limit=limit):
                pass
        proxy.reopen()


async def test_move_on_ends_the_block_without_an_error(zk: Client) -> None:
    async def verify(grant: Grant) -> None:
        await grant.verify()

    async def write(grant: Grant) -> None:
        async with grant.transaction() as transaction:
            transaction.create("/late")

    for notice in (verify, write):
        async with Lock(zk, PATH).acquire(on_loss="move_on") as grant:
            await delete_unnoticed(zk, grant)
            await notice(grant)
            pytest.fail("the loss has not ended the block")
        assert grant.lost
    with pytest.raises(LockLost):  # the loss of another lock is an ordinary exception
        async with Lock(zk, PATH).acquire(on_loss="move_on"), Lock(zk, "/other") as other:
            await delete_unnoticed(zk, other)
            await other.verify()


async def test_a_transaction_can_be_committed_inside_its_block(zk: Client) -> None:
    async with Lock(zk, PATH) as grant:
        async with grant.transaction() as transaction:
            transaction.create("/made")
            assert await transaction.commit() == ["/made"]
        assert transaction.results == ["/made"]


async def test_closing_the_client_ends_the_block_of_a_holder(hosts: str, zk: Client) -> None:
    held, close = trio.Event(), trio.Event()

    async def live(task_status: trio.TaskStatus[Client]) -> None:
        async with coord.connect(hosts) as client:
            task_status.started(client)
            await close.wait()

    async def hold(client: Client) -> None:
        with pytest.raises(LockLost, match="the client was closed"):
            async with Lock(client, PATH):
                held.set()
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hold, await nursery.start(live))
        await held.wait()
        close.set()
    assert await zk.children(PATH) == []


# -- requests to release -------------------------------------------------------------------------------


async def test_a_holder_can_comply_with_a_request_to_release(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other, trio.open_nursery() as nursery:
        assert await Lock(zk, PATH).request_release() == 0  # there is no holder
        held = trio.Event()

        async def hold() -> None:
            async with Lock(zk, PATH, b"me") as grant:
                held.set()
                await zk.set(grant.path, b"something else")  # which is no request
                await grant.wait_revoked()
                await grant.verify()  # it is ours until we release it

        nursery.start_soon(hold)
        await held.wait()
        nursery.start_soon(_pass_through, other)
        await until_waiting(zk, PATH, 2)
        assert await Lock(other, PATH).request_release() == 1
    assert await zk.exists(PATH) is not None


async def _pass_through(zk: Client) -> None:
    async with Lock(zk, PATH):
        pass


async def test_a_request_of_curators_revoker_is_seen_even_if_it_came_before(zk: Client) -> None:
    async with Lock(zk, PATH) as grant:
        await zk.set(grant.path, b"__REVOKE__")
        with time_limit("the revocation arrives", 5):
            await grant.wait_revoked()


async def test_only_the_present_holder_is_asked(hosts: str, zk: Client) -> None:
    """The connected server may not know yet that the last holder has released the lock."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        async with Lock(zk, PATH):
            assert await Lock(other, PATH).request_release() == 1
            assert proxy.requests[0] == Op.SYNC


async def test_all_readers_are_asked(zk: Client) -> None:
    rw, other = ReadWriteLock(zk, PATH), ReadWriteLock(zk, PATH)
    async with rw.read as one, other.read as two:
        assert await rw.write.request_release() == 2
        with time_limit("both revocations arrive", 5):
            await one.wait_revoked()
            await two.wait_revoked()
        async with trio.open_nursery() as nursery:  # waiting contenders are not asked
            nursery.start_soon(_pass_through, zk)
            await until_waiting(zk, PATH, 3)
            assert await rw.write.request_release() == 2
            nursery.cancel_scope.cancel()


async def test_a_leader_is_asked_to_step_down(zk: Client) -> None:
    async def lead(term: Grant) -> str:
        assert await Election(zk, PATH).request_release() == 1
        await term.wait_revoked()
        return "stepped down"

    with time_limit("the leader steps down", 5):
        assert await Election(zk, PATH).run(lead) == "stepped down"


async def test_waiting_for_a_request_ends_with_the_grant(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as client, trio.open_nursery() as nursery:

        async def wait(grant: Grant) -> None:
            with pytest.raises(LockLost):
                await grant.wait_revoked()

        async with Lock(client, PATH) as grant:
            nursery.start_soon(wait, grant)
        with pytest.raises(LockLost):
            async with Lock(client, PATH) as grant:
                nursery.start_soon(wait, grant)
                await end_session(hosts, client)
                await trio.sleep_forever()


async def test_the_requests_that_a_grant_costs(hosts: str, zookeeper: str | None) -> None:
    """Features that are not used cost nothing. Only Apache ZooKeeper needs a request that sets the watch for
    a deletion, and the block does not wait for it."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.ensure_path(PATH)
        before = len(proxy.requests)
        async with Lock(zk, PATH):
            await wait_all_tasks_blocked()  # nothing else waits for the last request
        assert [Op(op) for op in proxy.requests[before:]] == [
            *(Op.CREATE2, Op.CREATE_CONTAINER, Op.GET_CHILDREN2),
            *([Op.EXISTS] if zookeeper else []),
            Op.DELETE,
        ]


@pytest.mark.parametrize("session", [False, True], ids=["session kept", "session lost"])
async def test_a_request_whose_reply_was_lost(autojump_clock: MockClock, session: bool) -> None:
    async with open_world(2) as world:
        one, two = world.members
        asked: list[int] = []
        revoked = trio.Event()

        async def hold() -> None:
            async with Lock(two.zk, PATH) as grant:
                await grant.wait_revoked()
                revoked.set()

        two.start(hold)
        await world.settle()
        one.proxy.swallow_reply(Op.SET_DATA, then_closed=session)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_ask, one.zk, asked)
            await one.proxy.lost.wait()
            if session:
                await end_session(world.server.connect_string, one.zk)
            one.proxy.heal()
        assert asked == [1]
        assert revoked.is_set()


async def _ask(zk: Client, asked: list[int]) -> None:
    asked.append(await Lock(zk, PATH).request_release())


# -- watching the holders ------------------------------------------------------------------------------


async def test_holders_of_a_lock(hosts: str, zk: Client) -> None:
    async with (
        coord.connect(hosts, timeout=30) as looking,
        Lock(looking, PATH).watch_holders() as states,
        trio.open_nursery() as nursery,
    ):
        assert await anext(states) == ()
        async with Lock(zk, PATH, b"one") as grant:
            (holder,) = await anext(states)
            assert (holder.data, holder.czxid, holder.session_id) == (b"one", grant.token, zk.session.id)
            nursery.start_soon(_pass_through, zk)
            await until_waiting(zk, PATH, 2)
            await end_session(hosts, looking)  # it continues in the next session
            await zk.set(grant.path, b"renamed")
            assert [holder.data for holder in await anext(states)] == [b"renamed"]
        while await anext(states):
            pass


async def test_holders_of_a_read_write_lock(zk: Client) -> None:
    rw, other = ReadWriteLock(zk, PATH), ReadWriteLock(zk, PATH)
    async with rw.read.watch_holders() as states:
        assert await anext(states) == ()
        async with rw.read.acquire(data=b"r1"):
            assert [holder.data for holder in await anext(states)] == [b"r1"]
            async with other.read.acquire(data=b"r2"):
                assert [holder.data for holder in await anext(states)] == [b"r1", b"r2"]
            assert [holder.data for holder in await anext(states)] == [b"r1"]
        assert await anext(states) == ()
        async with rw.write.acquire(data=b"w") as grant:
            assert [holder.data for holder in await anext(states)] == [b"w"]
            async with rw.downgrade(grant) as reading:
                assert [holder.path for holder in await anext(states)] == [reading.path]
        assert await anext(states) == ()


async def test_watching_a_sole_holder_costs_one_watch(hosts: str, zk: Client) -> None:
    """Contenders that join behind the holder wake nobody."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as looking:
        async with Lock(zk, PATH), Lock(looking, PATH).watch_holders() as states:
            assert len(await anext(states)) == 1
            async with trio.open_nursery() as nursery:
                for _ in range(5):
                    nursery.start_soon(_pass_through, zk)
                await until_waiting(zk, PATH, 6)
                await looking.sync()
                assert proxy.events == 0
                nursery.cancel_scope.cancel()
