"""The manual's table that translates kazoo's locks is right: both sides of a row have the same effect.

Each row selects its steps by its whole text, so a reworded row needs to be checked here again. The steps get
a lock of each library, on separate paths.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import CancelledError, LockTimeout
from kazoo.protocol.states import KazooState

from coord.blocking import Client, Lease, Lock, LockLost, TooSlowError, connect
from tests.interop.test_kazoo_queue_table import PAGE
from tests.support.kazoo_client import SESSION_SECONDS
from tests.support.servers import ServerProcess
from tests.support.waiting import WAIT_SECONDS, wait_until

TABLE: Final = PAGE.partition("### Locks\n\n| kazoo | coord |\n|---|---|\n")[2].partition("\n\n")[0]
ROWS: Final = re.findall(r"^\| (.+) \| (.+) \|$", TABLE, re.MULTILINE)
SHORT_SECONDS: Final = 0.01


def acquire(theirs: Any, ours: Lock, zk: Client) -> None:
    assert theirs.acquire() is True
    grant = ours.acquire()
    assert grant
    assert grant is not True
    grant.release()


def acquire_without_blocking(theirs: Any, ours: Lock, zk: Client) -> None:
    with rivals(theirs, ours, zk) as (their_rival, our_rival):
        assert their_rival.acquire(blocking=False) is False
        assert not our_rival.acquire(blocking=False)


def acquire_with_timeout(theirs: Any, ours: Lock, zk: Client) -> None:
    with rivals(theirs, ours, zk) as (their_rival, our_rival):
        with pytest.raises(LockTimeout):
            their_rival.acquire(timeout=SHORT_SECONDS)
        with pytest.raises(TooSlowError):
            our_rival.acquire(timeout=SHORT_SECONDS)


def outlive_the_holder(theirs: Any, ours: Lock, zk: Client) -> None:
    theirs.acquire(ephemeral=False)
    assert theirs.client.exists(f"{theirs.path}/{theirs.node}").ephemeralOwner == 0
    assert Lease(zk, ours.path, 60, holder="me").take()
    assert zk.ephemerals() == []


def release_in_another_thread(theirs: Any, ours: Lock, zk: Client) -> None:
    theirs.acquire()
    grant = ours.acquire()
    with ThreadPoolExecutor() as pool:
        assert pool.submit(theirs.release).result()
        assert isinstance(pool.submit(ours.release).exception(), RuntimeError)
        pool.submit(grant.release).result()
    assert theirs.contenders() == ours.contenders() == []


def release_without_holding(theirs: Any, ours: Lock, zk: Client) -> None:
    assert theirs.release() is False
    with pytest.raises(RuntimeError):
        ours.release()


def is_acquired(theirs: Any, ours: Lock, zk: Client) -> None:
    grant = None
    for _ in range(2):
        assert not theirs.is_acquired
        assert not (grant and not grant.lost)
        theirs.acquire()
        grant = ours.acquire()
        assert theirs.is_acquired
        assert grant
        assert not grant.lost
        theirs.release()
        grant.release()
        assert not grant.lost, "that is why the program has to forget the grant"
        grant = None


def cancel(theirs: Any, ours: Lock, zk: Client) -> None:
    with rivals(theirs, ours, zk) as (their_rival, our_rival), ThreadPoolExecutor() as pool:
        waiting = pool.submit(their_rival.acquire)
        wait_until(lambda: len(theirs.contenders()) == 2)
        their_rival.cancel()
        assert isinstance(waiting.exception(WAIT_SECONDS), CancelledError)
        with pytest.raises(TooSlowError):
            our_rival.acquire(timeout=SHORT_SECONDS)
        wait_until(lambda: len(theirs.contenders()) == len(ours.contenders()) == 1)


def contenders(theirs: Any, ours: Lock, zk: Client) -> None:
    with theirs, ours as grant:
        (contender,) = ours.contenders()
        assert theirs.contenders() == [contender.data.decode()]
        assert contender.session_id == grant.session_id


def listen_for_a_loss(theirs: Any, ours: Lock, zk: Client) -> None:
    states = []
    theirs.client.add_listener(states.append)
    theirs.client.stop()
    assert KazooState.LOST in states
    is_lost = threading.Event()
    grant = ours.acquire(on_lost=lambda *_: is_lost.set())
    zk.delete(grant.path)
    assert is_lost.wait(WAIT_SECONDS)
    with suppress(LockLost):
        grant.release()


@contextmanager
def rivals(theirs: Any, ours: Lock, zk: Client) -> Iterator[tuple[Any, Lock]]:
    """Let another thread hold both locks, and yield new lock objects for the same paths."""
    with ThreadPoolExecutor(1) as holder:
        holder.submit(theirs.acquire).result()
        grant = holder.submit(ours.acquire).result()
        yield theirs.client.Lock(theirs.path), Lock(zk, ours.path)
        grant.release()


STEPS: Final[dict[tuple[str, str], Callable[[Any, Lock, Client], None]]] = {
    ("`lock.acquire()` returns `True`", "returns a grant, which is truthy but is not `True`"): acquire,
    (
        "`lock.acquire(blocking=False)` returns `False`",
        "the same call returns a falsy value",
    ): acquire_without_blocking,
    ("`lock.acquire(timeout=10)` raises `LockTimeout`", "raises `TooSlowError`"): acquire_with_timeout,
    ("`lock.acquire(ephemeral=False)`", "`Lease`, a lock that outlives its holder"): outlive_the_holder,
    (
        "`lock.release()` works in any thread",
        "`grant.release()` works in any thread, `lock.release()` only in the acquiring thread",
    ): release_in_another_thread,
    (
        "`lock.release()` returns `False` if the lock is not held",
        "raises `RuntimeError`",
    ): release_without_holding,
    (
        "`lock.is_acquired`",
        (
            "There is no such attribute. Forget the grant when you release it (`grant = None`), "
            "and test `grant and not grant.lost`"
        ),
    ): is_acquired,
    ("`lock.cancel()`, `CancelledError`", "use a timeout, or cancel the task in async code"): cancel,
    ("`lock.contenders()`", "the same, with each contender's data, position and session"): contenders,
    ("a listener for `KazooState.LOST`", "`lock.acquire(on_lost=fn)`"): listen_for_a_loss,
}


def test_every_row_has_its_steps() -> None:
    assert list(STEPS) == ROWS


@pytest.mark.slow
@pytest.mark.parametrize("steps", STEPS.values(), ids=lambda steps: steps.__name__)
def test_both_sides_of_a_row_have_the_same_effect(
    kazoo: KazooClient,
    server: ServerProcess,
    tmp_path: Path,
    steps: Callable[[Any, Lock, Client], None],
) -> None:
    with connect(server.hosts, timeout=SESSION_SECONDS) as zk:
        ours = Lock(zk, f"/{tmp_path.name}/coord", "worker")
        steps(kazoo.Lock(f"/{tmp_path.name}/kazoo", "worker"), ours, zk)
