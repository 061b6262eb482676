"""Each test forces a race that has caused a bug in another library's locks or elections.

Pitfalls are numbered as in tests/known_bugs.md.

Pitfall 17: cannot occur, since a block is entered only with a grant; otherwise there is an exception.
Pitfall 19: cannot occur, since there are no callbacks, which could wait for their own thread.
Pitfall 20: cannot occur, since a grant belongs to one block, and not to a thread.

Pitfalls 22 to 24 concern the client and the server: see tests/unit/client/test_session.py,
tests/unit/client/test_connector.py and tests/integration/ensemble/test_five.py. (Apache ZooKeeper's followers
answer pings for a while without a leader: there, only the token protects.)
"""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord import Client
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Election, Grant, Layout, Lock, LockLost
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import until
from tests.unit.recipes.contenders import end_session, until_empty, until_waiting

PATH = "/line"


@asynccontextmanager
async def slow_client(hosts: str) -> AsyncIterator[tuple[Proxy, Client]]:
    """A client whose requests can be held back."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await client.ensure_path(PATH)
        yield proxy, client


class Holding:
    """A task that waits for the lock; `held` is set when it has it."""

    def __init__(self, zk: Client, *, layout: Layout = KAZOO) -> None:
        self._lock = Lock(zk, PATH, layout=layout)
        self.held = trio.Event()
        self.leave = trio.Event()

    async def __call__(self) -> None:
        async with self._lock:
            self.held.set()
            await self.leave.wait()


async def test_pitfall_2_a_lock_object_keeps_no_trace_of_a_lost_grant(hosts: str) -> None:
    async with coord.connect(hosts, timeout=30) as zk:
        lock = Lock(zk, PATH)
        tokens = []
        for _ in range(2):
            with pytest.raises(LockLost):
                async with lock as grant:
                    tokens.append(grant.token)
                    await end_session(hosts, zk)
                    await trio.sleep_forever()
        async with lock.acquire(wait=False) as grant:
            assert [*tokens, grant.token] == sorted({*tokens, grant.token})


async def test_pitfall_6_being_first_with_a_znode_that_is_not_ours_is_not_enough(
    hosts: str, zk: Client
) -> None:
    """Before we read the line, our znode is replaced by another session's with the same name. It grants
    nothing, is treated as a leftover of ours, and another place is taken."""
    async with slow_client(hosts) as (proxy, slow), trio.open_nursery() as nursery:
        there = proxy.hold(Op.GET_CHILDREN2)

        async def hold() -> None:
            async with Lock(slow, PATH) as grant:
                assert grant.path != stray
                await grant.verify()

        nursery.start_soon(hold)
        await there.wait()
        (name,) = await zk.children(PATH)
        stray = f"{PATH}/{name}"
        await zk.delete(stray)
        await zk.create(stray, ephemeral=True)
        proxy.let_pass()
    await until_empty(zk, PATH)


@pytest.mark.slow
@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
async def test_pitfall_7_names_do_not_grow(hosts: str, zk: Client, layout: Layout) -> None:
    guid = {KAZOO: "[0-9a-f]{32}__lock__", CURATOR: "_c_[0-9a-f-]{36}-lock-"}[layout]
    async with coord.connect(hosts, timeout=30) as unlucky, trio.open_nursery() as nursery:
        async with Lock(zk, PATH, layout=layout) as grant:
            nursery.start_soon(Holding(unlucky, layout=layout))
            seen: set[str] = set()
            async with zk.watch_children(PATH) as states:
                async for names in states:
                    for name in names or ():
                        if f"{PATH}/{name}" != grant.path and name not in seen:
                            assert re.fullmatch(f"{guid}[0-9]{{10}}", name)
                            seen.add(name)
                            await end_session(hosts, unlucky)  # so that it has to create another one
                    if len(seen) == 4:
                        break
        nursery.cancel_scope.cancel()


async def test_pitfall_31_a_predecessor_that_leaves_before_it_is_watched(hosts: str, zk: Client) -> None:
    """The nearest predecessor leaves between the list and the watch. The one before it still leads."""
    first, second = Holding(zk), Holding(zk)
    async with slow_client(hosts) as (proxy, slow), trio.open_nursery() as nursery:
        nursery.start_soon(first)
        await first.held.wait()
        nursery.start_soon(second)
        await until_waiting(zk, PATH, 2)
        last = Holding(slow)
        there = proxy.hold(Op.GET_DATA)
        nursery.start_soon(last)
        await there.wait()
        middle = (await Lock(zk, PATH).contenders())[1]
        await zk.delete(middle.path)  # as if the second one had given up
        proxy.let_pass()
        await until(lambda: proxy.requests.count(Op.GET_DATA) >= 2)  # it reads the one before
        await slow.sync()
        assert not last.held.is_set()
        assert not second.held.is_set()
        first.leave.set()
        await last.held.wait()
        last.leave.set()
        second.leave.set()


@pytest.mark.slow
async def test_pitfall_30_after_everything_was_lost_there_is_a_leader_again(hosts: str, zk: Client) -> None:
    """The path is deleted with all contenders, and all connections break."""
    led: list[int] = []
    done = trio.Event()

    async def serve(term: Grant) -> int:
        led.append(term.token)
        if len(led) == 1:
            await trio.sleep_forever()
        done.set()
        return term.token

    async with slow_client(hosts) as (proxy, one), slow_client(hosts) as (other_proxy, two):
        async with trio.open_nursery() as nursery:

            async def campaign(client: Client) -> None:
                await Election(client, PATH).run(serve, pause=0.0)

            nursery.start_soon(campaign, one)
            await until(lambda: led)
            nursery.start_soon(campaign, two)
            await until_waiting(zk, PATH, 2)
            for each in (proxy, other_proxy):
                each.close()
            for client in (one, two):
                await end_session(hosts, client)
            await until_empty(zk, PATH)
            await zk.delete(PATH)
            for each in (proxy, other_proxy):
                each.reopen()
            await done.wait()
    assert led == sorted(set(led))
    assert len(led) == 3  # the first term was lost; then each of them has had one


async def test_pitfall_32_the_end_of_a_session_ends_only_its_own_term(hosts: str) -> None:
    terms: list[Grant] = []
    async with coord.connect(hosts, timeout=30) as zk:

        async def serve(term: Grant) -> str:
            terms.append(term)
            if len(terms) < 3:
                with trio.CancelScope(shield=True):  # a leader that stops slowly
                    await end_session(hosts, zk)
                    await zk.session.state.wait_value(coord.SessionState.EXPIRED)
                    await zk.sync()  # until there is another session
                return "of a term that was over"
            for _ in range(5):
                await zk.sync()  # no events of earlier terms arrive now
            return "of the third term"

        assert await Election(zk, PATH).run(serve, pause=0.0) == "of the third term"
        assert [term.lost for term in terms] == [True, True, False]
        await zk.janitor.idle()
        assert await zk.children(PATH) == []
        async with Election(zk, PATH).lead():
            pass
        await end_session(hosts, zk)
        await zk.session.state.wait_value(coord.SessionState.EXPIRED)
        await trio.lowlevel.checkpoint()  # a term that has ended cancels nothing


async def test_pitfall_32_a_cancelled_leader_still_steps_down(zk: Client) -> None:
    with trio.CancelScope() as scope:
        async with Election(zk, PATH).lead():
            scope.cancel()
    assert await zk.children(PATH) == []  # immediately


async def test_pitfall_33_a_znode_of_an_earlier_process_is_waited_for(hosts: str, zk: Client) -> None:
    """Its znode, with the same data, is first in line, but does not make anybody the leader, not even for a
    moment."""
    async with coord.connect(hosts, timeout=30) as earlier, trio.open_nursery() as nursery:
        elected = trio.Event()
        left = await earlier.create(
            f"{PATH}/{'0' * 32}__lock__", b"host7", ephemeral=True, sequential=True, make_parents=True
        )

        async def campaign() -> None:
            async with Election(zk, PATH, b"host7").lead() as term:
                assert term.path != left
                elected.set()

        nursery.start_soon(campaign)
        await until_waiting(zk, PATH, 2)
        (now, waiting) = await Election(zk, PATH).contenders()
        assert (now.path, now.mine, waiting.mine) == (left, False, True)
        assert not elected.is_set()
        await end_session(hosts, earlier)
        await elected.wait()
