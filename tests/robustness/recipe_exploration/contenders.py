"""What the contenders of each recipe do, and what must be true whenever one of them has what it wants."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Final, NamedTuple

import trio

from coord import Client
from recipes import Election, Lock, Queue, ReadWriteLock, Semaphore

PATH: Final = "/line"
DONE: Final = "/done"
ITEMS: Final = 2
TAKE_SECONDS: Final = 20.0
SHORT_SECONDS: Final = 0.25
LONG_SECONDS: Final = 0.5
"""Virtual time passes only when every contender is blocked, so only the order of these two matters."""


class Room:
    """Where contenders are while they have what they want."""

    def __init__(self) -> None:
        self.inside: list[str] = []
        self.peak = 0
        """the most contenders that were inside at the same time"""

    @contextmanager
    def entered(self, kind: str, beside: dict[str, int]) -> Iterator[None]:
        """`beside` says of which kinds others may be there, and how many."""
        for other in self.inside:
            assert self.inside.count(other) <= beside.get(other, 0), f"a {kind} beside {self.inside}"
        self.inside.append(kind)
        self.peak = max(self.peak, len(self.inside))
        try:
            yield
        finally:
            self.inside.remove(kind)


Contend = Callable[[Client, int, Room], Awaitable[None]]


async def lock(zk: Client, number: int, room: Room) -> None:
    async with Lock(zk, PATH):
        with room.entered("holder", {}):
            await zk.exists("/")


async def lock_with_a_timeout(zk: Client, number: int, room: Room) -> None:
    """The second contender gives up while the holder stays, so a predecessor leaves without a release."""
    with trio.move_on_after(SHORT_SECONDS if number == 1 else inf):
        async with Lock(zk, PATH):
            with room.entered("holder", {}):
                await trio.sleep(LONG_SECONDS)


async def two_readers(zk: Client, number: int, room: Room) -> None:
    """The first two contenders read and the others write. The second reader leaves before the first."""
    both = ReadWriteLock(zk, PATH)
    kind, side, beside = ("reader", both.read, {"reader": 1}) if number < 2 else ("writer", both.write, {})
    async with side:
        with room.entered(kind, beside):
            await trio.sleep(SHORT_SECONDS if number else LONG_SECONDS)


async def read_write_lock(zk: Client, number: int, room: Room) -> None:
    """The second one writes."""
    both = ReadWriteLock(zk, PATH)
    if number == 1:
        async with both.write:
            with room.entered("writer", {}):
                await zk.exists("/")
    else:
        async with both.read:
            with room.entered("reader", {"reader": 2}):
                await zk.exists("/")


async def semaphore(zk: Client, number: int, room: Room) -> None:
    async with Semaphore(zk, PATH, 1):
        with room.entered("holder", {}):
            await zk.exists("/")


async def election(zk: Client, number: int, room: Room) -> None:
    async with Election(zk, PATH).lead():
        with room.entered("leader", {}):
            await zk.exists("/")


async def queue(zk: Client, number: int, room: Room) -> None:
    """An item cannot be done twice: its znode would be there already."""
    while len(await zk.children(DONE)) < ITEMS:
        try:
            async with Queue(zk, PATH).take(timeout=TAKE_SECONDS) as item:
                others = {name: 1 for name in room.inside if name != item.name}
                with room.entered(item.name, others):
                    async with item.consume() as writes:
                        writes.create(f"{DONE}/{item.name}")
        except trio.TooSlowError:
            pass  # another one may have done the last item


async def put_items(zk: Client) -> None:
    await zk.create(DONE)
    await Queue(zk, PATH).put_all([b"an item"] * ITEMS)


async def nothing(zk: Client) -> None:
    pass


class Scenario(NamedTuple):
    contend: Contend
    """what each contender does"""
    prepare: Callable[[Client], Awaitable[None]] = nothing
    contenders: int = 2
    """how many contenders the scenario needs"""


CONTENDERS: Final = {
    "lock": Scenario(lock),
    "lock with a timeout": Scenario(lock_with_a_timeout, contenders=3),
    "read-write lock": Scenario(read_write_lock),
    "two readers": Scenario(two_readers, contenders=3),
    "semaphore": Scenario(semaphore),
    "election": Scenario(election),
    "queue": Scenario(queue, put_items),
}
