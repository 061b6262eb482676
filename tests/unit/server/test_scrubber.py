"""The scrubber finds damaged files, and replaces them with a snapshot of the in-memory state."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import IO, Any

import pytest
import trio

import coord
from coord.config import Config
from coord.operating.hooks import server_with_hooks
from coord.server.disk.background_process import ProcessFailed
from coord.server.disk.forked_process import ForkedStream
from coord.server.disk.reread_files import find_damaged
from coord.server.server import Server
from coord.storage import snapshots
from coord.storage.log import Log

CHUNKS = [b"alpha", b"b", b"gamma" * 5]


def rot(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def a_log(directory: Path) -> Log:
    """Three records, each in a segment of its own."""
    log = Log.open(directory)
    for zxid in (1, 2, 3):
        log.append(zxid, zxid, b"payload" * 9)
        log.roll()
    return log


def test_damaged_files_are_found(tmp_path: Path) -> None:
    paths = [snapshots.save(tmp_path / "snapshots", zxid, 0, CHUNKS) for zxid in (1, 2, 3)]
    segments = a_log(tmp_path / "log").closed_segments()
    assert find_damaged(tmp_path / "snapshots", segments) == []
    rot(paths[1])
    rot(segments[2].path)
    segments[0].path.unlink()  # purged in the meantime
    found = find_damaged(tmp_path / "snapshots", segments)
    assert [path for path, _ in found] == [paths[1], segments[2].path]
    assert "is damaged at byte" in found[0][1]


def test_what_is_purged_while_it_is_read_is_not_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    segments = a_log(tmp_path / "log").closed_segments()
    opened = Path.open

    def purged_then(path: Path, *how: Any) -> IO[Any]:
        file = opened(path, *how)
        if path == segments[0].path:
            os.truncate(path, 50)
            path.unlink()
        return file

    monkeypatch.setattr(Path, "open", purged_then)
    assert find_damaged(tmp_path / "snapshots", segments) == []


@asynccontextmanager
async def a_server(directory: Path, **settings: Any) -> AsyncIterator[Server]:
    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=directory, **settings)
    async with trio.open_nursery() as nursery:
        server: Server = await nursery.start(server_with_hooks(config).run)
        yield server
        nursery.cancel_scope.cancel()


async def create(server: Server, path: str) -> None:
    async with coord.connect(f"127.0.0.1:{server.port}") as zk:
        await zk.create(path)


@pytest.mark.slow
async def test_the_state_in_memory_replaces_damaged_files(tmp_path: Path) -> None:
    root = tmp_path / "coord"
    async with a_server(tmp_path) as server:
        await create(server, "/a")
        machine = server.replica.machine
        snapshots.save(root / "snapshots", machine.zxid, machine.digest, machine.snapshot())
    async with a_server(tmp_path) as server:
        await create(server, "/b")
        rotten = snapshots.paths_after(root / "snapshots", 0)[0], sorted((root / "log").iterdir())[0]
        for path in rotten:
            rot(path)
        assert server.scrubber is not None
        assert await server.scrubber.scrub()
        assert not any(path.exists() for path in rotten)
        await create(server, "/c")
    async with a_server(tmp_path) as server:
        assert server.replica.machine.tree.nodes.keys() >= {"/a", "/b", "/c"}


@pytest.mark.slow
async def test_a_lack_of_memory_for_the_snapshot_does_not_end_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(directory: Path) -> None:
        raise MemoryError

    async with a_server(tmp_path) as server:
        await create(server, "/a")
        server.scrubber.request_snapshot()
        with monkeypatch.context() as patch:
            patch.setattr(Path, "iterdir", fail)
            await server.scrubber.scrub()
        assert "cannot save the in-memory state: MemoryError" in caplog.text
        await create(server, "/b")


@pytest.mark.slow
async def test_segments_that_are_not_archived_yet_are_kept(tmp_path: Path) -> None:
    (tmp_path / "archive").write_text("this is no directory")
    for _ in range(2):
        async with a_server(
            tmp_path, archive_dir=tmp_path / "archive", autopurge_snap_retain_count=1
        ) as server:
            await create(server, f"/{server.replica.machine.zxid}")
            closed = await server._disk.closed_segments()
            assert server.scrubber is not None
            server.scrubber.request_snapshot()
            assert await server.scrubber.scrub()
    assert closed
    assert all(segment.path.exists() for segment in closed)


@pytest.mark.posix("forks the server, which Windows cannot do")
async def test_a_failing_fork_does_not_harm_the_server() -> None:
    def fail() -> None:
        raise RuntimeError("no more")

    async with aclosing(ForkedStream(fail)) as failing:
        with pytest.raises(ProcessFailed, match="the child process failed"):
            await failing.receive()
    async with aclosing(ForkedStream(lambda: [b"a"])) as working:
        assert await working.receive() == b"a"


@pytest.mark.slow
@pytest.mark.posix("renames the directory of a running server, which Windows refuses")
async def test_a_directory_that_the_scrubber_recreates_does_not_count_as_replaced(tmp_path: Path) -> None:
    async with a_server(tmp_path) as server:
        await create(server, "/a")
        (tmp_path / "coord").rename(tmp_path / "moved")
        server.scrubber.request_snapshot()
        assert await server.scrubber.scrub()
    async with a_server(tmp_path) as server:
        assert "/a" in server.replica.machine.tree.nodes
