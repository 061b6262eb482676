"""The variables of a failed job are freed without the garbage collector, but its frames are not cleared."""

from __future__ import annotations

import asyncio
import gc
import logging
import sys
import traceback
import weakref
from contextlib import suppress

import pytest

from coord import aio, blocking
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import wait_until


class Video:
    """Stands for a large buffer."""


class Job:
    def __init__(self):
        self.videos = []

    def fail(self, *, exits=False):
        video = Video()
        self.videos.append(weakref.ref(video))
        if exits:
            sys.exit(3)
        raise OSError("the storage service is down")

    def wait_until_freed(self):
        assert self.videos
        wait_until(lambda: all(video() is None for video in self.videos), "the release of the variables")


def has_video(error):
    frames = [frame for frame, _ in traceback.walk_tb((error.__cause__ or error).__traceback__)]
    return isinstance(frames[-1].f_locals.get("video"), Video)


@pytest.fixture
def job():
    gc.disable()
    yield Job()
    gc.enable()


@pytest.fixture
def logged(monkeypatch):
    """Whether each logged failure had its variables. The records are dropped, because pytest keeps them."""
    seen = []

    def inspect(record):
        if record.exc_info:
            seen.append(has_video(record.exc_info[1]))
        return False

    monkeypatch.setattr(logging.getLogger("recipes"), "filters", [inspect])
    return seen


@pytest.mark.parametrize(("exits", "tries"), [(False, None), (True, None), (False, 1)])
def test_run_in_threads(world, job, logged, exits, tries):
    def work(item):
        queue.stop()
        job.fail(exits=exits)

    with blocking.connect(world.hosts) as zk:
        queue = blocking.Queue(zk, "/videos", tries=tries)
        queue.put(b"1")
        queue.run(work)
        job.wait_until_freed()
    assert logged == [True]


@pytest.mark.parametrize("exits", [False, True])
def test_run_in_asyncio(world, job, logged, exits):
    async def main():
        async def work(item):
            queue.stop()
            async with asyncio.timeout(None):
                await asyncio.sleep(0)
                job.fail(exits=exits)

        async with aio.connect(world.hosts) as zk:
            queue = aio.Queue(zk, "/videos")
            await queue.put(b"1")
            await queue.run(work)

    asyncio.run(main())
    job.wait_until_freed()
    assert logged == [True]


def test_the_task_of_a_failed_job_has_its_exception(world):
    tasks = []

    async def main():
        async def work(item):
            queue.stop()
            tasks.append(asyncio.current_task())
            raise OSError

        async with aio.connect(world.hosts) as zk:
            queue = aio.Queue(zk, "/videos")
            await queue.put(b"1")
            await queue.run(work)

    asyncio.run(main())
    assert isinstance(tasks[0].exception(), OSError)


def test_take_in_threads(world, job):
    with blocking.connect(world.hosts) as zk:
        queue = blocking.Queue(zk, "/videos")
        queue.put(b"1")
        try:
            with queue.take():
                job.fail()
        except OSError as error:
            had_video = has_video(error)
        job.wait_until_freed()
    assert had_video


def test_take_in_asyncio(world, job):
    async def main():
        async with aio.connect(world.hosts) as zk:
            queue = aio.Queue(zk, "/videos")
            await queue.put(b"1")
            with suppress(OSError):
                async with queue.take():
                    job.fail()

    asyncio.run(main())
    job.wait_until_freed()


@pytest.mark.slow
def test_a_timetable_in_threads(job, logged):
    def work(run):
        timetable.stop()
        job.fail()

    with ThreadedServer() as server, blocking.connect(server.address) as zk:
        timetable = blocking.Timetable(zk, "/jobs")
        timetable.add("video", work, every=1)
        timetable.run()
        job.wait_until_freed()
    assert logged == [True]
