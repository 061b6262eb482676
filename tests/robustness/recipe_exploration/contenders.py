"""The scenarios: what each recipe's contenders do, and who may be in the critical section together."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from math import inf
from typing import Final, NamedTuple

import trio

from coord import Client
from recipes import Election, Lock, Queue, ReadWriteLock, Semaphore
from tests.robustness.recipe_exploration.cyclic_barrier import Action, Plan

PATH: Final = "/line"
DONE: Final = "/done"
ITEMS: Final = 2
TAKE_SECONDS: Final = 20.0
SHORT_SECONDS: Final = 0.25
LONG_SECONDS: Final = 0.5
"""Virtual time passes only when every contender is blocked, so only the order of these two matters."""


class CriticalSection:
    """Tracks the contenders that currently hold a grant."""

    def __init__(self) -> None:
        self.inside: list[str] = []
        self.peak = 0
        """The largest number of contenders that were inside at the same time."""

    @contextmanager
    def entered(self, kind: str, allowed: dict[str, int]) -> Iterator[None]:
        """Enter as `kind`. `allowed` gives the number of others of each kind that may already be inside."""
        for other in self.inside:
            assert self.inside.count(other) <= allowed.get(other, 0), f"a {kind} beside {self.inside}"
        self.inside.append(kind)
        self.peak = max(self.peak, len(self.inside))
        try:
            yield
        finally:
            self.inside.remove(kind)


Contend = Callable[[Client, int, CriticalSection], Awaitable[None]]


async def lock(zk: Client, number: int, section: CriticalSection) -> None:
    async with Lock(zk, PATH):
        with section.entered("holder", {}):
            await zk.exists("/")


async def lock_with_a_timeout(zk: Client, number: int, section: CriticalSection) -> None:
    """The second contender gives up while the holder stays, so a predecessor leaves without a release."""
    with trio.move_on_after(SHORT_SECONDS if number == 1 else inf):
        async with Lock(zk, PATH):
            with section.entered("holder", {}):
                await trio.sleep(LONG_SECONDS)


async def two_readers(zk: Client, number: int, section: CriticalSection) -> None:
    """The first two contenders read and the others write. The second reader leaves before the first."""
    both = ReadWriteLock(zk, PATH)
    kind, side, allowed = ("reader", both.read, {"reader": 1}) if number < 2 else ("writer", both.write, {})
    async with side:
        with section.entered(kind, allowed):
            await trio.sleep(SHORT_SECONDS if number else LONG_SECONDS)


async def read_write_lock(zk: Client, number: int, section: CriticalSection) -> None:
    """The second contender writes, and the others read."""
    both = ReadWriteLock(zk, PATH)
    if number == 1:
        async with both.write:
            with section.entered("writer", {}):
                await zk.exists("/")
    else:
        async with both.read:
            with section.entered("reader", {"reader": 2}):
                await zk.exists("/")


async def nested_readers(zk: Client, number: int, section: CriticalSection) -> None:
    """The second contender writes, and the others read twice."""
    both = ReadWriteLock(zk, PATH)
    if number == 1:
        await read_write_lock(zk, number, section)
        return
    async with both.read, both.read:
        with section.entered("reader", {"reader": 2}):
            await zk.exists("/")


async def semaphore(zk: Client, number: int, section: CriticalSection) -> None:
    async with Semaphore(zk, PATH, 1):
        with section.entered("holder", {}):
            await zk.exists("/")


async def two_permits(zk: Client, number: int, section: CriticalSection) -> None:
    """The second contender may pass the first, and the third may pass neither."""
    async with Semaphore(zk, PATH, 2):
        with section.entered("holder", {"holder": 1}):
            await trio.sleep(SHORT_SECONDS)


async def election(zk: Client, number: int, section: CriticalSection) -> None:
    async with Election(zk, PATH).lead():
        with section.entered("leader", {}):
            await zk.exists("/")


async def queue(zk: Client, number: int, section: CriticalSection) -> None:
    """Consume items. Processing an item twice fails, because its marker znode already exists."""
    while len(await zk.children(DONE)) < ITEMS:
        try:
            async with Queue(zk, PATH).take(timeout=TAKE_SECONDS) as item:
                others = {name: 1 for name in section.inside if name != item.name}
                with section.entered(item.name, others):
                    async with item.consume() as writes:
                        writes.create(f"{DONE}/{item.data.decode()}")
        except trio.TooSlowError:
            pass  # another contender may have consumed the last item


async def put_items(zk: Client, delay: float = 0) -> None:
    await zk.create(DONE)
    await Queue(zk, PATH).put_all([b"%d" % number for number in range(ITEMS)], delay=delay)


async def put_due_items(zk: Client) -> None:
    """The consumers race to move these items into the queue."""
    await put_items(zk, SHORT_SECONDS)
    await trio.sleep(LONG_SECONDS)


async def nothing(zk: Client) -> None:
    pass


class Scenario(NamedTuple):
    contend: Contend
    """The function that each contender runs."""
    prepare: Callable[[Client], Awaitable[None]] = nothing
    contenders: int = 2
    """The number of contenders that the scenario needs."""


class BarrierScenario(NamedTuple):
    """The contenders are members of a cyclic barrier, whose groups follow `plans`."""

    plans: Sequence[Plan]
    contenders: int = 2
    explores_entry: bool = False
    """If false, the schedule begins when the first member has entered, so a short search gets further."""


CONTENDERS: Final[dict[str, Scenario | BarrierScenario]] = {
    "lock": Scenario(lock),
    "lock with a timeout": Scenario(lock_with_a_timeout, contenders=3),
    "read-write lock": Scenario(read_write_lock),
    "two readers": Scenario(two_readers, contenders=3),
    "nested readers": Scenario(nested_readers),
    "semaphore": Scenario(semaphore),
    "two permits": Scenario(two_permits, contenders=3),
    "election": Scenario(election),
    "queue": Scenario(queue, put_items),
    "delayed queue": Scenario(queue, put_due_items),
    "cyclic barrier": BarrierScenario([[[Action.WAIT, Action.WAIT]] * 2], explores_entry=True),
    "cyclic barrier with an error": BarrierScenario(
        [[[Action.WAIT, Action.RAISE], [Action.WAIT, Action.SLEEP]], [[], []]], contenders=3
    ),
    "cyclic barrier with a timeout": BarrierScenario(
        [[[Action.WAIT_WITH_TIMEOUT, Action.WAIT], [Action.SLEEP]], [[], []]]
    ),
    "cyclic barrier with an early exit": BarrierScenario([[[Action.WAIT], []], [[], []]]),
}
