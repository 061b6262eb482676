"""A server keeps running if it cannot start any more threads."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio

import coord
from coord.server.disk.forked_process import ForkedStream
from coord.server.disk.maintenance import purge_log
from coord.server.disk.writer import ThreadedDisk
from coord.server.threads import in_thread
from coord.storage.log import Log
from coord.testing import embedded_server
from tests.support.waiting import time_limit
from tests.unit.server.members import configs_of, running_ensemble


@contextmanager
def no_threads() -> Iterator[Callable[[], None]]:
    """No thread can be started, and the idle threads in trio's cache are occupied. A thread that was working
    at the start becomes idle later; the yielded function occupies those too."""

    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    def occupy_idle_threads() -> None:
        with suppress(RuntimeError):
            while True:
                trio.lowlevel.start_thread_soon(over.wait, lambda _: None)

    over = threading.Event()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        try:
            occupy_idle_threads()
            yield occupy_idle_threads
        finally:
            over.set()


async def test_work_runs_inline_without_a_thread() -> None:
    def fail() -> None:
        calls.append(1)
        raise RuntimeError("of its own")

    calls: list[int] = []
    with no_threads():
        assert await in_thread(len, "abc") == 3
    with pytest.raises(RuntimeError, match="of its own"):
        await in_thread(fail)
    assert calls == [1]


async def test_writes_succeed_and_snapshots_fail(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    settings = {"data_dir": tmp_path / "data", "archive_dir": tmp_path / "archive", "snap_count": 5}
    with time_limit("the server answers without threads"):
        async with embedded_server(**settings) as server, coord.connect(server.connect_string) as zk:
            with no_threads() as occupy_idle_threads:
                while "the snapshot failed: the child process cannot be started" not in caplog.text:
                    occupy_idle_threads()
                    await zk.create("/item-", sequential=True)
                assert await zk.exists(await zk.create("/after"))


@pytest.mark.slow
async def test_failover_works_without_threads_for_dns() -> None:
    configs = configs_of(3)
    members = {key: member._replace(host="localhost") for key, member in configs[1].members.items()}
    configs = {key: replace(one, members=members) for key, one in configs.items()}
    async with running_ensemble(configs, "production") as ensemble:
        first = await ensemble.leader()
        zxid = first.propose(b"before")
        await ensemble.until(lambda: ensemble.all_committed(zxid))
        with no_threads():
            await ensemble.stop(first.my_id)
            zxid = (await ensemble.leader()).propose(b"after")
            await ensemble.until(lambda: ensemble.all_committed(zxid))


async def test_old_files_are_deleted(tmp_path: Path) -> None:
    log = Log.open(tmp_path / "log")
    log.append(1, 1, b"1")
    log.roll()
    log.append(2, 2, b"2")
    (closed,) = log.closed_segments()
    with no_threads():
        await purge_log(ThreadedDisk(log, tmp_path), 1)
    assert not closed.path.exists()
    log.close()


@pytest.mark.posix("forks the server, which Windows cannot do")
async def test_a_forked_process_is_not_left_as_a_zombie() -> None:
    with no_threads():
        unread = ForkedStream(lambda: [b"some"])
        await unread.aclose()
        streaming = ForkedStream(lambda: [b"some"])
        assert [await streaming.receive(), await streaming.receive()] == [b"some", b""]
        await streaming.aclose()
    for forked in unread, streaming:
        with pytest.raises(ProcessLookupError):
            os.kill(forked.pid, 0)
