"""kazoo's LockingQueue on the same path as coord's."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest
import trio

import coord
from recipes import Queue
from tests.support.kazoo_client import kazoo_client
from tests.support.servers import ServerProcess
from tests.support.waiting import WAIT_SECONDS, time_limit

ITEMS = 40


@pytest.fixture
def path(tmp_path: Path) -> str:
    return f"/queues/{tmp_path.name}"


@pytest.mark.slow
async def test_each_item_is_worked_on_by_one(server: ServerProcess, path: str) -> None:
    seen: list[bytes] = []
    working: set[bytes] = set()
    guard = threading.Lock()
    expected = sorted(b"%s %d" % (who, i) for who in (b"kazoo", b"ours") for i in range(ITEMS // 2))

    def begin(data: bytes) -> None:
        with guard:
            assert data not in working
            working.add(data)

    def end(data: bytes) -> None:
        with guard:
            working.discard(data)
            seen.append(data)

    def theirs() -> None:
        with kazoo_client(server.hosts) as client:
            queue = client.LockingQueue(path)
            queue.put_all([b"kazoo %d" % i for i in range(ITEMS // 2)])
            while len(seen) < ITEMS:
                data = queue.get(timeout=0.1)
                if data is not None:
                    begin(data)
                    client.exists("/")
                    end(data)
                    assert queue.consume()

    async def ours(zk: coord.Client) -> None:
        queue = Queue(zk, path)
        while len(seen) < ITEMS:
            try:
                async with queue.take(timeout=0.1) as item:
                    begin(item.data)
                    await zk.exists("/")
                    end(item.data)
            except trio.TooSlowError:
                pass

    async with coord.connect(server.hosts) as zk:
        with time_limit("all items are consumed"):
            async with trio.open_nursery() as nursery:
                await Queue(zk, path).put_all([b"ours %d" % i for i in range(ITEMS // 2)])
                for _ in range(2):
                    nursery.start_soon(ours, zk)
                nursery.start_soon(trio.to_thread.run_sync, theirs)
        assert await zk.children(f"{path}/entries") == await zk.children(f"{path}/taken") == []
    assert sorted(seen) == expected


async def test_an_item_held_by_one_is_not_given_to_the_other(server: ServerProcess, path: str) -> None:
    """coord's item is given back, kazoo's when its session ends. Priorities are shared."""
    async with coord.connect(server.hosts) as zk:
        queue = Queue(zk, path)
        with kazoo_client(server.hosts) as client:
            theirs = client.LockingQueue(path)

            def ask(timeout: float) -> bytes | None:
                found = theirs.get(timeout=timeout)
                return None if found is None else bytes(found)

            await queue.put(b"second", 500)
            await trio.to_thread.run_sync(theirs.put, b"first", 7)
            with pytest.raises(ZeroDivisionError):  # noqa: PT012 (the block is what raises)
                async with queue.take() as item:
                    assert item.data == b"first"
                    assert await trio.to_thread.run_sync(ask, 1) == b"second"
                    assert await trio.to_thread.run_sync(theirs.consume)
                    assert await trio.to_thread.run_sync(ask, 0.1) is None
                    raise ZeroDivisionError
            assert await trio.to_thread.run_sync(ask, 10) == b"first"
            assert await trio.to_thread.run_sync(theirs.holds_lock)
            with pytest.raises(trio.WouldBlock):
                async with queue.take(wait=False):
                    pytest.fail("held twice")
        async with queue.take(timeout=WAIT_SECONDS) as item:
            assert item.data == b"first"
        assert await queue.size() == 0


async def test_an_item_that_kazoo_holds_is_not_removed(server: ServerProcess, path: str) -> None:
    async with coord.connect(server.hosts) as zk:
        queue = Queue(zk, path)
        with kazoo_client(server.hosts) as client:
            theirs = client.LockingQueue(path)
            await trio.to_thread.run_sync(theirs.put_all, [b"one", b"two"], 7)
            assert await trio.to_thread.run_sync(theirs.get, WAIT_SECONDS) == b"one"
            one, two = await queue.pending()
            assert (one.data, one.priority, one.tries, one.state) == (b"one", 7, 0, "held")
            assert not await queue.remove(one.name)
            assert await queue.remove(two.name)
            assert await trio.to_thread.run_sync(theirs.consume)
        assert await queue.pending() == []


async def test_kazoo_skips_an_item_that_is_removed_after_its_listing(
    server: ServerProcess, path: str
) -> None:
    async with coord.connect(server.hosts) as zk:
        queue = Queue(zk, path)
        first, _ = await queue.put_all([b"one", b"two"])
        with kazoo_client(server.hosts) as client:
            theirs = client.LockingQueue(path)
            take = theirs._take
            removed = []

            def remove_and_take(name: str) -> object:
                theirs._take = take
                removed.append((name, trio.from_thread.run(queue.remove, name)))
                return take(name)

            theirs._take = remove_and_take
            assert await trio.to_thread.run_sync(theirs.get, WAIT_SECONDS) == b"two"
            assert removed == [(first, True)]
            assert await trio.to_thread.run_sync(theirs.consume)
        assert await zk.children(f"{path}/taken") == []


async def test_kazoo_takes_the_items_of_a_transaction(server: ServerProcess, path: str) -> None:
    async with coord.connect(server.hosts) as zk:
        queue = Queue(zk, path)
        async with zk.transaction() as transaction:
            await queue.put_in(transaction, b"second")
            await queue.put_in(transaction, b"first", 7)
        with kazoo_client(server.hosts) as client:
            theirs = client.LockingQueue(path)
            for data in (b"first", b"second"):
                assert await trio.to_thread.run_sync(theirs.get, WAIT_SECONDS) == data
                assert await trio.to_thread.run_sync(theirs.consume)
        assert await queue.size() == 0


async def test_kazoo_gets_a_delayed_item_only_after_it_was_moved(server: ServerProcess, path: str) -> None:
    async with coord.connect(server.hosts) as zk:
        queue = Queue(zk, path)
        await queue.put(b"tomorrow", 1, delay=86_400)
        await queue.put_all([b"ours", b"theirs"], delay=0.05)
        with kazoo_client(server.hosts) as client:
            theirs = client.LockingQueue(path)
            assert await trio.to_thread.run_sync(theirs.get, 0.1) is None
            async with queue.take(timeout=WAIT_SECONDS) as item:
                assert item.data == b"ours"
                assert await trio.to_thread.run_sync(theirs.get, WAIT_SECONDS) == b"theirs"


async def test_a_waiting_kazoo_gets_the_item_that_coord_gives_back(server: ServerProcess, path: str) -> None:
    got: list[bytes] = []
    looked = threading.Event()
    async with coord.connect(server.hosts) as zk:
        queue = Queue(zk, path)
        with kazoo_client(server.hosts) as client:
            children = client.get_children

            def list_and_tell(where: str, *arguments: object) -> object:
                names = children(where, *arguments)
                if where.endswith("/taken"):
                    looked.set()
                return names

            client.get_children = list_and_tell
            theirs = client.LockingQueue(path)

            def wait() -> None:
                got.append(theirs.get(timeout=WAIT_SECONDS))
                theirs.consume()

            await queue.put(b"one")
            async with trio.open_nursery() as nursery:
                with pytest.raises(ZeroDivisionError):  # noqa: PT012 (the block is what raises)
                    async with queue.take():
                        nursery.start_soon(trio.to_thread.run_sync, wait)
                        assert await trio.to_thread.run_sync(looked.wait, 10)
                        raise ZeroDivisionError
    assert got == [b"one"]
