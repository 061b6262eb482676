"""Waits until a wait queue has the expected contenders, and ends a grant or a session from outside."""

from __future__ import annotations

from collections.abc import Callable

import trio

import coord
from coord import Client
from recipes import Grant, ReadWriteLock
from tests.support.waiting import time_limit


async def until_children(
    zk: Client, path: str, condition: Callable[[tuple[str, ...]], bool], expected: str = "the expected"
) -> None:
    """Wait until the names of the children of `path` satisfy `condition`. A missing znode has no children."""
    names = None
    with time_limit(lambda: f"{path} has {expected} children (it has {names})"):
        async with zk.watch_children(path) as states:
            async for names in states:
                if condition(names or ()):
                    return


async def until_waiting(zk: Client, path: str, count: int) -> None:
    """Wait until `path` has `count` children."""
    await until_children(zk, path, lambda names: len(names) == count, str(count))


async def until_empty(zk: Client, path: str) -> None:
    await until_waiting(zk, path, 0)


async def fail_if_stuck() -> None:
    """Limit the time of a test from another task. A deadline around the test would make its waits bounded."""
    with time_limit("every waiter has been served"):
        await trio.sleep_forever()


async def outlast_outer_reader(
    lock: ReadWriteLock, has_written: Callable[[], bool], task_status: trio.TaskStatus[None]
) -> None:
    """Hold the read lock until a writer waits. Then give up the outer block's znode inside a nested block,
    and assert that the writer keeps waiting."""
    zk = lock._zk
    async with lock.read as outer:
        task_status.started()
        await until_waiting(zk, lock.path, 2)
        async with lock.read:
            outer.give_up("the test has released it")
            await zk.delete(outer.path)
            await trio.sleep(0.3)  # time in which a wrong writer would enter
            assert not has_written()


async def delete_unnoticed(zk: Client, grant: Grant) -> None:
    """Delete the grant's znode as if the event were still on its way, so that the block is not cancelled."""
    grant.watch_over(())
    await zk.delete(grant.path)


async def end_session(hosts: str, zk: Client) -> None:
    """Expire the client's session like the server does: resume it from another connection, and close it
    there."""
    async with coord.connect(hosts, session=zk.session.handle):
        pass
