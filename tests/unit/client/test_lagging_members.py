"""A client that moves to a lagging server of any role sees no older state."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.config.values import Member
from coord.limits import SET_WATCHES_CHUNK_BYTES
from coord.testing import EmbeddedEnsemble, embedded_ensemble
from coord.testing.embedded import make_config, server_nursery
from coord.testing.faults import HOST, Port
from tests.support.ensemble.lag import lagging
from tests.support.waiting import time_limit

LAG_SECONDS = 3.0
OBSERVER = 4


@asynccontextmanager
async def ensemble_with_observer():
    ports = {number: (Port(), Port()) for number in range(1, OBSERVER + 1)}
    lines = {}
    for number, (peer, election) in ports.items():
        peer.reserve()
        election.reserve()
        role = "observer" if number == OBSERVER else "participant"
        lines[number] = Member(HOST, peer.number, election.number, role)
    configs = [make_config(my_id=number, tick_time=2, client_port=0, members=lines) for number in lines]
    async with server_nursery() as nursery:
        ensemble = EmbeddedEnsemble(configs, list(ports.values()), nursery)
        try:
            for member in ensemble.members:
                await member.start()
            yield ensemble
        finally:
            for member in ensemble.members:
                with trio.CancelScope(shield=True):
                    await member.kill()
                member.release()


def member_with_role(ensemble, role):
    follower, _, observer = (member for member in ensemble.members if member is not ensemble.leader)
    return observer if role == "observer" else follower


async def lag_for_a_while(member, task_status):
    async with lagging(member):
        task_status.started()
        await trio.sleep(LAG_SECONDS)


async def create_all(zk, paths):
    async with zk.transaction() as transaction:
        for path in paths:
            transaction.create(path)


async def see_change_in_event(zk, writer):
    with zk.watch() as watch:
        await zk.get("/a", watch=watch)
        await writer.set("/a", b"new")
        await watch.wait()


async def after_an_event(zk, writer, server):
    await see_change_in_event(zk, writer)
    zk.set_hosts(server.connect_string)
    await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
    return await zk.get("/a")


async def after_detach(zk, writer, server):
    await zk.set("/a", b"new")
    async with coord.connect(server.connect_string, session=await zk.detach()) as resumed:
        assert resumed.session.id == zk.session.id
        return await resumed.get("/a")


async def with_an_earlier_handle(zk, writer, server):
    handle = coord.SessionHandle(zk.session.id, zk.session.password)
    await see_change_in_event(zk, writer)
    async with coord.connect(server.connect_string, session=handle) as resumed:
        return await resumed.get("/a")


async def after_getting_the_session_back(zk, writer, server):
    async with coord.connect(writer.hosts, session=zk.session.handle) as other:
        zk.set_hosts(server.connect_string)
        await other.set("/a", b"new")
        await other.detach()
    return await zk.get("/a")


@pytest.mark.sampled
@pytest.mark.parametrize("role", ["follower", "observer"])
@pytest.mark.parametrize(
    "read", [after_an_event, after_detach, with_an_earlier_handle, after_getting_the_session_back]
)
async def test_a_lagging_member_catches_up_before_it_answers(role, read):
    async with ensemble_with_observer() as ensemble:
        leader = await ensemble.wait_leader()
        server = member_with_role(ensemble, role)
        async with (
            coord.connect(leader.connect_string) as writer,
            coord.connect(leader.connect_string) as zk,
            trio.open_nursery() as nursery,
        ):
            await zk.create("/a", b"old")
            await trio.sleep(1)
            await nursery.start(lag_for_a_while, server)
            data, _ = await read(zk, writer, server)
            assert data == b"new"


@pytest.mark.parametrize("role", ["follower", "observer"])
async def test_a_client_that_moves_to_a_lagging_member_misses_no_event(autojump_clock, role):
    """The member has applied the first change when the client arrives, and applies the second one later."""
    paths = [f"/{number:0200}" for number in range(SET_WATCHES_CHUNK_BYTES // 100)]  # several requests
    async with ensemble_with_observer() as ensemble:
        leader = await ensemble.wait_leader()
        server = member_with_role(ensemble, role)
        async with (
            coord.connect(server.connect_string) as writer,
            coord.connect(leader.connect_string) as zk,
            coord.connect(leader.connect_string) as distant_writer,
            trio.open_nursery() as nursery,
        ):
            watch = zk.watch()
            for path in paths:
                await zk.exists(path, watch=watch)
            with ensemble.partition(zk):
                await create_all(writer, paths[::2])
                await nursery.start(lag_for_a_while, server)
                await create_all(distant_writer, paths[1::2])
                zk.set_hosts(server.connect_string)
            with watch, time_limit("the events"):
                events = [await watch.wait() for _ in paths]
            assert sorted(event.path for event in events) == paths


@pytest.mark.slow
async def test_a_read_only_server_refuses_a_client_that_has_seen_a_later_event():
    async with embedded_ensemble(read_only_mode_enabled=True) as ensemble:
        leader = await ensemble.wait_leader()
        stale = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as writer,
            coord.connect(leader.connect_string, read_only=True) as zk,
        ):
            await zk.create("/a", b"old")
            await trio.sleep(1)
            ensemble.partition(stale)
            with zk.watch() as watch:
                await zk.get("/a", watch=watch)
                await writer.set("/a", b"new")
                await watch.wait()
            await ensemble.expire_session(zk)
            await zk.session.state.wait_value(coord.SessionState.EXPIRED)
            zk.set_hosts(stale.connect_string)
            async with coord.connect(stale.connect_string, read_only=True) as newcomer:
                assert (await newcomer.get("/a"))[0] == b"old", "it serves clients that have seen less"
            with trio.move_on_after(30):
                pytest.fail(f"the client reads {await zk.get('/a')}")
            ensemble.heal()
            assert (await zk.get("/a"))[0] == b"new"
