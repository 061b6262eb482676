"""Three real server processes with disks and clients, under crashes, pauses and disk faults."""

from __future__ import annotations

import errno
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import pytest
import trio
from kazoo.client import KazooClient, KazooState

import coord
from coord import SessionState
from coord.errors import ErrorCode
from coord.wire.records import GetDataReply, Op, PathRequest, PathWatchRequest
from tests.support.ensemble.processes import FAST_FAILURE_DETECTION, EnsembleProcesses, longer, three_members
from tests.support.extent import extent, nightly_only
from tests.support.kazoo_client import kazoo_client
from tests.support.rawclient import Closed, RawClient
from tests.support.waiting import time_limit

pytestmark = pytest.mark.slow


def leaves_connected(zk: coord.Client, nursery: trio.Nursery) -> list[SessionState]:
    """Return a list that gets the session's new state when it leaves the connected one."""
    seen: list[SessionState] = []

    async def look() -> None:
        seen.append(await zk.session.state.wait_value(lambda state: state is not SessionState.CONNECTED))

    nursery.start_soon(look)
    return seen


# -- clients ----------------------------------------------------------------------------------------------


@pytest.mark.nightly
async def test_kazoo_survives_the_loss_of_any_member(tmp_path: Path) -> None:
    async with three_members(tmp_path) as ensemble:
        states: list[KazooState] = []

        def until_written(zk: KazooClient, one: int) -> None:
            zk.retry(zk.ensure_path, f"/without-{one}")

        with kazoo_client(ensemble.hosts()) as zk:
            zk.add_listener(states.append)
            session = zk.client_id
            zk.create("/alive", ephemeral=True)
            for member_id in ensemble.ids:
                ensemble.kill(member_id)
                await trio.to_thread.run_sync(until_written, zk, member_id)
                ensemble.spawn(member_id)
                await ensemble.until_all_serve()
            assert zk.client_id == session
            assert zk.retry(zk.exists, "/alive").ephemeralOwner == session[0]
            assert KazooState.LOST not in states
            assert set(zk.retry(zk.get_children, "/")) >= {
                f"without-{member_id}" for member_id in ensemble.ids
            }


@pytest.mark.smoke
async def test_clients_of_a_survivor_do_not_notice_that_the_leader_is_killed(
    ensemble: EnsembleProcesses,
) -> None:
    """There are always 2,000 writes in the pipeline. Each is done once, in the order in which they were
    sent."""
    pipeline = 2_000
    with time_limit("the end of the test"):
        leader = await ensemble.leader()
        async with coord.connect(ensemble.hosts(ensemble.followers(leader)[0])) as zk:
            await zk.create("/log")
            await zk.create("/counter")
            sent: list[int] = []
            created: dict[int, int] = {}
            counted: dict[int, int] = {}
            over = False

            async def write() -> None:
                while not over:
                    number = len(sent)
                    sent.append(number)  # no checkpoint between here and the queue
                    data = b"%d" % number
                    if number % 2:
                        path = await zk.create("/log/", data, sequential=True)
                        created[number] = int(path.removeprefix("/log/"))
                    else:
                        counted[number] = (await zk.set("/counter", data)).version

            async with trio.open_nursery() as watching:
                others = leaves_connected(zk, watching)
                async with trio.open_nursery() as nursery:
                    for _ in range(pipeline):
                        nursery.start_soon(write)
                    await ensemble.until(partial(longer, created, 500))
                    ensemble.kill(leader)
                    await ensemble.until(partial(longer, created, len(created) + pipeline))
                    over = True
                assert others == []
                assert zk.session.generation == 1
                watching.cancel_scope.cancel()
            odd = [number for number in sent if number % 2]
            even = [number for number in sent if not number % 2]
            assert [created[number] for number in odd] == list(range(len(odd)))
            assert [counted[number] for number in even] == list(range(1, len(even) + 1))
            names = sorted(await zk.children("/log"))
            assert len(names) == len(odd)
            assert (await zk.get(f"/log/{names[-1]}"))[0] == b"%d" % odd[-1]
            assert (await zk.get("/counter"))[0] == b"%d" % even[-1]


async def test_a_linearizable_read_through_a_follower_sees_the_newest_write(
    ensemble: EnsembleProcesses,
) -> None:
    with time_limit("the end of the test"):
        leader = await ensemble.leader()
        one, other = ensemble.followers(leader)
        async with (
            coord.connect(ensemble.hosts(one)) as writer,
            coord.connect(ensemble.hosts(other)) as reader,
        ):
            await writer.create("/x")
            for number in range(100):
                await writer.set("/x", b"%d" % number)
                data, _ = await reader.get("/x", linearizable=True)
                assert data == b"%d" % number


def name_of(event: coord.WatchEvent | coord.Resynced) -> str:
    return event.type.name if isinstance(event, coord.WatchEvent) else "Resynced"


# -- sessions ---------------------------------------------------------------------------------------------


async def test_sessions_survive_leaders_and_expire_once_when_their_clients_are_silent(tmp_path: Path) -> None:
    async with three_members(tmp_path, minSessionTimeout="1000", tickTime="2000") as ensemble:
        leader = await ensemble.leader()
        one, other = ensemble.followers(leader)
        async with coord.connect(ensemble.hosts(one), timeout=30) as zk:
            with RawClient.open(ensemble.port(other), 1000) as silent:
                silent.create("/silent", flags=1)
                async with (
                    coord.connect(ensemble.hosts(other), timeout=30) as alive,
                    zk.add_watch("/silent", recursive=False) as events,
                ):
                    await alive.create("/alive", ephemeral=True)
                    ensemble.kill(leader)
                    assert name_of(await events.__anext__()) == "DELETED"
                    assert await zk.exists("/alive", linearizable=True) is not None
                    await zk.create("/silent")
                    assert name_of(await events.__anext__()) == "CREATED", "it was deleted twice"
                    assert alive.session.generation == 1
            with RawClient.open(ensemble.port(one), 1000, silent.session) as again:
                assert again.session.timeout_ms == 0, "the session is over"


async def test_a_session_that_has_moved_ends_the_old_connection_at_its_next_write(
    ensemble: EnsembleProcesses,
) -> None:
    with time_limit("the end of the test"):
        for old, new in ((1, 2), (2, 3), (3, 1)):
            with RawClient.open(ensemble.port(old)) as before:
                assert before.create(f"/before-{old}").err == 0
                session, zxid = before.session, before.last_zxid
                await ensemble.until_equal()  # a member that is behind what the client has seen sends it away
                with RawClient.open(ensemble.port(new), session=session, last_zxid=zxid) as after:
                    assert after.create(f"/after-{old}").err == 0
                    with pytest.raises(Closed):
                        before.create(f"/moved-{old}")
                    assert after.exists(f"/moved-{old}").err == ErrorCode.NO_NODE
                    assert after.create(f"/later-{old}").err == 0
                    assert after.end_session().err == 0


async def test_without_a_quorum_no_session_is_opened(ensemble: EnsembleProcesses) -> None:
    with time_limit("the end of the test"):
        leader = await ensemble.leader()
        last, killed = ensemble.followers(leader)
        ensemble.kill(leader, killed)

        def refuses() -> bool:
            try:
                with RawClient.open(ensemble.port(last)):
                    return False
            except Closed:
                return True

        assert await ensemble.srvr(last)
        await ensemble.until(refuses)
        ensemble.spawn(killed)
        await ensemble.until_all_serve()
        assert not refuses()


# -- members ----------------------------------------------------------------------------------------------


async def test_a_stopped_leader_is_replaced_and_serves_nothing_stale_when_it_wakes(
    tmp_path: Path,
) -> None:
    async with three_members(tmp_path, **FAST_FAILURE_DETECTION) as ensemble:
        leader = await ensemble.leader()
        with RawClient.open(ensemble.port(leader)) as old_client:
            assert old_client.create("/x", b"old").err == 0
            ensemble.pause(leader)
            # These are the first bytes that it reads when it wakes.
            old_client.send(7, Op.SYNC, PathRequest("/x").encode())
            old_client.send(8, Op.GET_DATA, PathWatchRequest("/x", False).encode())
            async with coord.connect(ensemble.hosts(*ensemble.followers(leader))) as zk:
                await zk.set("/x", b"new")
            ensemble.resume(leader)
            try:
                replies = [await trio.to_thread.run_sync(old_client.receive) for _ in range(2)]
                assert GetDataReply.from_bytes(replies[1].body).data == b"new"
            except Closed:
                pass
        await ensemble.until_all_serve()


@pytest.mark.nightly
@pytest.mark.parametrize(
    "from_memory",
    [nightly_only(True, id="from memory"), pytest.param(False, id="from disk")],
)
async def test_a_wiped_member_comes_back(tmp_path: Path, from_memory: bool) -> None:
    async with three_members(tmp_path, snapCount="200") as ensemble:
        leader = await ensemble.leader()
        wiped, other = ensemble.followers(leader)
        async with coord.connect(ensemble.hosts(other)) as zk, trio.open_nursery() as nursery:
            for number in range(500):
                nursery.start_soon(zk.create, f"/{number}", b"%d" % number)
        ensemble.kill(wiped)
        ensemble.wipe(wiped)
        if not from_memory:
            ensemble.kill(leader, other)
            ensemble.spawn(leader, other)
            await ensemble.until_all_serve()
        ensemble.spawn(wiped)
        await ensemble.until_all_serve()
        await ensemble.until_equal()
        async with coord.connect(ensemble.hosts(wiped)) as zk:
            assert (await zk.get("/499"))[0] == b"499"
            assert len(await zk.children("/")) >= 500
        # It counts again: with it, another one can be spared.
        ensemble.kill(other)
        async with coord.connect(ensemble.hosts(wiped)) as zk:
            await zk.create("/more")


@pytest.mark.nightly
async def test_a_leader_survives_history_that_it_cannot_read(tmp_path: Path) -> None:
    async with three_members(tmp_path, snapCount="200") as ensemble:
        async with coord.connect(ensemble.hosts()) as zk, trio.open_nursery() as nursery:
            for number in range(500):
                nursery.start_soon(zk.create, f"/{number}", b"%d" % number)
        ensemble.kill(*ensemble.ids)
        ensemble.spawn(*ensemble.ids)  # no member has the history in memory now
        leader = await ensemble.until_all_serve()
        wiped, other = ensemble.followers(leader)
        for file in ensemble.data_directory(leader).rglob("*.*"):
            if file.name.startswith(("log.", "snapshot.")):
                data = bytearray(file.read_bytes())
                data[len(data) // 2] ^= 1
                file.write_bytes(data)
        ensemble.kill(wiped)
        ensemble.wipe(wiped)
        ensemble.spawn(wiped)
        await ensemble.until(lambda: "needs to catch up" in ensemble.log(leader))
        async with coord.connect(ensemble.hosts(other)) as zk:
            await zk.create("/more")
        # It is given what the leader has in memory instead.
        assert await ensemble.until_all_serve() == leader


@pytest.mark.nightly
async def test_s22_a_wiped_voter_does_not_help_to_lose_acknowledged_writes(tmp_path: Path) -> None:
    """Two of three members have a write. One of the two loses its disk, and the third has never received the
    write."""
    async with three_members(tmp_path, proxied=True, **FAST_FAILURE_DETECTION) as ensemble:
        leader = await ensemble.leader()
        behind, wiped = ensemble.followers(leader)
        ensemble.kill(behind)
        async with coord.connect(ensemble.hosts(leader)) as zk:
            await zk.create("/acknowledged")
        ensemble.kill(leader, wiped)
        ensemble.wipe(wiped)
        heard = ensemble.proxy.delivered
        heard.clear()
        ensemble.spawn(behind, wiped)
        for one, other in ((behind, wiped), (wiped, behind)):
            await ensemble.until(partial(has_repeated_votes, heard, one, other), "a repeated election")
        assert set((await ensemble.modes()).values()) == {"waiting"}
        assert "does not vote until" in ensemble.log(wiped)
        ensemble.spawn(leader)
        await ensemble.until_all_serve()
        async with coord.connect(ensemble.hosts(wiped)) as zk:
            assert await zk.exists("/acknowledged", linearizable=True) is not None
        await ensemble.until(lambda: "blank" not in ensemble.epochs(wiped), "its admission")


def has_repeated_votes(heard: Mapping[tuple[int, int], int], one: int, other: int) -> bool:
    """Whether the two members have had enough time to elect a leader, if they could. Their two connections
    begin with five messages from each, and a vote is repeated only after more time than an election takes."""
    return heard[one, other] > 8


async def test_nothing_acknowledged_is_lost_when_all_are_killed_at_once(tmp_path: Path) -> None:
    async with three_members(tmp_path, snapCount="200") as ensemble:
        acknowledged: list[str] = []

        async def write(zk: coord.Client, number: int) -> None:
            try:
                while True:
                    acknowledged.append(await zk.create(f"/w{number}-", sequential=True))
            except coord.ConnectionLost:
                pass

        for _ in range(extent(3)):
            before = len(acknowledged)
            async with coord.connect(ensemble.hosts()) as one, coord.connect(ensemble.hosts()) as other:
                async with trio.open_nursery() as nursery:
                    for number in range(10):
                        nursery.start_soon(write, one if number % 2 else other, number)
                    await ensemble.until(partial(longer, acknowledged, before + 300))
                    ensemble.kill(*ensemble.ids)
                    nursery.cancel_scope.cancel()  # clients with unsent requests wait for a server
                ensemble.spawn(*ensemble.ids)
                found = set(await one.children("/", linearizable=True))
                assert {path[1:] for path in acknowledged} <= found
                assert one.session.generation == other.session.generation == 1
            await ensemble.until_all_serve()


async def test_a_member_with_a_full_disk_leaves_and_returns(ensemble: EnsembleProcesses) -> None:
    with time_limit("the end of the test"):
        for whose in ("follower", "leader"):
            leader = await ensemble.leader()
            victim = leader if whose == "leader" else ensemble.followers(leader)[0]
            served = next(member_id for member_id in ensemble.ids if member_id not in (victim, leader))
            async with coord.connect(ensemble.hosts(served)) as zk:
                async with trio.open_nursery() as nursery:
                    others = leaves_connected(zk, nursery)
                    await zk.create(f"/{whose}")
                    ensemble.fail_disk(victim, errno.ENOSPC)
                    for number in range(20):
                        await zk.create(f"/{whose}/{number}", b"x" * 1000)
                    await ensemble.until_gone(victim)
                    assert others == []
                    nursery.cancel_scope.cancel()
                assert len(await zk.children(f"/{whose}")) == 20
            ensemble.heal_disk(victim)
            await ensemble.until_all_serve()
