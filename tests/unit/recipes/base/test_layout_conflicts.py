"""Recipes raise `LayoutConflict` for contenders whose naming scheme would break mutual exclusion."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress

import pytest
import trio

from coord import Client
from recipes import (
    CURATOR,
    CURATOR_LATCH,
    KAZOO,
    Election,
    Grant,
    Layout,
    LayoutConflict,
    Lease,
    Lock,
    ReadWriteLock,
    Semaphore,
)
from tests.support.waiting import time_limit
from tests.unit.recipes.contenders import until_empty, until_waiting

PATH = "/line"
U = "01234567-89ab-cdef-0123-456789abcdef"


Entry = Callable[[Client], AbstractAsyncContextManager[Grant]]


def kazoo_lock(zk: Client) -> Lock:
    return Lock(zk, PATH)


def kazoo_read(zk: Client) -> Lock:
    return ReadWriteLock(zk, PATH).read


def mutex(zk: Client) -> Lock:
    return Lock(zk, PATH, layout=CURATOR)


def curator_write(zk: Client) -> Lock:
    return ReadWriteLock(zk, PATH, layout=CURATOR).write


def latch(zk: Client) -> AbstractAsyncContextManager[Grant]:
    return Election(zk, PATH, layout=CURATOR_LATCH).lead()


FAMILIES: dict[str, Entry] = {
    "__lock__": kazoo_lock,
    "__rlock__": kazoo_read,
    "-lock-": mutex,
    "-__WRIT__": curator_write,
    "-latch-": latch,
}
FRIENDS = ({"__lock__", "__rlock__"},)
INCOMPATIBLE = [
    (mine, theirs)
    for mine in FAMILIES
    for theirs in FAMILIES
    if mine != theirs and not any({mine, theirs} <= friends for friends in FRIENDS)
]


@asynccontextmanager
async def nothing_of_ours_stays(zk: Client) -> AsyncIterator[None]:
    before = set(await zk.children(PATH))
    yield
    await zk.janitor.idle()
    assert set(await zk.children(PATH)) <= before


@pytest.mark.sampled
@pytest.mark.parametrize(("mine", "theirs"), INCOMPATIBLE)
async def test_incompatible_contenders_are_refused_in_any_order(zk: Client, mine: str, theirs: str) -> None:
    await zk.create(f"{PATH}/_c_{U}{theirs}", ephemeral=True, sequential=True, make_parents=True)
    async with nothing_of_ours_stays(zk):
        with pytest.raises(LayoutConflict, match="is incompatible with this client's layout"):
            async with FAMILIES[mine](zk):
                pytest.fail("granted")


async def test_an_attempt_that_does_not_wait_is_refused_too(zk: Client) -> None:
    async with mutex(zk):
        with pytest.raises(LayoutConflict):
            async with kazoo_lock(zk).acquire(wait=False):
                pytest.fail("granted")


async def test_compatible_contenders_share_a_queue(zk: Client) -> None:
    async with ReadWriteLock(zk, PATH).read, ReadWriteLock(zk, PATH).read:
        with pytest.raises(trio.WouldBlock):
            async with Lock(zk, PATH).acquire(wait=False):
                pytest.fail("granted beside readers")
    async with Lock(zk, PATH):
        for side in (ReadWriteLock(zk, PATH).read, ReadWriteLock(zk, PATH).write):
            with pytest.raises(trio.WouldBlock):
                async with side.acquire(wait=False):
                    pytest.fail("granted beside a lock")
    async with Lock(zk, "/two", layout=CURATOR):
        with pytest.raises(trio.WouldBlock):  # a LeaderSelector uses a mutex
            async with Lock(zk, "/two", layout=CURATOR).acquire(wait=False):
                pytest.fail("granted twice")


async def test_an_incompatible_contender_that_joins_later(zk: Client) -> None:
    """It is noticed when our turn comes, before anything is granted."""
    first = await zk.create(f"{PATH}/_c_{U}-lock-", ephemeral=True, sequential=True, make_parents=True)
    refused = trio.Event()

    async def wait() -> None:
        with pytest.raises(LayoutConflict):
            async with mutex(zk):
                pytest.fail("granted")
        refused.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await until_waiting(zk, PATH, 2)
        incompatible = await zk.create(
            f"{PATH}/{U.replace('-', '')}__lock__", ephemeral=True, sequential=True
        )
        assert not refused.is_set()
        await zk.delete(first)
        await refused.wait()
    await zk.janitor.idle()
    assert [f"{PATH}/{name}" for name in await zk.children(PATH)] == [incompatible]


@pytest.mark.parametrize("other", [kazoo_lock, curator_write], ids=["kazoo", "read/write"])
async def test_two_that_join_at_once_never_both_hold(zk: Client, other: Entry) -> None:
    """The one that has created its znode later sees the other's, so at least one of them is refused."""
    refused: list[str] = []
    inside: list[str] = []

    async def attempt(name: str, lock: AbstractAsyncContextManager[Grant]) -> None:
        try:
            async with lock:
                inside.append(name)
                assert len(inside) == 1
                await zk.sync()
                inside.remove(name)
        except LayoutConflict:
            refused.append(name)

    for _ in range(5):
        refused.clear()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(attempt, "mutex", mutex(zk))
            nursery.start_soon(attempt, "other", other(zk))
        assert refused
        await until_empty(zk, PATH)


async def test_unknown_names_are_waited_for_or_refused_if_strict(zk: Client) -> None:
    unknown = await zk.create(f"{PATH}/n_", ephemeral=True, sequential=True, make_parents=True)
    held = trio.Event()

    async def wait() -> None:
        async with Lock(zk, PATH):
            held.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await until_waiting(zk, PATH, 2)
        strict: list[AbstractAsyncContextManager[Grant]] = [
            Lock(zk, PATH, strict=True),
            ReadWriteLock(zk, PATH, strict=True).read,
            Election(zk, PATH, strict=True).lead(),
        ]
        for lock in strict:
            with pytest.raises(LayoutConflict):
                async with lock:
                    pytest.fail("granted")
        assert not held.is_set()
        await zk.delete(unknown)
        await held.wait()


@pytest.mark.parametrize(
    "name", ["3000000001", "2026122123", "door-lock-0000000007", "0123456789abcdef0123450000000001"]
)
async def test_numbered_children_of_the_program_are_no_contenders(zk: Client, name: str) -> None:
    await zk.create(f"{PATH}/{name}", make_parents=True)
    for strict in (False, True):
        async with Lock(zk, PATH, strict=strict).acquire(wait=False), Election(zk, f"{PATH}/{name}").lead():
            assert [contender.mine for contender in await Lock(zk, PATH).contenders()] == [True]
        with time_limit("the lock is granted", 5):
            async with ReadWriteLock(zk, PATH, strict=strict).write, Lock(zk, PATH).watch_holders() as states:
                assert [holder.mine for holder in await states.receive()] == [True]


@pytest.mark.parametrize("wait", [True, False])
@pytest.mark.parametrize(("mine", "theirs"), [(KAZOO, CURATOR), (CURATOR, KAZOO)], ids=["kazoo", "curator"])
async def test_a_semaphore_refuses_holders_of_the_other_layout(
    zk: Client, mine: Layout, theirs: Layout, wait: bool
) -> None:
    semaphore = Semaphore(zk, PATH, 1, layout=mine)
    for _ in range(2):  # before its first use, and with a stored limit
        async with Semaphore(zk, PATH, 1, layout=theirs):
            stored, _ = await zk.get(PATH)
            with pytest.raises(LayoutConflict, match="is incompatible with this client's layout"):
                async with semaphore.acquire(wait=wait):
                    pytest.fail("a semaphore with one permit has two holders")
            assert (await zk.get(PATH))[0] == stored
        await zk.janitor.idle()
        async with semaphore.acquire(wait=wait):
            pass  # the other layout's empty parents do not count


@pytest.mark.parametrize("head_start", range(6))
async def test_semaphores_of_both_layouts_that_start_together_never_both_hold(
    zk: Client, head_start: int
) -> None:
    holders: list[Layout] = []

    async def hold(layout: Layout, round_trips: int) -> None:
        for _ in range(round_trips):
            await zk.exists("/")
        with suppress(LayoutConflict):
            async with Semaphore(zk, PATH, 1, layout=layout):
                assert holders == []
                holders.append(layout)
                await trio.sleep(1)
                holders.remove(layout)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hold, KAZOO, head_start)
        nursery.start_soon(hold, CURATOR, 2)


async def test_a_lease_refuses_a_curator_lock_at_its_path(zk: Client) -> None:
    await zk.create(f"{PATH}/_c_{U}-lock-", ephemeral=True, sequential=True, make_parents=True)
    async with nothing_of_ours_stays(zk):
        with pytest.raises(LayoutConflict):
            await Lease(zk, PATH, 60, holder="me").take()


async def test_the_queue_of_a_semaphore_is_checked_too(zk: Client) -> None:
    await zk.create(f"{PATH}-__lock__/_c_{U}-lock-", ephemeral=True, sequential=True, make_parents=True)
    with pytest.raises(LayoutConflict):
        async with Semaphore(zk, PATH, 1):
            pytest.fail("granted")


@pytest.mark.parametrize("layout", [KAZOO, CURATOR, CURATOR_LATCH], ids=lambda layout: layout.name)
async def test_pitfall_21_children_without_a_number_never_count(zk: Client, layout: Layout) -> None:
    for name in ("lease_holder", "ready", f"{U}__party__", "config"):
        await zk.create(f"{PATH}/{name}", make_parents=True)
    async with Lock(zk, PATH, layout=layout, strict=True):
        pass


async def test_contenders_of_any_layout_are_listed(zk: Client) -> None:
    """Listing them raises no error."""
    await zk.create(f"{PATH}/_c_{U}-lock-", b"theirs", ephemeral=True, sequential=True, make_parents=True)
    (one,) = await Lock(zk, PATH, strict=True).contenders()
    assert one.data == b"theirs"
    async with Election(zk, PATH).observe() as leaders:
        assert await anext(leaders) == one
