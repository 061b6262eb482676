"""The manual's table that translates kazoo's queues is right: both sides of a row have the same effect.

The rows are read from the page. Each cell selects a step by its text, so a reworded cell needs a step here,
and a cell in the wrong row gives a different result than kazoo does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NotEmptyError

from coord.blocking import Client, ItemLost, LayoutConflict, Queue, TooSlowError, WouldBlock, connect
from tests.repository.docs.documents import ROOT
from tests.support.kazoo_client import SESSION_SECONDS
from tests.support.servers import ServerProcess
from tests.support.waiting import WAIT_SECONDS, wait_until

PAGE: Final = (ROOT / "docs" / "howto" / "kazoo.md").read_text(encoding="utf-8")
ROWS: Final = re.findall(r"^\| `(LockingQueue|Queue)`: (.+) \| (.+) \|$", PAGE, re.MULTILINE)
JOB: Final = b"job"

Step = Callable[[Any], object]
"""Acts on an empty queue, and returns what it has observed."""


class NotNow(Exception):
    pass


# -- steps for both libraries ---------------------------------------------------------------------------


def put(queue: Any) -> None:
    queue.put(b"second")
    queue.put(b"third", priority=101)
    queue.put(b"first", priority=99)


def put_and_put_all(queue: Any) -> None:
    put(queue)
    queue.put_all([b"fourth", b"fifth"], priority=101)


# -- kazoo's steps --------------------------------------------------------------------------------------


def kazoo_len(queue: Any) -> object:
    put(queue)
    queue.get(WAIT_SECONDS)  # a held item counts
    size = len(queue)
    queue.consume()
    return size


def kazoo_get(queue: Any) -> object:
    put(queue)
    data = queue.get()
    queue.consume()
    return data


def kazoo_get_without_lock(queue: Any) -> object:
    put(queue)
    return queue.get()


def kazoo_consume(queue: Any) -> None:
    queue.put(JOB)
    queue.get(WAIT_SECONDS)
    assert queue.consume()


def kazoo_release(queue: Any) -> None:
    queue.put(JOB)
    queue.get(WAIT_SECONDS)
    assert queue.release()


def kazoo_holds_lock(queue: Any) -> object:
    queue.put(JOB)
    queue.get(WAIT_SECONDS)
    before = queue.holds_lock()
    (name,) = queue.client.get_children(f"{queue.path}/taken")
    queue.client.set(f"{queue.path}/taken/{name}", b"another consumer")
    after = queue.holds_lock()
    queue.client.delete(f"{queue.path}/taken/{name}")
    return before, after


KAZOO_STEPS: Final[dict[tuple[str, str], Step]] = {
    ("LockingQueue", "`put`, `put_all`"): put_and_put_all,
    ("LockingQueue", "`len(queue)`"): kazoo_len,
    ("LockingQueue", "`get()`"): kazoo_get,
    ("LockingQueue", "`get(timeout)` returns `None`"): lambda queue: queue.get(0.01),
    ("LockingQueue", "`consume()`"): kazoo_consume,
    ("LockingQueue", "`release()`"): kazoo_release,
    ("LockingQueue", "`holds_lock()`"): kazoo_holds_lock,
    ("Queue", "`put`"): put,
    ("Queue", "`get()`"): kazoo_get_without_lock,
    ("Queue", "`get()` returns `None`"): lambda queue: queue.get(),
}


# -- coord's steps --------------------------------------------------------------------------------------


def size(queue: Queue) -> object:
    put(queue)
    with queue.take(timeout=WAIT_SECONDS):
        return queue.size()


def take(queue: Queue, *, wait: bool = True) -> object:
    put(queue)
    with queue.take(wait=wait) as item:
        return item.data


def take_with_timeout(queue: Queue) -> None:
    with pytest.raises(TooSlowError), queue.take(timeout=0.01):
        pass


def take_without_waiting(queue: Queue) -> None:
    with pytest.raises(WouldBlock), queue.take(wait=False):
        pass


def end_the_block(queue: Queue) -> None:
    queue.put(JOB)
    with queue.take(timeout=WAIT_SECONDS):
        pass


def raise_in_the_block(queue: Queue) -> None:
    queue.put(JOB)
    with suppress(NotNow), queue.take(timeout=WAIT_SECONDS):
        raise NotNow
    assert [item.tries for item in queue.pending()] == [1]


def is_not_lost(queue: Queue) -> object:
    queue.put(JOB)
    with suppress(ItemLost), queue.take(timeout=WAIT_SECONDS) as item:
        before = not item.lost
        queue.force_release(item.name)
        wait_until(lambda: item.lost)
        after = not item.lost
    return before, after


COORD_STEPS: Final[dict[str, Step]] = {
    "the same": put_and_put_all,
    "`queue.size()`": size,
    "`with queue.take() as item:`, then `item.data`": take,
    "`queue.take(timeout=…)` raises `TooSlowError`": take_with_timeout,
    "let the block of `take()` end normally": end_the_block,
    "raise an exception in the block, which counts as a try": raise_in_the_block,
    "There is no such attribute. Forget the item when its block ends and releases it. Inside the block, test "
    "`not item.lost`": is_not_lost,
    "the same, on a new path": put,
    "`with queue.take(wait=False) as item:`, then `item.data`": lambda queue: take(queue, wait=False),
    "`queue.take(wait=False)` raises `WouldBlock`": take_without_waiting,
}


# -- the tests ------------------------------------------------------------------------------------------


@pytest.fixture
def zk(server: ServerProcess) -> Iterator[Client]:
    with connect(server.hosts, timeout=SESSION_SECONDS) as zk:
        yield zk


def items_below(kazoo: KazooClient, parent: str) -> list[bytes]:
    names = kazoo.get_children(parent) if kazoo.exists(parent) else []
    return [kazoo.get(f"{parent}/{name}")[0] for name in sorted(names)]


def test_every_row_has_its_steps() -> None:
    assert [(recipe, theirs) for recipe, theirs, _ in ROWS] == list(KAZOO_STEPS)
    assert {ours for _, _, ours in ROWS} == set(COORD_STEPS)


@pytest.mark.slow
@pytest.mark.parametrize(("recipe", "theirs", "ours"), ROWS, ids=[" ".join(row[:2]) for row in ROWS])
def test_both_sides_of_a_row_have_the_same_effect(
    kazoo: KazooClient, zk: Client, tmp_path: Path, recipe: str, theirs: str, ours: str
) -> None:
    their_path = f"/{tmp_path.name}/kazoo"
    our_path = f"/{tmp_path.name}/coord"
    expected = KAZOO_STEPS[recipe, theirs](getattr(kazoo, recipe)(their_path))
    assert COORD_STEPS[ours](Queue(zk, our_path)) == expected

    their_entries = their_path if recipe == "Queue" else f"{their_path}/entries"
    assert items_below(kazoo, f"{our_path}/entries") == items_below(kazoo, their_entries)


@pytest.mark.slow
def test_a_plain_queue_cannot_be_shared(kazoo: KazooClient, zk: Client) -> None:
    kazoo.Queue("/plain").put(JOB)
    with pytest.raises(LayoutConflict), Queue(zk, "/plain").take(timeout=WAIT_SECONDS):
        pass

    Queue(zk, "/locking").put(JOB)
    with pytest.raises(NotEmptyError):
        kazoo.Queue("/locking").get()
