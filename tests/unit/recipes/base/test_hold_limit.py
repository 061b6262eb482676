"""`hold_at_most` and `Grant.renew`."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

import coord
from coord.wire.records import Op
from recipes import Election, GrantLost, Lock, ReadWriteLock, Semaphore
from tests.support.proxy import open_proxy

pytestmark = pytest.mark.usefixtures("autojump_clock")

PATH = "/held"
ACQUIRE = {
    "lock": lambda zk: Lock(zk, PATH).acquire,
    "read lock": lambda zk: ReadWriteLock(zk, PATH).read.acquire,
    "write lock": lambda zk: ReadWriteLock(zk, PATH).write.acquire,
    "semaphore": lambda zk: Semaphore(zk, PATH, 1).acquire,
    "election": lambda zk: Election(zk, PATH).lead,
}
every_recipe = pytest.mark.parametrize("acquire", ACQUIRE.values(), ids=ACQUIRE)


async def hang(seconds):
    with trio.CancelScope(shield=True):
        await trio.sleep(seconds)


@pytest.mark.sampled
@every_recipe
@pytest.mark.parametrize("options", [{"hold_at_most": 1}, {}], ids=["limit", "no limit"])
async def test_renewals_keep_the_grant_without_requests(hosts, acquire, options):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=6) as zk:
        async with acquire(zk)(**options) as grant:
            await trio.sleep(0.05)
            proxy.requests.clear()
            for _ in range(20):
                await trio.sleep(0.9)
                grant.renew()
            assert set(proxy.requests) == {Op.PING}
            await grant.verify()
        with pytest.raises(GrantLost, match="its block has ended"):
            grant.renew()


@every_recipe
async def test_a_late_renewal_fails_before_any_timer_has_fired(zk, acquire, caplog):
    async with acquire(zk)(hold_at_most=1, on_loss="move_on") as grant:
        trio.lowlevel.current_clock().jump(1)
        with pytest.raises(GrantLost, match="maximum hold time"):
            grant.renew()
        with trio.CancelScope(shield=True):
            await trio.sleep(zk.session.timeout / 6 + 0.1)
            assert await zk.exists(grant.path) is None
    assert [PATH in message for message in caplog.messages] == [True]


async def test_a_renewal_does_not_extend_the_session(hosts):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=6) as zk:
        async with Lock(zk, PATH).acquire(hold_at_most=60, on_loss="move_on") as grant:
            proxy.close()
            began = trio.current_time()
            for _ in range(100):
                grant.renew()
                await trio.sleep(0.1)
        assert "not acknowledged" in str(grant.loss())
        assert trio.current_time() - began < 6


@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_hung_leader_is_replaced_and_campaigns_only_after_it_has_returned(zk, is_stopped):
    election = Election(zk, PATH)
    starts = []

    async def serve(term):
        starts.append(trio.current_time())
        if len(starts) == 1:
            await hang(20)
        term.renew()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: election.run(serve, hold_at_most=1))
        await trio.sleep(0.5)
        if is_stopped:
            election.stop()
        async with Election(zk, PATH).lead(timeout=1 + zk.session.timeout / 6):
            assert len(await election.contenders()) == 1
    assert [start - starts[0] >= 20 for start in starts[1:]] == ([] if is_stopped else [True])


async def test_a_renewal_from_a_thread_either_fails_or_keeps_the_znode(zk):
    """The clock passes the old limit after more and more steps of the event loop."""
    clock = trio.lowlevel.current_clock()
    clock.autojump_threshold = float("inf")
    outcomes = set()

    async def race(steps):
        renewed = []

        def renew():
            with suppress(GrantLost):
                grant.renew()
                renewed.append(True)

        async with Lock(zk, PATH).acquire(hold_at_most=1, on_loss="move_on") as grant:
            clock.jump(0.9)
            with trio.CancelScope(shield=True):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(trio.to_thread.run_sync, renew)
                    while steps > 0 and nursery.child_tasks:
                        steps -= 1
                        await trio.lowlevel.checkpoint()
                    clock.jump(0.2)
                assert grant.lost != bool(renewed)
                for _ in range(round(zk.session.timeout / 3) + 1 if renewed else 0):
                    grant.renew()
                    clock.jump(0.5)
                    await grant.verify()
        outcomes.add(grant.lost)

    for steps in (*range(10), float("inf")):
        await race(steps)
    clock.autojump_threshold = 0
    assert outcomes == {False, True}


@pytest.mark.parametrize("seconds", [0, -1, float("nan")])
async def test_an_invalid_limit_is_refused_before_the_campaign(zk, seconds):
    with pytest.raises(ValueError, match="hold_at_most"):
        await Election(zk, PATH).run(hang, hold_at_most=seconds)
    assert await zk.exists(PATH) is None


@pytest.mark.slow
async def test_a_downgrade_passes_the_limit_to_the_reader(zk):
    lock = ReadWriteLock(zk, PATH)
    async with (
        lock.write.acquire(hold_at_most=1) as writer,
        lock.downgrade(writer, on_loss="move_on") as reader,
    ):
        for _ in range(20):
            await trio.sleep(0.9)
            reader.renew()
        await reader.verify()
        with trio.CancelScope(shield=True):
            await trio.sleep(1.1 + zk.session.timeout / 6)
            assert await lock.contenders() == []
    assert reader.lost
