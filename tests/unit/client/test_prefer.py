"""`connect(prefer=…)`: a client uses its preferred servers, and returns to them without losing anything."""

from __future__ import annotations

import os
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

import coord
from coord import BadArguments, Loss, SessionState
from coord.client.protocol.calls import Call
from coord.testing import embedded_ensemble, redirect
from coord.wire.records import Op, PathRequest
from recipes import Lock
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy
from tests.support.waiting import until

LOCAL_HOSTS = f"local:{os.path.abspath('/data')}"  # Windows needs the drive.
RETURN_SECONDS = 30
slow = pytest.mark.slow


class Scene:
    """An ensemble in which clients prefer the follower `near`, and otherwise use the leader `far`."""

    def __init__(self, ensemble):
        self.ensemble = ensemble
        self.far = ensemble.leader
        self.near, self.other = (member for member in ensemble.members if member is not self.far)

    def connect(self, far=None, **options):
        near = self.near.connect_string
        return coord.connect([near, far or self.far.connect_string], prefer=near, **options)

    @asynccontextmanager
    async def displaced(self, far=None, **options):
        """A client whose preferred server was unreachable until now."""
        self.near.partition()
        async with self.connect(far, **options) as zk:
            assert not self.is_near(zk)
            self.near.heal()
            yield zk

    def is_near(self, zk):
        return zk.session.server == self.near.connect_string

    async def returned(self, *clients):
        with trio.fail_after(RETURN_SECONDS):
            await until(lambda: all(map(self.is_near, clients)), interval=0.25)

    async def stays(self, zk):
        server, session_id = zk.session.server, zk.session.id
        for _ in range(2 * RETURN_SECONDS):
            await trio.sleep(0.5)
            assert (zk.session.server, zk.session.id) == (server, session_id)


@asynccontextmanager
async def open_scene(**settings):
    async with embedded_ensemble(tick_time=2, **settings) as ensemble:
        yield Scene(ensemble)


@pytest.fixture
async def scene():
    async with open_scene() as scene:
        yield scene


class Disconnects(coord.Observer):
    def __init__(self):
        self.first = trio.Event()
        self.reasons = []
        self.states = []

    def disconnected(self, server, reason):
        self.reasons.append(reason)
        self.first.set()

    def session_changed(self, state):
        self.states.append(state)


@pytest.mark.parametrize(
    ("hosts", "prefer"),
    [
        ("a,b", "c"),
        ("a,b", "a:2182"),
        ("a,b", "a,c"),
        ("a,b", "a:x"),
        ("a,b/app", "a/other"),
        ("a,b", 1),
        ("a,b", True),
        pytest.param(LOCAL_HOSTS, LOCAL_HOSTS, id="local"),
    ],
)
@pytest.mark.parametrize("create", [coord.connect, coord.LazyClient])
def test_prefer_must_name_listed_servers(create, hosts, prefer):
    with pytest.raises(BadArguments, match="prefer must"):
        create(hosts, prefer=prefer)


@pytest.mark.parametrize("prefer", ["a", "a:2181, b", ["b"], b"a", "a/app", "", [], None])
@pytest.mark.parametrize("create", [coord.connect, coord.LazyClient])
def test_prefer_has_the_format_of_hosts(create, prefer):
    assert create("a,b:2181/app", prefer=prefer).chroot == "/app"


@slow
async def test_clients_spread_over_the_preferred_servers(scene):
    prefer = {scene.near.connect_string, scene.other.connect_string}
    servers = set()
    for _ in range(30):
        async with coord.connect(scene.ensemble.connect_string, prefer=prefer) as zk:
            servers.add(zk.session.server)
    assert servers == prefer


@slow
@pytest.mark.parametrize("silent", [1, 2])
async def test_silent_preferred_servers_cost_one_second(scene, silent):
    prefer = [scene.near, scene.other]
    for member in prefer[:silent]:
        member.partition()
    names = [member.connect_string for member in prefer]
    for _ in range(5):
        began = trio.current_time()
        async with coord.connect(scene.ensemble.connect_string, prefer=names, timeout=60) as zk:
            assert trio.current_time() - began < 1.1
            assert zk.session.server == (scene.other if silent == 1 else scene.far).connect_string


@slow
async def test_a_slow_preferred_server_is_not_excluded(scene):
    near = scene.near.connect_string
    async with trio.open_nursery() as nursery:

        async def heal_later():
            await trio.sleep(5)
            scene.near.heal()

        scene.near.partition()
        nursery.start_soon(heal_later)
        async with coord.connect(near, prefer=near, timeout=60) as zk:
            assert scene.is_near(zk)
            assert scene.near.server.replica.totals.connection_request_count <= 2


@slow
async def test_a_move_fails_no_request_and_costs_no_lock(scene):
    async def write(zk, path):
        await zk.create(path)
        version = 0
        while not scene.is_near(zk):
            version = (await zk.set(path, b"", version=version)).version
            await trio.sleep(0.2)

    observers = [Disconnects() for _ in range(8)]
    async with AsyncExitStack() as stack:
        await scene.near.kill()
        clients = [await stack.enter_async_context(scene.connect(observer=each)) for each in observers]
        grant = await stack.enter_async_context(Lock(clients[0], "/lock"))
        with clients[1].watch() as watch:
            await clients[1].exists("/watched", watch=watch)
            await trio.sleep(20)
            await scene.near.start()
            async with trio.open_nursery() as nursery:
                for number, zk in enumerate(clients):
                    nursery.start_soon(write, zk, f"/{number}")
                await scene.returned(*clients)
            await clients[0].create("/watched")
            assert (await watch.wait()).path == "/watched"
        assert not grant.lost
        for observer in observers:
            assert observer.reasons == [f"moving to {scene.near.connect_string}"]
            assert observer.states == [SessionState.CONNECTED]


@slow
async def test_an_outstanding_reply_postpones_the_move(scene):
    async with (
        open_proxy(scene.far.connect_string) as proxy,
        scene.displaced(proxy.hosts, timeout=60) as zk,
        trio.open_nursery() as nursery,
    ):
        await zk.create("/a")
        proxy.hold(Op.SET_DATA)
        nursery.start_soon(zk.set, "/a", b"slow")
        for _ in range(50):
            await trio.sleep(0.5)
            assert zk.session.server == proxy.hosts
            call = zk._connector.submit(Call(Op.SYNC, PathRequest("/").encode()))
            nursery.start_soon(assert_sent_soon, call)
        proxy.let_pass()
        await scene.returned(zk)


async def assert_sent_soon(call):
    await trio.sleep(1.01)
    assert not call.is_unsent


@slow
async def test_an_immediate_guard_keeps_the_client(scene):
    async with scene.displaced() as zk:
        with zk.session.guard(Loss.IMMEDIATE) as guard:
            await scene.stays(zk)
        assert not guard.lost
        await scene.returned(zk)


@slow
@pytest.mark.parametrize("fails", [False, True])
async def test_a_guard_and_a_write_that_start_during_a_move(scene, fails):
    observer = Disconnects()
    async with scene.displaced(observer=observer) as zk, Lock(zk, "/lock") as grant:
        await observer.first.wait()
        assert not zk.session.server
        began = trio.current_time()
        if fails:
            scene.near.partition()
        with zk.session.guard(Loss.IMMEDIATE) as guard, trio.CancelScope(shield=True):
            await zk.create("/a")
        assert trio.current_time() - began < 1.1
        assert guard.lost == fails
        assert scene.is_near(zk) != fails
        assert (SessionState.SUSPENDED in observer.states) == fails
        assert not grant.lost


@slow
async def test_closing_during_a_move_closes_the_session(scene):
    observer = Disconnects()
    async with scene.displaced(observer=observer) as zk:
        session_id = zk.session.id
        await observer.first.wait()
        assert not zk.session.server
    assert session_id not in scene.ensemble.sessions()


@slow
async def test_detaching_during_a_move_keeps_the_session(scene):
    observer = Disconnects()
    async with scene.displaced(observer=observer) as zk:
        await observer.first.wait()
        handle = await zk.detach()
    assert handle.id in scene.ensemble.sessions()


@slow
async def test_a_lagging_server_does_not_attract_or_delay(scene):
    async with scene.displaced() as zk:
        async with lagging(scene.near):
            await zk.create("/a")
            for _ in range(4 * RETURN_SECONDS):
                with trio.fail_after(0.1):
                    await zk.set("/a", b"new")
                assert not scene.is_near(zk)
                await trio.sleep(0.25)
        await scene.returned(zk)
        assert (await zk.get("/a"))[0] == b"new"


@slow
async def test_a_flapping_server_does_not_attract(scene):
    observer = Disconnects()
    async with scene.displaced(observer=observer):
        for _ in range(5):
            await trio.sleep(7)
            await scene.near.kill()
            await trio.sleep(3)
            await scene.near.start()
        assert observer.reasons == []


@slow
@pytest.mark.parametrize("read_only", [False, True])
async def test_a_server_without_a_quorum_does_not_attract(read_only):
    async with open_scene(read_only_mode_enabled=read_only) as scene, scene.displaced(read_only=True) as zk:
        with scene.ensemble.partition(scene.near):
            await scene.stays(zk)
        await scene.returned(zk)


@slow
async def test_a_local_session_stays_until_it_is_upgraded():
    async with open_scene(local_sessions_enabled=True, local_sessions_upgrading_enabled=True) as scene:
        await trio.sleep(5)  # the members enable local sessions
        async with scene.displaced() as zk:
            session_id = zk.session.id
            assert session_id not in scene.ensemble.sessions()
            await scene.stays(zk)
            await zk.create("/a", ephemeral=True)
            await scene.returned(zk)
            assert zk.session.id == session_id


@slow
async def test_set_hosts_drops_a_preference(scene):
    async with scene.displaced() as zk:
        hosts = zk.hosts
        zk.set_hosts(scene.far.connect_string)
        zk.set_hosts(hosts)
        await scene.stays(zk)


@slow
async def test_a_lazy_client_keeps_only_listed_preferences(scene):
    near, far = scene.near.connect_string, scene.far.connect_string
    zk = coord.LazyClient(scene.ensemble.connect_string, prefer=iter([near, far]))
    zk.set_hosts([near, scene.other.connect_string])
    with redirect(zk, far):
        async with zk:
            assert zk.session.server == far
    async with zk:
        assert scene.is_near(zk)


@slow
async def test_a_read_only_preferred_server_is_the_last_resort():
    async with open_scene(read_only_mode_enabled=True) as scene:
        near = scene.near.connect_string
        scene.ensemble.partition(scene.near)
        async with coord.connect(near, prefer=near, read_only=True, start_timeout=60) as zk:
            assert zk.session.state.value is SessionState.CONNECTED_READ_ONLY
        async with scene.connect(read_only=True) as zk:
            assert zk.session.state.value is SessionState.CONNECTED


@slow
async def test_closing_releases_the_requests_that_are_held_back(scene):
    async with open_proxy(scene.far.connect_string) as proxy, trio.open_nursery() as nursery:
        async with scene.displaced(proxy.hosts, timeout=60) as zk:
            session_id = zk.session.id
            await zk.create("/a")
            proxy.hold(Op.SET_DATA)
            nursery.start_soon(zk.set, "/a", b"slow")
            with trio.fail_after(RETURN_SECONDS):
                await until(lambda: zk._core.gate.is_active, interval=0.1)
            scene.near.partition()
            proxy.let_pass()
        assert session_id not in scene.ensemble.sessions()
