"""Random, concurrent calls with delays, lost replies and a changing limit. The server's own order of events
shows whether any permit was created beyond the limit."""

from __future__ import annotations

from contextlib import suppress
from random import Random
from uuid import uuid4

import pytest
import trio

from coord import BadVersion, EventType
from coord.recipes.base.contender_queue import WaitQueue
from coord.recipes.semaphore.layout import is_named_like_permit, semaphore_paths
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Kind
from tests.unit.recipes.contenders import until_empty
from tests.unit.recipes.semaphore.callers import COUNT, LIMIT, PATH, PERMITS, QUEUE, open_callers, stored

pytestmark = pytest.mark.usefixtures("autojump_clock")

LIMITS = (6, 9, 16)
DEMANDS = (1, 1, 1, 2, 5)
SECONDS = 12


class History:
    def __init__(self, callers, layout, seed):
        self.passes = 0
        self._callers = callers
        self._layout = layout
        self._random = Random(seed)
        self._limits = [LIMITS[-1]]  # the one that applies, and those whose events are on their way
        self._end = trio.current_time() + SECONDS

    def _is_running(self):
        return trio.current_time() < self._end

    async def check_events(self, task_status):
        permits = 0
        queue = []
        has_left_early = False  # whether the last contender that left the queue was not its head
        async with self._callers.zk.add_watch("/") as events:
            task_status.started()
            async for event in events:
                parent, _, name = event.path.rpartition("/")
                is_created = event.type is EventType.CREATED
                if event.type is EventType.DATA_CHANGED:
                    if event.path == LIMIT[self._layout]:
                        del self._limits[0]
                elif parent == QUEUE[self._layout]:
                    (queue.append if is_created else queue.remove)(name)
                    has_left_early = not is_created and bool(queue) and queue[0][-10:] < name[-10:]
                elif parent == PERMITS[self._layout] and is_named_like_permit(name):
                    permits += 1 if is_created else -1
                    assert not is_created or permits <= self._limits[0]
                    self.passes += is_created and has_left_early

    async def change_limit(self):
        semaphore = stored(self._callers.zk, self._layout)
        limit = self._limits[0]
        while self._is_running():
            await trio.sleep(self._random.uniform(0, 0.6))
            limit = self._random.choice([other for other in LIMITS if other != limit])
            self._limits.append(limit)
            await semaphore.set_limit(limit)

    async def run_process(self, jitter):
        zk = await self._callers.connect(lambda: 0.002 + jitter * self._random.random() ** 3)
        async with trio.open_nursery() as tasks:
            for _ in range(3):
                tasks.start_soon(self._call, stored(zk, self._layout))
            while self._is_running():
                await trio.sleep(self._random.uniform(0, 4))
                proxy = self._callers.proxies[zk]
                self._random.choice([proxy.swallow_reply, proxy.lose_request])(Op.MULTI)

    async def _call(self, semaphore):
        while self._is_running():
            options = self._random.choice([{}, {"wait": False}, {"timeout": self._random.uniform(0.01, 0.3)}])
            with suppress(trio.TooSlowError, trio.WouldBlock):
                async with semaphore.acquire(self._random.choice(DEMANDS), **options):
                    await trio.sleep(self._random.uniform(0, 0.3))
            await trio.sleep(self._random.uniform(0, 0.5))

    async def run_without_published_demand(self):
        """Act like a slow attempt of 0.15.0 for all free permits, which only the head may take."""
        zk = self._callers.zk
        paths = semaphore_paths(self._layout, PATH, None if self._layout is KAZOO else COUNT)
        while self._is_running():
            await trio.sleep(self._random.uniform(0, 2))
            znode = await WaitQueue(zk, paths.queue, self._layout).reach_front(b"")
            data, stat = await zk.get(paths.limit)
            free = paths.decode(data) - len(await zk.children(paths.permits))
            await trio.sleep(0.1)
            prefixes = [self._layout.prefix(uuid4(), Kind.PERMIT) for _ in range(free)]
            with suppress(BadVersion):
                async with zk.transaction() as transaction:
                    transaction.check(paths.limit, stat.version)
                    for prefix in prefixes:
                        path = f"{paths.permits}/{prefix}"
                        transaction.create(path, ephemeral=True, sequential=self._layout is CURATOR)
            await zk.delete(znode.path)
            for name in await zk.children(paths.permits):
                if name.startswith(tuple(prefixes)):
                    await zk.delete(f"{paths.permits}/{name}")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
async def test_no_permit_is_created_beyond_the_limit(seed):
    layout = (KAZOO, CURATOR)[seed % 2]
    async with open_callers(LIMITS[-1], layout) as callers:
        await callers.zk.ensure_path(PERMITS[layout])
        history = History(callers, layout, seed)
        await callers.nursery.start(history.check_events)
        with trio.fail_after(SECONDS + 20):  # Every caller is served in the end.
            async with trio.open_nursery() as nursery:
                nursery.start_soon(history.change_limit)
                nursery.start_soon(history.run_without_published_demand)
                for jitter in (0, 0, 0.02, 0.1):
                    nursery.start_soon(history.run_process, jitter)
        for parent in (QUEUE[layout], PERMITS[layout]):
            await until_empty(callers.zk, parent)
        assert history.passes
