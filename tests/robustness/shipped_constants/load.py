"""The seeded load. Each burst changes more paths than the tree's backlog of unhashed znodes holds.

A busy machine can cause an election at the default timeouts, so every write survives a lost connection.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

import trio

import coord
from coord import ACL, Id, Perms
from coord.client.retry import idempotent
from coord.internal.tasks import gather
from coord.tools.subtrees.walk import batches
from coord.wire.digest_ids import digest_id
from recipes import Lock, Queue

AUTH: Final = ("digest", "ann:secret")
SESSION_SECONDS: Final = 30
WRITES_IN_FLIGHT: Final = 500
LARGE_VALUES: Final = 8

_OWNER: Final = ACL(Perms.ALL, Id("digest", digest_id("ann", "secret")))
ACLS: Final = (
    coord.OPEN_ACL,
    (_OWNER,),
    (_OWNER, *coord.READ_ACL),
    (_OWNER, ACL(Perms.READ | Perms.WRITE, Id("ip", "127.0.0.0/8"))),
)

T = TypeVar("T")


class Load:
    """The writes of one phase. Each activity has its own generator, so timing does not affect its choices."""

    def __init__(self, zk: coord.Client, hosts: str, seed: int, phase: int) -> None:
        self._zk = zk
        self._hosts = hosts
        self._seed = seed
        self._top = f"/phase-{phase}"
        self._filler = self._random("filler")

    async def run(self) -> None:
        await _create(self._zk, self._top)
        await _create(self._zk, f"{self._top}/live-session", ephemeral=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._take_locks)
            nursery.start_soon(self._churn_flat_tree)
            nursery.start_soon(self._use_queue)
            nursery.start_soon(self._end_sessions)
            nursery.start_soon(self.write_large_values)
        await self._churn_nested_tree()

    @idempotent()
    async def is_settled(self) -> bool:
        """Whether the server has finished its own deletions, so that the tree no longer changes."""
        if await self._zk.exists(f"{self._top}/locks"):
            return False
        return not await self._zk.children(f"{self._top}/expiring")

    async def write_large_values(self) -> None:
        for number in range(LARGE_VALUES):
            path = f"/large-{number}"
            await _create(self._zk, path, acl=self._filler.choice(ACLS))
            await _set(self._zk, path, self._filler.randbytes(self._filler.randint(200_000, 1_000_000)))

    async def write_small_values(self) -> None:
        values = [self._filler.randbytes(8) for _ in range(10 * WRITES_IN_FLIGHT)]
        await _burst(partial(_set, self._zk, self._top), values)

    def _random(self, activity: str) -> random.Random:
        return random.Random(f"{self._seed} {self._top} {activity}")

    async def _create_all(self, paths: Sequence[str], rng: random.Random) -> None:
        znodes = {path: (rng.randbytes(rng.randrange(100)), rng.choice(ACLS)) for path in paths}

        async def create(path: str) -> None:
            data, acl = znodes[path]
            await _create(self._zk, path, data, acl=acl)

        await _burst(create, paths)

    async def _delete_all(self, paths: Sequence[str]) -> None:
        await _burst(partial(_delete, self._zk), paths)

    async def _churn_flat_tree(self) -> None:
        rng = self._random("flat")
        parent = f"{self._top}/flat"
        paths = [f"{parent}/{number}" for number in range(rng.randint(5500, 6500))]
        await _create(self._zk, parent)
        await self._create_all(paths, rng)
        await self._delete_all(rng.sample(paths, 5000))

    async def _churn_nested_tree(self) -> None:
        """Each deletion adds two paths to the backlog, and each half of the burst fills it. The write between
        the halves adds one path, so the backlog also becomes full in the middle of a deletion."""
        rng = self._random("nested")
        parent = f"{self._top}/orders"
        half = rng.randint(2200, 2500)
        orders = [f"{parent}/{number}" for number in range(2 * half)]
        states = [f"{order}/state" for order in orders]
        await _create(self._zk, parent)
        await self._create_all(orders, rng)
        await self._create_all(states, rng)
        await self._delete_all(states[:half])
        await _set(self._zk, parent, b"closed")
        await self._delete_all(states[half:])
        rng.shuffle(orders)
        await self._delete_all(orders[500:])
        await self._create_all([f"{order}/receipt" for order in orders[:500]], rng)

    async def _take_locks(self) -> None:
        """Leave idle implicit parents on three levels, which the server deletes at its next scan."""
        rng = self._random("locks")
        paths = [f"{self._top}/locks/{rng.randrange(5000)}/{rng.randrange(2)}" for _ in range(3000)]

        async def take(path: str) -> None:
            async with Lock(self._zk, path):
                await trio.lowlevel.checkpoint()

        await _burst(take, list(dict.fromkeys(paths)))

    async def _use_queue(self) -> None:
        rng = self._random("queue")
        queue = Queue(self._zk, f"{self._top}/queue")
        for _ in range(10):
            items = [rng.randbytes(rng.randrange(1000)) for _ in range(100)]
            await queue.put_all(items, rng.randrange(1000), at_least_once=True)
        for _ in range(rng.randint(200, 400)):
            async with queue.take():
                await trio.lowlevel.checkpoint()

    async def _end_sessions(self) -> None:
        """Close one session, and let another one expire. Each has thousands of ephemeral znodes."""
        rng = self._random("sessions")
        for name in ("closing", "expiring"):
            parent = f"{self._top}/{name}"
            paths = [f"{parent}/{number}" for number in range(rng.randint(4200, 5000))]
            await _create(self._zk, parent)
            async with coord.connect(self._hosts, timeout=SESSION_SECONDS) as zk:
                await _burst(partial(_create, zk, ephemeral=True), paths)
                if name == "expiring":
                    await zk.detach()


async def _burst(write: Callable[[T], Awaitable[None]], items: Sequence[T]) -> None:
    for batch in batches(items, size=lambda _: 0, count=WRITES_IN_FLIGHT):
        await gather(write, batch)


@idempotent()
async def _create(
    zk: coord.Client,
    path: str,
    data: bytes = b"",
    *,
    acl: Sequence[ACL] | None = None,
    ephemeral: bool = False,
) -> None:
    with suppress(coord.NodeExists):
        await zk.create(path, data, acl=acl, ephemeral=ephemeral)


@idempotent()
async def _set(zk: coord.Client, path: str, data: bytes) -> None:
    await zk.set(path, data)


@idempotent()
async def _delete(zk: coord.Client, path: str) -> None:
    with suppress(coord.NoNode):
        await zk.delete(path)
