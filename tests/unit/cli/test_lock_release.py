"""`coord unlock`: it asks or removes the holder of a lock, and never affects anyone else."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any
from uuid import uuid4

import pytest
import trio

import coord
from coord import Client
from coord.recipes.semaphore.demand import Demand
from coord.testing import EmbeddedServer, embedded_server
from coord.tools.locks.listing import locks
from coord.tools.locks.release import (
    CannotUnlock,
    StillHeld,
    delete_holder,
    find_holders,
    force_unlock,
    unlock,
)
from coord.tools.locks.search import read_lock_status
from coord.wire.records import in_hex
from recipes import (
    CURATOR,
    CURATOR_LATCH,
    KAZOO,
    Election,
    GrantLost,
    Layout,
    Lock,
    Once,
    Queue,
    RateLimiter,
    ReadWriteLock,
    Semaphore,
)
from tests.integration.cli.recorder import Recorder
from tests.support.waiting import until

GUID = "0" * 32
DASHED = "_c_00000000-0000-0000-0000-000000000000"


class Clients:
    """Starts contenders, each in a session of its own. `zk` is the operator's client."""

    def __init__(self, server: EmbeddedServer, zk: Client, nursery: trio.Nursery) -> None:
        self.server = server
        self.zk = zk
        self._nursery = nursery

    async def connect(self) -> Client:
        async def keep(task_status: trio.TaskStatus[Client]) -> None:
            async with coord.connect(self.server.connect_string) as zk:
                task_status.started(zk)
                await trio.sleep_forever()

        client: Client = await self._nursery.start(keep)
        return client

    async def contend(self, path: str, acquire: Callable[[Client], Any], *, revocable: bool = False) -> int:
        """Start a contender, wait until it holds or waits at `path`, and return its session id."""
        zk = await self.connect()

        async def run() -> None:
            with suppress(GrantLost):
                async with acquire(zk) as grant:
                    if revocable:
                        await grant.wait_revoked()
                    else:
                        await trio.sleep_forever()

        async def has_joined() -> bool:
            status = await read_lock_status(self.zk, path)
            return any(entry.stat.ephemeral_owner == zk.session.id for entry in status.contenders)

        self._nursery.start_soon(run)
        await until(has_joined)
        await trio.sleep(0.1)  # lets the first waiter of a semaphore take a free permit
        return zk.session.id

    async def holders(self, path: str) -> list[int]:
        return [holder.stat.ephemeral_owner for holder in (await read_lock_status(self.zk, path)).holders]

    async def until_held_by(self, path: str, *sessions: int) -> None:
        async def is_held() -> bool:
            return await self.holders(path) == list(sessions)

        await until(is_held)


@pytest.fixture
async def clients() -> AsyncIterator[Clients]:
    async with (
        embedded_server() as server,
        coord.connect(server.connect_string) as zk,
        trio.open_nursery() as nursery,
    ):
        yield Clients(server, zk, nursery)
        nursery.cancel_scope.cancel()


RECIPES: dict[str, tuple[str, Callable[[Client], Any]]] = {
    "lock": ("/x", lambda zk: Lock(zk, "/x").acquire()),
    "curator lock": ("/x", lambda zk: Lock(zk, "/x", layout=CURATOR).acquire()),
    "writer": ("/x", lambda zk: ReadWriteLock(zk, "/x", layout=CURATOR).write.acquire()),
    "election": ("/x", lambda zk: Election(zk, "/x").lead()),
    "latch": ("/x", lambda zk: Election(zk, "/x", layout=CURATOR_LATCH).lead()),
    "semaphore": ("/x", lambda zk: Semaphore(zk, "/x", 1).acquire()),
    "curator semaphore": ("/x", lambda zk: Semaphore(zk, "/x", 1, layout=CURATOR).acquire()),
    "once": ("/x/lock", lambda zk: Once(zk, "/x").turn(str(zk.session.id))),
}


@pytest.mark.sampled
@pytest.mark.parametrize("recipe", RECIPES)
async def test_a_request_frees_a_cooperative_holder_only(clients: Clients, recipe: str) -> None:
    path, acquire = RECIPES[recipe]
    first = await clients.contend(path, acquire, revocable=True)
    second = await clients.contend(path, acquire, revocable=True)
    out = Recorder()
    await unlock(clients.zk, out, path)
    assert f"session {in_hex(first)}" in str(out.lines[0])
    assert str(out.lines[0]).endswith(f" no longer holds {path}")
    await trio.sleep(5)
    assert await clients.holders(path) == [second]


@pytest.mark.sampled
@pytest.mark.parametrize("recipe", RECIPES)
async def test_force_removes_a_holder_that_ignores_the_request(clients: Clients, recipe: str) -> None:
    path, acquire = RECIPES[recipe]
    first = await clients.contend(path, acquire)
    second = await clients.contend(path, acquire)
    out = Recorder()
    with pytest.raises(StillHeld, match="--force"):
        await unlock(clients.zk, out, path)
    assert await clients.holders(path) == [first]
    await force_unlock(clients.zk, out, path)
    asked, warning, deleted = map(str, out.lines)
    assert asked.endswith(f"was asked, but still holds {path}")
    assert "overlap" in warning
    assert deleted.endswith("its znode was deleted")
    await clients.until_held_by(path, second)


LAYOUTS = pytest.mark.parametrize("layout", [KAZOO, CURATOR, CURATOR_LATCH], ids=lambda layout: layout.name)


async def start_leader(clients: Clients, layout: Layout, data: bytes = b"host7:80") -> str:
    """Start a leader that ignores requests, and return its znode."""
    await clients.contend("/x", lambda zk: Election(zk, "/x", data, layout=layout).lead())
    (holder,) = await find_holders(clients.zk, "/x")
    return holder.path


async def unlock_in_vain(zk: Client, out: Recorder | None = None) -> None:
    with pytest.raises(StillHeld):
        await unlock(zk, out or Recorder(), "/x")


@pytest.mark.sampled
@LAYOUTS
@pytest.mark.parametrize("data", [b"host7:80", b"host7:80__REVOKE__"], ids=["plain", "asked earlier"])
async def test_a_leader_that_stays_keeps_its_data(clients: Clients, layout: Layout, data: bytes) -> None:
    znode = await start_leader(clients, layout, data)
    await unlock_in_vain(clients.zk)
    assert (await clients.zk.get(znode))[0] == data


@pytest.mark.sampled
@LAYOUTS
@pytest.mark.parametrize("delay", [0, 1])
async def test_overlapping_commands_restore_the_data(clients: Clients, layout: Layout, delay: int) -> None:
    znode, other = await start_leader(clients, layout), await clients.connect()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(unlock_in_vain, other)
        await trio.sleep(delay)
        await unlock_in_vain(clients.zk)
    assert (await clients.zk.get(znode))[0] == b"host7:80"


@pytest.mark.sampled
@LAYOUTS
@pytest.mark.parametrize("data", [b"host8:80", b"host7:80__REVOKE__"], ids=["new data", "another request"])
async def test_a_write_during_the_request_is_kept(clients: Clients, layout: Layout, data: bytes) -> None:
    znode = await start_leader(clients, layout)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(unlock_in_vain, clients.zk)
        await trio.sleep(1)
        assert (await read_lock_status(clients.zk, "/x")).text().endswith("  (asked to release)")
        await clients.zk.set(znode, data)
    assert (await clients.zk.get(znode))[0] == data


@pytest.mark.slow
@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
@pytest.mark.parametrize("fault", ["cancellation", "lost connection"])
async def test_an_interrupted_request_restores_the_leaders_data(
    clients: Clients, layout: Layout, fault: str
) -> None:
    znode = await start_leader(clients, layout)

    async def command() -> None:
        with suppress(StillHeld, coord.ConnectionLost):
            await unlock(clients.zk, Recorder(), "/x")

    for steps in range(80):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(command)
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            if fault == "cancellation":
                nursery.cancel_scope.cancel()
            else:
                clients.server.drop_connections()
        await trio.sleep(1)
        data, stat = await clients.zk.get(znode)
        assert data == b"host7:80"
    assert stat.version > 0, "no request got far enough"


@pytest.mark.slow
async def test_a_request_that_cannot_be_withdrawn_is_reported(clients: Clients) -> None:
    znode, out = await start_leader(clients, KAZOO), Recorder()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(unlock, clients.zk, out, "/x")
        await trio.sleep(1)
        await clients.server.stop()
        nursery.cancel_scope.cancel()
    (warning,) = map(str, out.lines)
    assert warning.startswith(f"warning: could not restore the data of {znode}")
    assert "host7:80" in warning


async def test_curators_holder_gets_the_exact_marker_of_its_revoker(clients: Clients) -> None:
    java = await clients.connect()
    znode = await java.create(f"/x/{DASHED}-lock-0000000000", b"10.0.0.7", ephemeral=True, make_parents=True)
    async with trio.open_nursery() as nursery:
        with java.watch() as watch:
            await java.get(znode, watch=watch)
            nursery.start_soon(unlock, clients.zk, Recorder(), "/x")
            await watch.wait()
        assert (await java.get(znode))[0] == b"__REVOKE__"
        await java.delete(znode)


async def test_a_holder_that_has_passed_a_waiter_of_its_own_session_is_asked_to_release(
    clients: Clients,
) -> None:
    zk = await clients.connect()
    waiter = f"/x/locks/{CURATOR.prefix(Demand().in_guid(uuid4()))}"
    await zk.create(waiter, ephemeral=True, sequential=True, make_parents=True)
    semaphore = Semaphore(zk, "/x", 3, layout=CURATOR)
    async with semaphore as first, semaphore as second, trio.open_nursery() as nursery:
        nursery.start_soon(unlock, clients.zk, Recorder(), "/x")
        with trio.fail_after(1):
            await first.wait_revoked()
            await second.wait_revoked()
        nursery.cancel_scope.cancel()


async def test_force_needs_a_session_if_there_are_several_holders(clients: Clients) -> None:
    readers = [await clients.contend("/x", lambda zk: ReadWriteLock(zk, "/x").read) for _ in range(2)]
    writer = await clients.contend("/x", lambda zk: ReadWriteLock(zk, "/x").write)
    with pytest.raises(CannotUnlock, match=r"2 sessions hold /x.*--session"):
        await force_unlock(clients.zk, Recorder(), "/x")
    with pytest.raises(CannotUnlock, match=f"session {in_hex(writer)} does not hold /x"):
        await force_unlock(clients.zk, Recorder(), "/x", session_id=writer)
    await force_unlock(clients.zk, Recorder(), "/x", session_id=readers[1])
    assert await clients.holders("/x") == readers[:1]


async def test_force_deletes_all_permits_of_the_session(clients: Clients) -> None:
    await clients.contend("/x", lambda zk: Semaphore(zk, "/x", 2).acquire(permits=2))
    out = Recorder()
    await force_unlock(clients.zk, out, "/x")
    assert len(out.results[-1].json()["deleted"]) == 2
    assert await clients.holders("/x") == []


async def test_a_kazoo_semaphore_need_not_store_its_limit(clients: Clients) -> None:
    """kazoo stores no limit if the semaphore's znode already exists."""
    zk = clients.zk
    await zk.create("/x-__lock__")
    await zk.create(f"/x/{GUID}", ephemeral=True, make_parents=True)
    assert await clients.holders("/x") == [zk.session.id]
    await force_unlock(zk, Recorder(), "/x")
    assert await zk.children("/x") == []


async def test_the_permit_of_a_waiting_curator_client_is_kept(clients: Clients) -> None:
    await clients.contend("/x", lambda zk: Semaphore(zk, "/x", 1, layout=CURATOR).acquire())
    java = await clients.connect()
    waiter = await java.create(f"/x/locks/{DASHED}-lock-", ephemeral=True, sequential=True, make_parents=True)
    await java.create(f"/x/leases/{DASHED}-lease-", ephemeral=True, sequential=True)
    await force_unlock(clients.zk, Recorder(), "/x")
    await java.delete(waiter)  # as Curator does when the limit allows its permit
    assert await clients.holders("/x") == [java.session.id]


async def test_a_successor_with_the_same_name_is_kept(clients: Clients) -> None:
    zk = clients.zk
    znode = await zk.create("/x/a__lock__0000000000", ephemeral=True, make_parents=True)
    (holder,) = await find_holders(zk, "/x")
    await zk.delete(znode)
    await zk.create(znode, ephemeral=True)
    assert not await delete_holder(zk, holder)
    assert await zk.exists(znode)


@pytest.mark.slow
async def test_a_lost_connection_does_not_make_force_hit_the_successor(clients: Clients) -> None:
    zk = clients.zk
    await zk.create("/x")
    await zk.create(f"/x/{GUID}__lock__", ephemeral=True, sequential=True)
    for steps in range(25):
        successor = await zk.create(f"/x/{GUID}__lock__", ephemeral=True, sequential=True)
        (holder,) = await find_holders(zk, "/x")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(delete_holder, zk, holder)
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            clients.server.drop_connections()
        await trio.sleep(1)
        assert await zk.children("/x") == [successor.removeprefix("/x/")]


async def locks_below_root(zk: Client) -> list[str]:
    out = Recorder()
    await locks(zk, out, "/")
    return [lock["path"] for lock in out.results[0].json()["below"]]


async def assert_refused(zk: Client, path: str, message: str) -> None:
    """Check that both forms of the command fail, and write nothing."""
    before = await read_lock_status(zk, path)
    for command in (unlock, force_unlock):
        with pytest.raises(CannotUnlock, match=message):
            await command(zk, Recorder(), path)
    assert (await read_lock_status(zk, path)).contenders == before.contenders


@pytest.mark.parametrize(
    ("znode", "ephemeral", "path", "message"),
    [
        ("/x/0000000001", False, "/x", "nobody holds /x"),
        ("/x/" + "f" * 32, True, "/x", "/x has ephemeral children that belong to no lock"),
        (f"/x/y/{GUID}__lock__0000000001", True, "/x", "nobody holds /x"),
        (f"/x/{GUID}__lock__0000000001", False, "/x", "persistent znode"),
        ("/x/member-0000000001", True, "/x", "does not look like a lock"),
        ("/x/leases/host7", True, "/x", "nobody holds /x"),
    ],
)
async def test_other_znodes_are_left_alone(
    clients: Clients, znode: str, ephemeral: bool, path: str, message: str
) -> None:
    await clients.zk.create(znode, ephemeral=ephemeral, make_parents=True)
    await assert_refused(clients.zk, path, message)


async def test_a_foreign_holder_that_blocks_a_lock_can_be_removed(clients: Clients) -> None:
    await clients.zk.create("/x/other-", ephemeral=True, sequential=True, make_parents=True)
    waiter = await clients.contend("/x", lambda zk: Lock(zk, "/x"))
    await force_unlock(clients.zk, Recorder(), "/x")
    assert await clients.holders("/x") == [waiter]


@pytest.mark.parametrize(("layout", "queue"), [(KAZOO, "/x-__lock__"), (CURATOR, "/x/locks")])
async def test_the_first_waiter_of_a_semaphore_is_no_holder(
    clients: Clients, layout: Layout, queue: str
) -> None:
    for _ in range(2):
        await clients.contend("/x", lambda zk: Semaphore(zk, "/x", 1, layout=layout).acquire())
    await assert_refused(clients.zk, queue, "use the semaphore's path, /x$")


async def test_the_first_waiter_of_a_rate_limiter_is_no_holder(clients: Clients) -> None:
    @asynccontextmanager
    async def permitted(zk: Client) -> AsyncIterator[None]:
        await RateLimiter(zk, "/x", 1, 3600).acquire()
        yield

    async with permitted(clients.zk):
        await clients.contend("/x/waiters", permitted)
    await assert_refused(clients.zk, "/x/waiters", "rate limiter /x")
    assert await locks_below_root(clients.zk) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "prefix"),
    [({}, "/x-waiting"), ({"layout": CURATOR, "lock_path": "/taken"}, "/taken-waiting")],
    ids=["kazoo", "curator"],
)
async def test_an_idle_consumer_of_a_queue_is_no_holder(
    clients: Clients, options: dict[str, Any], prefix: str
) -> None:
    consumer = await clients.connect()
    path = f"{prefix}-{consumer.session.id % 2}"
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(consume_forever, Queue(consumer, "/x", **options))
        await trio.sleep(1)
        await Queue(clients.zk, "/x", **options).put(b"")  # the consumer that loses the race waits at `path`
        await clients.until_held_by(path, consumer.session.id)
        await assert_refused(clients.zk, path, "idle consumers")
        assert await locks_below_root(clients.zk) == []
        nursery.cancel_scope.cancel()


async def consume_forever(queue: Queue) -> None:
    while True:
        async with queue.take():
            pass


@pytest.mark.sampled
@pytest.mark.parametrize("path", ["/x/locks", "/x/waiters", "/x-y", "/.-y", "/x-waiting-0", "/"])
async def test_locks_with_similar_paths_can_be_unlocked(clients: Clients, path: str) -> None:
    await clients.contend(path, lambda zk: Lock(zk, path, layout=CURATOR))
    assert path == "/" or await locks_below_root(clients.zk) == [path]
    await force_unlock(clients.zk, Recorder(), path)
    assert await clients.holders(path) == []


@pytest.mark.sampled
@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
@pytest.mark.parametrize("recipe", [Lock, partial(Semaphore, limit=1)], ids=["lock", "semaphore"])
@pytest.mark.parametrize("paths", [["/x/leases"], ["/x/leases", "/x/locks"]], ids=["alone", "with locks"])
async def test_a_lock_named_leases_does_not_make_its_parent_a_semaphore(
    clients: Clients, layout: Layout, recipe: Any, paths: list[str]
) -> None:
    for path in paths:
        await clients.contend(path, lambda zk, path=path: recipe(zk, path, layout=layout).acquire())
    assert await locks_below_root(clients.zk) == paths
    await assert_refused(clients.zk, "/x", "nobody holds /x")
    for path in reversed(paths):
        await force_unlock(clients.zk, Recorder(), path)
        assert await clients.holders(path) == []


async def test_a_foreign_znode_that_blocks_a_curator_semaphore_is_listed(clients: Clients) -> None:
    await clients.zk.create("/x/leases/host7", ephemeral=True, make_parents=True)
    await clients.zk.create(f"/x/locks/{DASHED}-lock-0000000000", ephemeral=True, make_parents=True)
    status = await read_lock_status(clients.zk, "/x")
    assert [contender.holds for contender in status.contenders] == [True, False]
