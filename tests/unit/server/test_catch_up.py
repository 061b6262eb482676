"""A follower without ample memory applies and frees its leader's history while it receives it."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
import trio

import coord
from coord.config import Config, Member
from coord.server.server import READ_AHEAD_SHARE, Server
from coord.zab.following import Following
from tests.support.memory_limits import MIB, LimitedMemory
from tests.support.servers import HOST, free_port, free_ports
from tests.support.waiting import WAIT_SECONDS, until

pytestmark = pytest.mark.slow

LIMIT = 64 * MIB
VALUE_BYTES = MIB // 4
MISSED = 90
"""The leader has the first third of these writes only on its disk."""


async def return_after_writes(nursery, directory, own_use, pauses):
    """Start an observer that has missed many writes. It applies nothing until `pauses` is closed."""
    members = {1: Member(HOST, *free_ports(2)), 2: Member(HOST, *free_ports(2), "observer")}

    def server_of(member_id, environment):
        config = Config(
            client_port=free_port(),
            client_port_address=HOST,
            data_dir=directory / str(member_id),
            members=members,
            my_id=member_id,
            db_autocreate=True,
            tick_time_ms=500,
            init_limit=4,
        )
        return Server(config, environment)

    leader = await nursery.start(server_of(1, None).run)
    async with coord.connect(f"{HOST}:{leader.port}") as zk:
        for _ in range(MISSED):
            await zk.set("/", bytes(VALUE_BYTES))
    observer = await nursery.start(server_of(2, LimitedMemory(limit=LIMIT, used=0, own_use=own_use)).run)
    pauses.enter_context(observer.replica.pause_applying())
    return leader.replica, observer.replica


async def test_a_busy_member_leaves_the_history_with_its_leader_and_keeps_its_link(tmp_path):
    async with trio.open_nursery() as nursery:
        with ExitStack() as pauses:
            leader, observer = await return_after_writes(nursery, tmp_path, LIMIT // 2, pauses)
            peer = observer.peer
            await until(lambda: observer.has_unapplied_commits)
            role = peer.role
            timed_out_at = peer._core.ticks + 2 * peer._core.timing.join_timeout
            await until(lambda: peer._core.ticks > timed_out_at)
            assert peer.role is role
            assert len(leader.peer.role.learners) == 1
            received = sum(batch.size for batch in observer._unapplied)
            assert received <= LIMIT * READ_AHEAD_SHARE + 3 * VALUE_BYTES
        await until(lambda: observer.serving)
        assert peer.role is role
        assert observer.machine.tree.nodes["/"].version == MISSED
        nursery.cancel_scope.cancel()


async def test_with_ample_memory_a_member_is_synchronized_before_it_has_applied_anything(tmp_path):
    async with trio.open_nursery() as nursery:
        with ExitStack() as pauses:
            _, observer = await return_after_writes(nursery, tmp_path, LIMIT // 3, pauses)
            await until(lambda: observer.peer.has_live_leader)
            assert observer.machine.zxid == 0
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("own_use", "applies_early"), [(LIMIT // 3, False), (LIMIT // 2, True)])
async def test_only_a_member_without_ample_memory_applies_while_it_receives(tmp_path, own_use, applies_early):
    """Applying would delay the moment at which the member can complete a quorum."""
    async with trio.open_nursery() as nursery:
        with ExitStack() as pauses:
            _, observer = await return_after_writes(nursery, tmp_path, own_use, pauses)
        applied = 0
        with trio.fail_after(WAIT_SECONDS):
            while not (isinstance(observer.peer.role, Following) and observer.peer.role.synchronized):
                applied = observer.machine.zxid
                await trio.lowlevel.checkpoint()
        assert bool(applied) == applies_early
        await until(lambda: observer.serving)
        assert observer.machine.tree.nodes["/"].version == MISSED
        nursery.cancel_scope.cancel()
