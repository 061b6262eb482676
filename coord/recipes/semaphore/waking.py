"""Wakes the waiters of a semaphore that can pass.

Each waiter watches the data of its predecessor, so this writes that data again, unchanged. This is only a
hint: a woken waiter counts the permits for itself, and one that is not woken still becomes the head.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final, Protocol

import trio

from coord import BadVersion, Client, CoordError, NoAuth, NoNode
from coord.client.compound_operations import get_many
from coord.client.observer import expecting
from coord.internal.tasks import gather
from coord.recipes.base.contender_names import ContenderName, in_order
from coord.recipes.semaphore.demand import Demand

FRONT_MAX: Final = 200
"""Only this many waiters at the front may pass or be woken. Each of them lists those ahead of it, so the work
of a burst of callers would otherwise grow with the square of their number."""


class SemaphoreQueue(Protocol):
    """What waking needs to know about a semaphore's queue."""

    path: str

    @property
    def may_be_read_only(self) -> bool: ...

    async def front(self, count: int) -> list[ContenderName]: ...


def start_waking(zk: Client, queue: SemaphoreQueue, head: str, *, spare: int) -> None:
    """In the background, wake the waiters behind `head` for which `spare` permits are enough. The task is not
    cancelled with the head's call, which is the most likely of all to time out."""
    if spare > 1:  # the first waiter is woken by the deletion of the head's znode
        trio.lowlevel.spawn_system_task(_wake_behind, zk, queue, head, spare)


def start_waking_among(zk: Client, queue: SemaphoreQueue, front: list[ContenderName], *, spare: int) -> None:
    """Like `start_waking`, for a contender that has already listed the `front` of the queue."""
    trio.lowlevel.spawn_system_task(_wake, zk, queue, front, spare)


async def _wake_behind(zk: Client, queue: SemaphoreQueue, head: str, spare: int) -> None:
    with suppress(CoordError):
        front = await queue.front(min(spare + 1, FRONT_MAX))
        await _wake(zk, queue, [waiter for waiter in front if waiter.name != head], spare)


async def _wake(zk: Client, queue: SemaphoreQueue, front: list[ContenderName], spare: int) -> None:
    with suppress(CoordError):
        waiters = _fitting([waiter.name for waiter in in_order(front)[: FRONT_MAX - 1]], spare)
        paths = [f"{queue.path}/{name}" for name in waiters[:-1]]
        nodes = zip(paths, await get_many(zk, paths), strict=True)
        writes = [(path, node.data) for path, node in nodes if node is not None and node.stat.version == 0]
        # If the ACL may forbid the writes, try one alone. The last waiter is the least likely to have left.
        if writes and queue.may_be_read_only and not await _rewrite(zk, writes.pop()):
            return
        await gather(partial(_rewrite, zk), writes)


def _fitting(waiters: list[str], spare: int) -> list[str]:
    """Return the first `waiters`, as long as their demands are published and do not exceed `spare` in sum."""
    for position, name in enumerate(waiters):
        demand = Demand.published_in(name)
        if demand is None or demand.wanted > spare:
            return waiters[:position]
        spare -= demand.wanted
    return waiters


async def _rewrite(zk: Client, write: tuple[str, bytes]) -> bool:
    """Write a waiter's data again, unless another client has done so. Returns False after an error."""
    path, data = write
    try:
        with suppress(NoNode, BadVersion), expecting(zk, NoNode, BadVersion, NoAuth):
            await zk.set(path, data, version=0)
    except CoordError:
        return False
    return True
