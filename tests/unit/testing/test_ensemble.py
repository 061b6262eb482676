"""`coord.testing.embedded_ensemble`: elections, partitions and restarts in one trio loop."""

from __future__ import annotations

import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.testing import EmbeddedEnsemble, embedded_ensemble
from tests.support.waiting import time_limit


@pytest.fixture
async def ensemble() -> AsyncIterator[EmbeddedEnsemble]:
    async with embedded_ensemble() as ensemble:
        yield ensemble


@pytest.mark.slow
async def test_the_ensemble_is_ready_when_the_block_begins(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    assert ensemble.leader in ensemble.members
    assert [member.id for member in ensemble.members] == [1, 2, 3]
    for member in ensemble.members:
        async with coord.connect(member.connect_string) as zk:
            await zk.create(f"/{member.id}")
    async with coord.connect(ensemble.connect_string) as zk:
        await zk.sync("/")
        assert await zk.children("/") == ["zookeeper", "1", "2", "3"]


@pytest.mark.slow
async def test_the_leader_may_be_killed_as_soon_as_a_replaced_disk_is_ready(tmp_path: Path) -> None:
    async with embedded_ensemble(data_dir=tmp_path, tick_time=10, heartbeat_ms=150) as ensemble:
        follower = next(member for member in ensemble.members if not member.leads)
        await follower.kill()
        shutil.rmtree(tmp_path / str(follower.id) / "coord")
        await follower.start()
        old = await ensemble.kill_leader()
        with time_limit("the other two elect a leader"):
            assert await ensemble.wait_leader() is not old


@pytest.mark.slow
async def test_a_killed_leader_comes_back_as_a_follower(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    async with coord.connect(ensemble.connect_string) as zk:
        await zk.create("/before", ephemeral=True)
        old = await ensemble.kill_leader()
        assert not old.running
        new = await ensemble.wait_leader()
        assert new is not old
        await zk.ensure_path("/after")
        await old.start()
        assert await ensemble.wait_leader() is new
        assert old.serves
        assert not old.leads
        async with coord.connect(old.connect_string) as other:
            await other.sync("/")
            assert await other.children("/") == ["zookeeper", "before", "after"]


@pytest.mark.slow
async def test_all_members_restart_with_their_data_and_sessions(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    async with coord.connect(ensemble.connect_string) as zk:
        await zk.create("/e", b"1", ephemeral=True)
        session = zk.session.id
        for member in ensemble.members:
            await member.kill()
        assert ensemble.leader is None
        with pytest.raises(RuntimeError, match="currently has no leader"):
            ensemble.sessions()
        for member in ensemble.members:
            await member.start()
        await ensemble.wait_leader()
        assert (await zk.get("/e"))[0] == b"1"
        assert ensemble.sessions() == (session,)


@pytest.mark.slow
async def test_a_leader_without_a_majority_does_not_count(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    old = await ensemble.wait_leader()
    with ensemble.partition(old):
        assert ensemble.leader is not old
        new = await ensemble.wait_leader()
        assert new is not old
        async with coord.connect(new.connect_string) as zk:
            await zk.create("/meanwhile")
        await trio.sleep(1)
        assert not old.serves
    await trio.sleep(1)
    assert await ensemble.wait_leader() is new
    async with coord.connect(old.connect_string) as zk:
        assert await zk.exists("/meanwhile")


@pytest.mark.slow
async def test_a_partition_without_members_is_refused(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    with pytest.raises(ValueError, match="must be from 1 to 3, got 4"):
        ensemble.partition(4)
    with pytest.raises(ValueError, match="got nobody"):
        ensemble.partition()
    with ensemble.partition(1, ensemble.members[1]):
        leader = await ensemble.wait_leader()
        assert leader.id in (1, 2)
    with ensemble.partition(1), ensemble.partition(2), pytest.raises(trio.TooSlowError), trio.fail_after(5):
        await ensemble.wait_leader()


@pytest.mark.slow
async def test_a_session_expires_at_every_member(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    one, other, _ = ensemble.members
    async with coord.connect(one.connect_string) as zk, coord.connect(other.connect_string) as looker:
        await zk.create("/e", ephemeral=True)
        await ensemble.expire_session(zk)
        assert await looker.exists("/e") is None
        with pytest.raises(LookupError, match="there is no session 0x5"):
            await ensemble.expire_session(5)


@pytest.mark.slow
async def test_a_leader_without_a_majority_cannot_expire_a_session(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    leader = await ensemble.wait_leader()
    async with coord.connect(leader.connect_string) as zk:
        ensemble.partition(leader)
        with trio.fail_after(10), pytest.raises(RuntimeError, match="is not the leader: call expire_session"):
            await leader.expire_session(zk)


@pytest.mark.slow
async def test_only_a_client_that_is_cut_off_expires(
    autojump_clock: MockClock, ensemble: EmbeddedEnsemble
) -> None:
    one, other, _ = ensemble.members
    async with (
        coord.connect(one.connect_string, timeout=6) as zk,
        coord.connect(other.connect_string, timeout=6) as connected,
    ):
        with one.partition():
            await ensemble.advance(6 * 7 / 6 + 1)
            assert ensemble.sessions() == (connected.session.id,)
        ensemble.drop_connections()
        with pytest.raises(coord.SessionExpired):
            await zk.exists("/")


@pytest.mark.slow
async def test_an_ensemble_of_five_survives_two_failures(autojump_clock: MockClock) -> None:
    async with embedded_ensemble(5, tick_time=0.2) as ensemble:
        await ensemble.kill_leader()
        await ensemble.kill_leader()
        async with coord.connect(ensemble.connect_string) as zk:
            await zk.create("/a")


@pytest.mark.slow
async def test_each_member_has_its_own_directory(tmp_path: Path) -> None:
    async with (
        embedded_ensemble(data_dir=tmp_path) as ensemble,
        coord.connect(ensemble.connect_string) as zk,
    ):
        await zk.create("/kept")
        old = await ensemble.kill_leader()
        await ensemble.wait_leader()
        assert await zk.exists("/kept")
        await old.start()
        await ensemble.wait_leader()
        assert old.serves
    assert sorted(os.listdir(tmp_path)) == ["1", "2", "3"]


async def test_an_ensemble_of_one_is_refused() -> None:
    with pytest.raises(ValueError, match="at least 2 members, got 1"):
        async with embedded_ensemble(1):
            pass
