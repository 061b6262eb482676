"""Lets an embedded member fall behind, as one does that gets too little CPU time during a burst of writes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from coord.testing import EmbeddedServer


@asynccontextmanager
async def lagging(member: EmbeddedServer) -> AsyncIterator[None]:
    """The running member applies no commits during the block, but still answers clients and other members.

    A partition cannot do that, because a member resumes a session only with its leader's consent.
    """
    server = member.server
    while member.server is server and not server._work_pending.statistics().tasks_waiting:
        await trio.lowlevel.checkpoint()
    # The task that works off a backlog would spin, and so stop virtual time. It keeps waiting for this event.
    work_pending = server._work_pending
    server._work_pending = trio.Event()
    try:
        with server.replica.pause_applying():
            yield
    finally:
        work_pending.set()


@asynccontextmanager
async def lagging_for(member: EmbeddedServer, seconds: float) -> AsyncIterator[None]:
    """Like `lagging`, but the member catches up after `seconds`, so the block may wait for that."""

    async def lag(task_status: trio.TaskStatus[None]) -> None:
        async with lagging(member):
            task_status.started()
            await trio.sleep(seconds)

    async with trio.open_nursery() as nursery:
        await nursery.start(lag)
        yield
