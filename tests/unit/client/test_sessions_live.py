"""Sessions and watches with a real server that stops and restarts."""

from __future__ import annotations

import pickle
import socket
from collections.abc import Iterator

import pytest
import trio

import coord
from coord import Client, EventType, SessionState
from coord.wire.records import Op
from tests.support.proxy import open_proxy
from tests.support.servers import Implementation
from tests.support.waiting import until
from tests.unit.client.live_server import LiveServer


@pytest.fixture
def closed_port() -> Iterator[int]:
    """A port that refuses connections: the test holds it, and nothing listens on it."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        yield int(holder.getsockname()[1])


# -- sessions -------------------------------------------------------------------------------------------


async def test_dead_hosts_are_passed_over(server: LiveServer, closed_port: int) -> None:
    hosts = f"127.0.0.1:{closed_port},{server.hosts},127.0.0.1:{closed_port}"
    for _ in range(5):
        async with coord.connect(hosts) as zk:
            await zk.get("/")


async def test_a_session_tells_which_server_it_is_connected_to(server: LiveServer, closed_port: int) -> None:
    async with coord.connect(f"127.0.0.1:{closed_port},{server.hosts}/chroot") as zk:
        assert zk.session.server == server.hosts
        await server.stop()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        assert zk.session.server == ""
        await server.start()
        await zk.session.state.wait_value(SessionState.CONNECTED)
        assert zk.session.server == server.hosts
    assert zk.session.server == ""


async def test_a_session_survives_a_restart_with_its_ephemerals(server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=20) as zk:
        session_id = zk.session.id
        await zk.create("/e", ephemeral=True)
        with zk.session.guard() as guard:
            await server.stop()
            await zk.session.state.wait_value(SessionState.SUSPENDED)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(server.start)
                stat = await zk.exists("/e")
            assert stat is not None
        assert (zk.session.id, zk.session.generation, guard.lost) == (session_id, 1, False)
        assert stat.ephemeral_owner == session_id


async def test_a_session_is_resumed_by_its_handle(server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=20) as first:
        await first.create("/e", ephemeral=True)
        async with coord.connect(server.connect_string, session=first.session.handle) as second:
            assert (second.session.id, second.session.generation) == (first.session.id, 1)
            assert await second.ephemerals() == ["/e"]


async def test_a_session_goes_to_other_servers(server: LiveServer) -> None:
    async with (
        open_proxy(server.connect_string) as old,
        open_proxy(server.connect_string) as new,
        coord.connect(old.hosts, timeout=20) as zk,
    ):
        await zk.create("/e", ephemeral=True)
        with pytest.raises(coord.BadArguments, match="the chroot cannot be changed"):
            zk.set_hosts(new.hosts + "/other")
        old_address, new_address = (server.hosts.partition("/")[0] for server in (old, new))
        zk.set_hosts([new_address])
        await until(lambda: zk.session.server == new_address)
        assert await zk.ephemerals() == ["/e"]
        assert (zk.session.generation, zk.hosts) == (1, new.hosts)
        zk.set_hosts(f"{old_address},{new.hosts}")
        assert await zk.exists("/e") is not None
        assert zk.session.server == new_address


async def test_a_client_can_end_without_its_session(zk: Client, server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=20) as first:
        await first.create("/e", ephemeral=True)
        handle = await first.detach()
        with pytest.raises(coord.ClientClosed):
            await first.get("/e")
    assert handle.timeout == 20
    assert await zk.exists("/e") is not None
    async with coord.connect(server.connect_string, session=pickle.loads(pickle.dumps(handle))) as second:
        assert (second.session.id, second.session.timeout) == (handle.id, 10)
        assert second.session.handle.timeout == 20
    assert await zk.exists("/e") is None


async def test_clients_do_not_take_a_session_from_each_other(server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=20) as first:
        handle = first.session.handle
        async with coord.connect(server.connect_string, session=handle) as second:
            async with coord.connect(server.connect_string, session=handle) as third:
                await third.create("/e", ephemeral=True)
                assert await second.detach() == handle
                for client in (first, second):
                    assert client.session.state.value is not SessionState.CONNECTED
                await trio.sleep(5)
                assert third.session.state.value is SessionState.CONNECTED
                assert await third.detach() == handle
            assert await first.ephemerals() == ["/e"]
    assert first.session.generation == 1


async def test_an_unknown_handle_expires_into_a_new_session(server: LiveServer) -> None:
    handle = coord.SessionHandle(0x1234567, b"x" * 16)
    async with coord.connect(server.connect_string, session=handle) as zk:
        assert zk.session.generation == 2
        await zk.get("/")


async def test_a_session_another_client_closes_expires(server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=20) as zk:
        await zk.create("/e", ephemeral=True)
        old = zk.session.id
        with zk.watch() as watch, zk.session.guard() as guard:
            await zk.get("/", watch=watch)
            async with coord.connect(server.connect_string, session=zk.session.handle):
                pass  # leaving closes the session
            with pytest.raises(coord.SessionExpired), trio.CancelScope(shield=True):
                await watch.wait()
            await trio.lowlevel.checkpoint()
            raise AssertionError("the guard should have cancelled this")
        assert guard.lost
        await zk.session.state.wait_value(SessionState.CONNECTED)
        assert (zk.session.generation, zk.session.id != old) == (2, True)
        assert await zk.exists("/e") is None


async def test_a_guard_ends_before_the_server_expires_the_session(zk: Client, server: LiveServer) -> None:
    async with open_proxy(server.connect_string) as proxy, coord.connect(proxy.hosts, timeout=2) as holder:
        await holder.create("/held", ephemeral=True)
        with zk.watch() as watch:
            await zk.get("/held", watch=watch)
            with holder.session.guard() as guard:
                proxy.close()
                await trio.sleep_forever()
            assert guard.lost
            assert await zk.exists("/held", linearizable=True), "the server still honours the session"
            assert (await watch.wait()).type is EventType.DELETED
        proxy.reopen()
        await holder.session.state.wait_value(SessionState.CONNECTED)
        assert holder.session.generation == 2


async def test_the_timeout_is_what_the_server_grants(server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=100_000) as zk:
        assert zk.session.timeout == 60.0
        assert 0 < zk.session.valid_until - trio.current_time() <= 50.0


async def test_a_short_session_is_kept_alive_by_pings(server: LiveServer) -> None:
    timeout = (
        0.4 if server.implementation is Implementation.COORD else 2.0
    )  # in real time, a busy machine delays pings
    async with coord.connect(server.connect_string, timeout=timeout) as zk:
        with zk.session.guard() as guard:
            began = trio.current_time()
            await until(lambda: zk.session.valid_until >= began + 3 * timeout)
        assert (guard.lost, zk.session.generation) == (False, 1)


@pytest.mark.slow
async def test_writes_in_flight_when_the_server_dies_are_accounted_for(server: LiveServer) -> None:
    """Every create either succeeded or raised. Those that succeeded must exist after the restart."""
    acknowledged: list[str] = []
    lost: list[str] = []

    async with coord.connect(server.connect_string, timeout=20) as zk:
        await zk.create("/w")

        async def writer(number: int) -> None:
            for i in range(10_000):
                path = f"/w/{number}-{i}"
                try:
                    await zk.create(path)
                    acknowledged.append(path)
                except coord.ConnectionLost:
                    lost.append(path)
                    return

        async with trio.open_nursery() as nursery:
            for number in range(10):
                nursery.start_soon(writer, number)
            await until(lambda: len(acknowledged) >= 200, interval=0)
            await server.stop()
            nursery.start_soon(server.start)
            await zk.sync()
            nursery.cancel_scope.cancel()
        await server.start() if zk.session.state.value is SessionState.SUSPENDED else None
        there = {f"/w/{name}" for name in await zk.children("/w")}
    assert set(acknowledged) <= there
    assert lost


async def test_the_janitor_reaches_a_server_that_was_away(zk: Client, server: LiveServer) -> None:
    async with coord.connect(server.connect_string, timeout=20) as other:
        path = await other.create("/lock-", ephemeral=True, sequential=True)
        await other.create("/uuid-123-x", ephemeral=True)
        await server.stop()
        await other.session.state.wait_value(SessionState.SUSPENDED)
        other.janitor.delete(path)
        other.janitor.delete_matching("/", "uuid-123")
        await server.start()
        await other.janitor.idle()
        assert await zk.children("/", linearizable=True) == []


# -- watches --------------------------------------------------------------------------------------------


async def test_one_shot_watches(zk: Client) -> None:
    await zk.create("/a")
    with zk.watch() as data, zk.watch() as children, zk.watch() as coming:
        await zk.get("/a", watch=data)
        await zk.children("/a", watch=children)
        assert await zk.exists("/b", watch=coming) is None
        await zk.set("/a", b"1")
        await zk.create("/a/c")
        await zk.create("/b")
        assert (await data.wait())[:2] == (EventType.DATA_CHANGED, "/a")
        assert (await children.wait())[:2] == (EventType.CHILDREN_CHANGED, "/a")
        assert (await coming.wait())[:2] == (EventType.CREATED, "/b")
        await zk.set("/a", b"2")
        assert not data.ready


async def test_a_failed_read_arms_nothing(zk: Client) -> None:
    with zk.watch() as watch:
        with pytest.raises(coord.NoNode):
            await zk.get("/a", watch=watch)
        await zk.create("/a")
        assert not watch.ready


async def test_events_come_before_the_reply_that_shows_the_change(zk: Client) -> None:
    await zk.create("/a")
    for i in range(50):
        with zk.watch() as watch:
            await zk.get("/a", watch=watch)
            await zk.set("/a", str(i).encode())
            assert watch.ready


async def test_watches_survive_a_restart_and_get_the_events_since(server: LiveServer) -> None:
    hosts = server.connect_string
    async with coord.connect(hosts, timeout=20) as zk:
        for name in "abc":
            await zk.create(f"/{name}")
        with zk.watch() as data, zk.watch() as children, zk.watch() as coming, zk.watch() as later:
            await zk.get("/a", watch=data)
            await zk.children("/b", watch=children)
            await zk.exists("/x", watch=coming)
            await zk.get("/c", watch=later)
            await server.stop()
            await zk.session.state.wait_value(SessionState.SUSPENDED)
            await server.start()
            async with coord.connect(hosts) as other:
                await other.set("/a", b"1")
                await other.create("/b/c")
                await other.create("/x")
            assert (await data.wait())[:2] == (EventType.DATA_CHANGED, "/a")
            assert (await children.wait())[:2] == (EventType.CHILDREN_CHANGED, "/b")
            assert (await coming.wait())[:2] == (EventType.CREATED, "/x")
            assert not later.ready
            await zk.delete("/c")
            assert (await later.wait())[:2] == (EventType.DELETED, "/c")


async def test_states_follow_a_znode_through_everything(zk: Client, server: LiveServer) -> None:
    async with (
        zk.watch_data("/a") as nodes,
        zk.watch_children("/a") as children,
        zk.watch_exists("/a") as stats,
    ):
        assert (await nodes.receive(), await children.receive(), await stats.receive()) == (None, None, None)
        await zk.create("/a", b"1")
        node = await nodes.receive()
        assert node is not None
        assert node.data == b"1"
        assert await children.receive() == ()
        assert await stats.receive() == node.stat
        await server.stop()
        await server.start()
        await zk.set("/a", b"2")
        node = await nodes.receive()
        assert node is not None
        assert node.data == b"2"
        await zk.create("/a/y")
        await zk.create("/a/x")
        while await children.receive() != ("x", "y"):
            pass
        await zk.delete_recursive("/a")
        while await nodes.receive() is not None:
            pass
        while await children.receive() is not None:
            pass


async def test_a_recursive_watch_gets_all_events_below(zk: Client, server: LiveServer) -> None:
    await zk.create("/a")
    async with zk.add_watch("/a") as events, coord.connect(server.connect_string) as other:
        await other.create("/a/b")
        await other.create("/a/b/c")
        await other.set("/a/b", b"x")
        await other.delete("/a/b/c")
        await other.create("/else")
        expected = [
            (EventType.CREATED, "/a/b"),
            (EventType.CREATED, "/a/b/c"),
            (EventType.DATA_CHANGED, "/a/b"),
            (EventType.DELETED, "/a/b/c"),
        ]
        assert [(await events.receive())[:2] for _ in expected] == expected
        await server.stop()
        await zk.session.state.wait_value(SessionState.SUSPENDED)
        await server.start()
        assert isinstance(await events.receive(), coord.Resynced)
        await zk.set("/a", b"")
        assert (await events.receive())[:2] == (EventType.DATA_CHANGED, "/a")
    await zk.create("/a/after")


async def test_a_persistent_watch_of_one_znode(zk: Client) -> None:
    await zk.create("/a")
    async with zk.add_watch("/a", recursive=False) as events:
        for i in range(3):
            await zk.set("/a", str(i).encode())
        await zk.create("/a/b")
        await zk.set("/a/b", b"not this one")
        kinds = [(await events.receive())[:2] for _ in range(4)]
        assert kinds == [(EventType.DATA_CHANGED, "/a")] * 3 + [(EventType.CHILDREN_CHANGED, "/a")]


async def test_an_event_carries_the_zxid_of_its_change(zk: Client, server: LiveServer) -> None:
    await zk.create("/a")
    with zk.watch() as watch:
        await zk.get("/a", watch=watch)
        stat = await zk.set("/a", b"x")
        assert (await watch.wait()).zxid == (-1 if server.differs("event-zxid") else stat.mzxid)


async def test_a_one_shot_watch_leaves_a_persistent_one_alone(zk: Client, server: LiveServer) -> None:
    await zk.create("/a")
    async with zk.add_watch("/a", recursive=False) as events:
        with zk.watch() as watch:
            await zk.get("/a", watch=watch)
            await zk.set("/a", b"1")
            assert (await watch.wait()).type is EventType.DATA_CHANGED
        await zk.set("/a", b"2")
        assert isinstance(events.receive_nowait(), coord.WatchEvent)
        if server.differs("watch-modes"):
            with pytest.raises(trio.WouldBlock):
                events.receive_nowait()
        else:
            assert isinstance(events.receive_nowait(), coord.WatchEvent)


async def test_a_client_that_takes_over_a_session_syncs_before_it_reads(server: LiveServer) -> None:
    """Apache ZooKeeper and older coord servers could otherwise show less than the last client has seen."""
    async with coord.connect(server.connect_string, timeout=30) as first:
        handle = await first.detach()
    async with (
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts, session=handle) as second,
    ):
        await second.get("/")
        assert proxy.requests[:2] == [Op.SYNC, Op.GET_DATA]
