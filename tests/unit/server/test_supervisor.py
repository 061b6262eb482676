"""A member whose disk fails leaves the ensemble, and rejoins by itself."""

from __future__ import annotations

import gc
import logging
import signal
import sys
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

import coord
from coord.config import Config, Member
from coord.internal.tasks import leaf_exceptions
from coord.operating.commands.serve import serve
from coord.server.backoff import Backoff
from coord.server.supervisor import Supervisor
from coord.storage.files import RestartRequired, StorageDamaged, StorageFailed
from coord.storage.segments import PREALLOCATE_BYTES
from tests.support.servers import HOST, free_port, free_ports
from tests.support.waiting import WAIT_SECONDS, until

STOP_SIGNAL = signal.SIGINT if sys.platform == "win32" else signal.SIGTERM
IMPOSSIBLE_DIRECTORY = Path("C:/no?/data" if sys.platform == "win32" else "/proc/nobody/makes/directories")
"""Windows allows no question mark in a name. On macOS, / is read-only."""


def member(directory: Path) -> Config:
    """One of two voters, whose vote alone decides, so it needs no other process here."""
    return Config(
        client_port=free_port(),
        client_port_address=HOST,
        data_dir=directory,
        members={member_id: Member(HOST, *free_ports(2)) for member_id in (1, 2)},
        my_id=1,
        groups={1: frozenset({1, 2})},
        weights={1: 1, 2: 0},
        db_autocreate=True,
    )


@contextmanager
def full_disk() -> Iterator[None]:
    """Limit the size of files, so that a large write fails halfway, as on a full disk."""
    import resource  # Windows lacks this module.

    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (PREALLOCATE_BYTES + 100_000, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


async def serve_until_signal(supervisor: Supervisor) -> None:
    with trio.open_signal_receiver(STOP_SIGNAL) as signals:
        await serve(supervisor, signals)


async def write_forever(zk: coord.Client) -> None:
    while True:
        await zk.set("/a", bytes(50_000))


@pytest.mark.slow
@pytest.mark.posix("fills the disk with RLIMIT_FSIZE, which Windows lacks")
async def test_a_member_returns_when_its_disk_works_again(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    config = member(tmp_path)
    returning = Supervisor(config, backoff=Backoff(0.01, 0.02))

    def steps() -> list[str]:
        return [text for text in caplog.messages if "disk" in text]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve_until_signal, returning)
        async with coord.connect(f"{HOST}:{config.client_port}") as zk:
            await zk.create("/a", b"1")
            assert returning._server is not None
            old_state = weakref.ref(returning._server.replica.machine)
            with full_disk():
                with pytest.raises(coord.ConnectionLost):
                    await write_forever(zk)
                await until(lambda: len(steps()) == 2)
                assert old_state() is None, "the memory is needed for the new one"
            assert (await zk.get("/a"))[0] == bytes(50_000), "it keeps its data"
            assert len(steps()) == 3, steps()
        signal.raise_signal(STOP_SIGNAL)
    gc.unfreeze()


@pytest.mark.slow
@pytest.mark.parametrize(
    "reason", [RestartRequired("it was put back"), StorageDamaged(Path("log"), 0, "rot")]
)
async def test_a_member_that_only_needs_a_restart_restarts_at_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, reason: Exception
) -> None:
    async def fail() -> None:
        raise reason

    returning = Supervisor(member(tmp_path), backoff=Backoff(WAIT_SECONDS, WAIT_SECONDS))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(returning.run)
        await until(lambda: returning._has_served)
        first = returning._server
        assert first is not None
        first._nursery.start_soon(fail)
        await until(lambda: returning._server not in (None, first))
        nursery.cancel_scope.cancel()
    assert "this member is restarting" in caplog.messages
    gc.unfreeze()


@pytest.mark.slow
@pytest.mark.posix("renames the directory of a running server, which Windows refuses")
async def test_a_member_waits_for_a_disk_that_was_unmounted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    mounted, unmounted = tmp_path / "mounted", tmp_path / "unmounted"

    async def unmount() -> None:
        mounted.rename(unmounted)
        raise StorageFailed(mounted, "Input/output error")

    supervisor = Supervisor(member(mounted), backoff=Backoff(0.01, 0.02))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(supervisor.run)
        await until(lambda: supervisor.server and supervisor.server.has_recovered)
        await until(lambda: supervisor.server.replica.serving)
        supervisor.server._nursery.start_soon(unmount)
        await until(lambda: "the disk is still failing" in caplog.messages)
        unmounted.rename(mounted)
        await until(lambda: supervisor.server and supervisor.server.has_recovered)
        nursery.cancel_scope.cancel()
    gc.unfreeze()


async def test_signals_end_a_member_that_waits_for_its_disk(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    nowhere = member(IMPOSSIBLE_DIRECTORY)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve_until_signal, Supervisor(nowhere, backoff=Backoff(0.01, 0.02)))
        await until(lambda: "the disk is still failing" in caplog.messages)
        signal.raise_signal(STOP_SIGNAL)
    gc.unfreeze()


async def test_a_wrong_setting_ends_the_process(tmp_path: Path) -> None:
    (tmp_path / "coord").touch()
    with pytest.raises(BaseExceptionGroup) as caught:
        await Supervisor(member(tmp_path), backoff=Backoff(0.01, 0.02)).run()
    assert [type(error) for error in leaf_exceptions(caught.value)] == [StorageFailed]
