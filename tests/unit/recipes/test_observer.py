"""Recipes report their waits, grants and releases to the client's `Observer`."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

import pytest
import trio

import coord
from coord.recipes.errors import LockLost
from recipes import Election, Lock, MultiLock, Once, Queue, ReadWriteLock, Semaphore
from tests.support.recording import Recorder

RECIPES = ("wait_began", "not_granted", "granted", "released", "lost")


def told(seen: Recorder) -> list[str]:
    """The calls as text, without the times."""
    return [f"{event[0]} {event[1]} {event[2]}" for event in seen.of(*RECIPES)]


async def test_a_grant_is_reported_with_its_waiting_and_holding_time(hosts: str, zk: coord.Client) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as other:

        async def join_queue() -> None:
            async with Lock(other, "/lock"):
                await trio.sleep(3)

        async with trio.open_nursery() as nursery, Lock(zk, "/lock"):
            nursery.start_soon(join_queue)
            await trio.sleep(2)
    began, granted, released = seen.of(*RECIPES)
    assert began == ("wait_began", "Lock", "/lock")
    assert granted[:3] == ("granted", "Lock", "/lock")
    assert granted[3] == pytest.approx(2, abs=0.5)
    assert released[:3] == ("released", "Lock", "/lock")
    assert released[3] == pytest.approx(3, abs=0.5)


async def test_a_failed_acquisition_is_reported_with_its_reason(hosts: str, zk: coord.Client) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as other, Lock(zk, "/lock"):
        with pytest.raises(trio.WouldBlock):
            await Lock(other, "/lock").acquire(wait=False).__aenter__()
        with pytest.raises(trio.TooSlowError):
            await Lock(other, "/lock").acquire(timeout=1).__aenter__()
        with trio.move_on_after(1):
            await Lock(other, "/lock").acquire().__aenter__()
    reasons = [event[4] for event in seen.of("not_granted")]
    assert reasons == ["WouldBlock", "TooSlowError", "Cancelled"]
    assert seen.of("granted") == []


async def test_a_loss_is_reported_with_its_reason(hosts: str, zk: coord.Client) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as other:
        with pytest.raises(LockLost):
            async with Lock(other, "/lock") as grant:
                await zk.delete(grant.path)
                await trio.sleep_forever()
    (loss,) = seen.of("lost", "released")
    assert loss[:3] == ("lost", "Lock", "/lock")
    assert "it was deleted" in loss[4]


async def test_each_recipe_is_reported_by_its_name(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:
        queue = Queue(zk, "/queue")
        await queue.put(b"1")
        locks = ReadWriteLock(zk, "/rw")
        for block in (
            *(Semaphore(zk, "/permits", 2), locks.read, locks.write, Election(zk, "/leader").lead()),
            *(queue.take(), MultiLock(Lock(zk, "/a"), Lock(zk, "/b"))),
        ):
            async with block:
                pass
    granted = [event[1:3] for event in seen.of("granted")]
    assert granted == [
        *(("Semaphore", "/permits"), ("Reading", "/rw"), ("Writing", "/rw"), ("Candidacy", "/leader")),
        *(("Queue", "/queue"), ("Lock", "/a"), ("Lock", "/b")),
    ]
    assert len(seen.of("released")) == len(granted)


async def test_a_recipe_made_of_others_is_reported_once(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk, Once(zk, "/job").turn("today"):
        pass
    assert told(seen) == ["wait_began Once /job", "granted Once /job", "released Once /job"]


async def test_a_reentrant_lock_is_reported_once(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:
        lock = Lock(zk, "/lock", reentrant=True)
        async with lock, lock:
            pass
    assert told(seen) == [
        *("wait_began Lock /lock", "granted Lock /lock"),
        *("wait_began Lock /lock", "not_granted Lock /lock"),
        "released Lock /lock",
    ]


async def test_short_holds_are_reported_without_errors(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:
        await zk.create("/lock")
        async with Lock(zk, "/lock"):
            pass
    assert {event[4] for event in seen.of("request_ended")} == {""}


async def test_a_decorated_function_is_reported_like_a_block(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:

        @Lock(zk, "/lock").acquire()
        async def work() -> None:
            assert told(seen)[-1] == "granted Lock /lock"

        await work()
    assert told(seen)[-1] == "released Lock /lock"


class Broken(coord.Observer):
    def granted(self, recipe: str, path: str, waited: float) -> None:
        raise ValueError("boom")


async def test_an_observer_that_raises_does_not_affect_grants(hosts: str) -> None:
    async with coord.connect(hosts, observer=Broken(), timeout=30) as zk:
        for _ in range(2):
            async with Lock(zk, "/lock") as grant:
                grant.ensure()
