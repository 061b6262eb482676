"""`owner_names` with real clients and servers, in virtual time."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

import coord
from coord import ACL, Id, Perms
from coord.client.compound_operations import OWNER_NAMES_SECONDS, READS_IN_FLIGHT, owner_names
from coord.config import Member
from coord.errors import ErrorCode
from coord.testing import EmbeddedEnsemble, embedded_ensemble, embedded_server
from coord.wire.records import Op
from tests.support.servers import free_port, own_host
from tests.support.waiting import until
from tests.unit.client.scripted import client_of, open_scripted

pytestmark = pytest.mark.usefixtures("autojump_clock")

PID = os.getpid()
NOBODY = [ACL(Perms.ALL, Id("digest", "nobody:nothing"))]


@asynccontextmanager
async def client_on(host: str, server, **options) -> AsyncIterator[coord.Client]:
    """Connect to a server or an ensemble, from a machine with the name `host`."""
    async with AsyncExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(socket, "gethostname", lambda: host)
            client = await stack.enter_async_context(
                coord.connect(server.connect_string, timeout=30, **options)
            )
        yield client


async def names_at(member, *paths: str) -> list[str]:
    async with coord.connect(member.connect_string) as zk:
        return await owner_names(zk, paths)


async def until_all_report(ensemble: EmbeddedEnsemble, path: str, name: str) -> None:
    async def is_reported() -> bool:
        running = [member for member in ensemble.members if member.running]
        return all([await names_at(member, path) == [name] for member in running])

    await until(is_reported, f"all members report {name!r}")


def followers(ensemble: EmbeddedEnsemble) -> list:
    return [member for member in ensemble.members if member is not ensemble.leader]


# -- other servers -------------------------------------------------------------------------------------


async def test_a_server_that_accepts_only_exact_records_keeps_the_connection():
    async with open_scripted() as server:
        server.is_strict = True
        server.errors[Op.EXISTS] = ErrorCode.NO_NODE
        async with client_of(server, start_timeout=5) as zk:
            assert await owner_names(zk, ["/lock", "/"]) == ["", ""]
            await zk.get("/a")
        assert server.handshakes == 1


async def test_each_connection_announces_the_name_once_without_the_chroot():
    async with open_scripted() as server, client_of(server, chroot="/app") as zk:
        await zk.get("/a")
        await zk.get("/b")
        await server.drop()
        await until(lambda: len(server.names) == 2, "the idle client announces its name again")
        await zk.get("/c")
        assert server.names == [f"{socket.gethostname()}:{PID}".encode()] * 2


# -- a standalone server -------------------------------------------------------------------------------


async def test_only_a_readable_ephemeral_znode_has_a_name():
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await zk.create("/ephemeral", ephemeral=True)
        await zk.create("/unreadable", ephemeral=True, acl=NOBODY)
        await zk.create("/persistent")
        await zk.create("/container", container=True)
        await zk.create("/ttl", ttl=100)
        paths = ["/missing", "/unreadable", "/ephemeral", "/persistent", "/container", "/ttl", "/"]
        assert await owner_names(zk, paths) == ["", "", f"{socket.gethostname()}:{PID}", "", "", "", ""]
        assert await owner_names(zk, []) == []
        with pytest.raises(coord.BadArguments):
            await owner_names(zk, ["relative"])


async def test_credentials_may_be_added_after_connecting_to_a_server_that_requires_them():
    async with (
        embedded_server(enforced_schemes=frozenset({"digest"})) as server,
        client_on("a", server) as zk,
    ):
        await trio.sleep(0.1)
        await server.restart()
        await until(lambda: zk.session.state.value is coord.SessionState.CONNECTED)
        await trio.sleep(0.1)
        await zk.add_auth("digest", b"user:secret")
        await zk.create("/lock", ephemeral=True)
        assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]
        await server.restart()
        assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]


@pytest.mark.slow
async def test_a_client_that_pings_before_its_first_request_is_named():
    async with embedded_server() as server, client_on("a", server) as zk:
        await trio.sleep(20)
        await zk.create("/lock", ephemeral=True)
        assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]


async def test_an_observer_does_not_see_the_announcement():
    operations = []

    class Requests(coord.Observer):
        def request_ended(self, operation, path, seconds, error):
            operations.append(operation)

    async with embedded_server() as server, client_on("a", server, observer=Requests()) as zk:
        await zk.create("/lock", ephemeral=True)
        assert operations == ["create"]
        assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]


@pytest.mark.slow
async def test_many_names_come_in_the_order_of_the_paths_below_a_chroot():
    async with embedded_server() as server, client_on("a", server) as a, client_on("b", server) as b:
        paths = [f"/{number}" for number in range(2 * READS_IN_FLIGHT + 2)]
        for number, path in enumerate(paths):
            await (a, b)[number % 2].create(f"/app{path}", ephemeral=True, make_parents=True)
        async with coord.connect(f"{server.connect_string}/app") as zk:
            assert await owner_names(zk, paths) == [f"a:{PID}", f"b:{PID}"] * (READS_IN_FLIGHT + 1)


async def test_a_resumed_session_gets_the_new_name_although_replies_are_cached():
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        async with client_on("first", server) as first:
            await first.create("/lock", ephemeral=True)
            handle = await first.detach()
        stat = await zk.exists("/lock")
        for _ in range(2):
            assert await owner_names(zk, ["/lock"]) == [f"first:{PID}"]
        async with client_on("second", server, session=handle) as second:
            await second.exists("/")  # the announcement precedes this request
            assert await owner_names(zk, ["/lock"]) == [f"second:{PID}"]
            assert await zk.exists("/lock") == stat


async def test_a_name_returns_when_its_client_reconnects_to_a_restarted_server():
    async with embedded_server() as server, client_on("a", server) as holder:
        await holder.create("/lock", ephemeral=True)
        watch = holder.watch()
        await holder.exists("/lock", watch=watch)  # setWatches follows the announcement
        await server.restart()
        await holder.exists("/")
        assert await names_at(server, "/lock") == [f"a:{PID}"]


# -- an ensemble ---------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("local_sessions", [False, True], ids=["regular sessions", "local sessions"])
async def test_each_member_names_the_clients_of_all_members_until_they_close(local_sessions):
    settings = {"local_sessions_enabled": local_sessions, "local_sessions_upgrading_enabled": True}
    async with embedded_ensemble(**settings) as ensemble:
        async with AsyncExitStack() as stack:
            for member in ensemble.members:
                holder = await stack.enter_async_context(client_on(f"host{member.id}", member))
                await holder.create(f"/{member.id}", ephemeral=True)
            for member in ensemble.members:
                assert await names_at(member, "/1", "/2", "/3") == [f"host{n}:{PID}" for n in (1, 2, 3)]
        await until(lambda: not any(len(member.server.replica.context.names) for member in ensemble.members))


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, the loopback interface has one address")
@pytest.mark.parametrize("has_master", [False, True], ids=["at the leader", "at an observer master"])
async def test_an_observer_sends_and_receives_names(has_master):
    roles = {1: "participant", 2: "participant", 3: "participant", 4: "observer"}
    members = {n: Member(own_host(n), free_port(), free_port(), role) for n, role in roles.items()}
    master_port = free_port() if has_master else 0
    async with embedded_ensemble(4, members=members, observer_master_port=master_port) as ensemble:
        voter, observer = ensemble.members[0], ensemble.members[3]
        await observer.restart()  # the observer masters are ready by now
        leader = await ensemble.wait_leader()
        assert leader.server.replica.peer.role.routes.relayed == ({4} if has_master else set())
        async with client_on("a", voter) as a, client_on("b", observer) as b:
            await a.create("/a", ephemeral=True)
            await b.create("/b", ephemeral=True)
            for member in ensemble.members:
                assert await names_at(member, "/a", "/b") == [f"a:{PID}", f"b:{PID}"]


@pytest.mark.slow
async def test_a_name_is_known_as_soon_as_its_znode_is_visible():
    async with embedded_ensemble() as ensemble:
        one, other = followers(ensemble)
        async with coord.connect(other.connect_string) as zk, trio.open_nursery() as nursery:
            asked = trio.Event()

            async def hold() -> None:
                async with client_on("a", one) as holder:
                    await holder.create("/lock", ephemeral=True)
                    await asked.wait()

            watch = zk.watch()
            await zk.exists("/lock", watch=watch)
            nursery.start_soon(hold)
            await watch.wait()
            assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]
            asked.set()


@pytest.mark.slow
async def test_the_name_of_a_silent_client_survives_the_crash_of_its_member_the_leader():
    async with embedded_ensemble() as ensemble:
        async with client_on("a", ensemble.leader) as holder:
            await holder.create("/lock", ephemeral=True)
            await holder.detach()
        crashed = await ensemble.kill_leader()
        await ensemble.wait_leader()
        await until_all_report(ensemble, "/lock", f"a:{PID}")
        await crashed.start()
        await ensemble.wait_leader()
        assert await names_at(crashed, "/lock") == [f"a:{PID}"]


@pytest.mark.slow
async def test_a_client_keeps_its_name_when_it_moves_and_when_all_members_restart():
    async with embedded_ensemble() as ensemble, client_on("a", ensemble.members[0]) as holder:
        await holder.create("/lock", ephemeral=True)
        holder.set_hosts(ensemble.members[1].connect_string)
        await ensemble.members[0].kill()
        await holder.exists("/")
        await until_all_report(ensemble, "/lock", f"a:{PID}")
        for member in ensemble.members[1:]:
            await member.kill()
        for member in ensemble.members:
            await member.start()
        await holder.exists("/")
        await until_all_report(ensemble, "/lock", f"a:{PID}")


@pytest.mark.slow
async def test_a_partitioned_member_learns_that_another_process_has_resumed_a_session():
    async with embedded_ensemble() as ensemble:
        one, other = followers(ensemble)
        async with client_on("first", one) as first:
            await first.create("/lock", ephemeral=True)
            handle = await first.detach()
        ensemble.partition(one)
        await until(lambda: not one.serves)
        async with client_on("second", other, session=handle):
            ensemble.heal()
            await until_all_report(ensemble, "/lock", f"second:{PID}")


@pytest.mark.slow
async def test_a_query_does_not_depend_on_the_holders_member():
    async with embedded_ensemble() as ensemble:
        one, other = followers(ensemble)
        async with client_on("a", one) as holder, coord.connect(other.connect_string) as zk:
            await holder.create("/lock", ephemeral=True)
            await zk.sync("/")
            with ensemble.partition(one):
                assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]


@pytest.mark.slow
async def test_without_a_quorum_the_names_are_unknown_after_one_timeout():
    async with embedded_ensemble() as ensemble:
        member = followers(ensemble)[0]
        async with client_on("a", member) as zk:
            await zk.create("/lock", ephemeral=True)
            paths = ["/lock"] * (3 * READS_IN_FLIGHT)
            with ensemble.partition(member):
                await trio.sleep(2)
                with trio.fail_after(OWNER_NAMES_SECONDS + 0.1):
                    assert await owner_names(zk, paths) == [""] * len(paths)
            await ensemble.wait_leader()
            assert await owner_names(zk, ["/lock"]) == [f"a:{PID}"]
