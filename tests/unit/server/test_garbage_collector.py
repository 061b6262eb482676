"""The tuned garbage collector scans only new objects, and serving creates no reference cycles."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import trio

from coord.config import Config
from coord.operating.hooks import server_with_hooks
from coord.server.disk.code_version import code_hash
from coord.server.garbage_collector import tuned_collector
from coord.server.server import Server
from coord.wire.records import CreateMode, CreateRequest, DeleteRequest, Op
from tests.support.rawclient import OPEN, Closed, RawClient, four_letters
from tests.support.waiting import until

CROWD = 100_000


class Thing:
    __slots__ = ("next",)

    def __init__(self) -> None:
        self.next: Thing | None = None


@contextmanager
def collections() -> Iterator[list[tuple[int, int]]]:
    """List each collection in the block, as (generation, number of objects that it looks at)."""
    found: list[tuple[int, int]] = []

    def note(phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            oldest = info["generation"]
            found.append((oldest, sum(len(gc.get_objects(young)) for young in range(oldest + 1))))

    gc.callbacks.append(note)
    try:
        yield found
    finally:
        gc.callbacks.remove(note)


@pytest.mark.slow
def test_little_is_collected_during_and_after_loading() -> None:
    before = gc.get_threshold(), list(gc.callbacks)
    with tuned_collector() as loaded:
        with collections() as found:
            things = [Thing() for _ in range(CROWD)]
        assert found == []
        loaded()
        frozen = gc.get_freeze_count()
        assert frozen >= CROWD
        with collections() as found:
            things += [Thing() for _ in range(CROWD)]
        assert gc.get_freeze_count() > frozen + CROWD / 2, "what outlived a full collection is left alone"
        assert len([one for generation, one in found if generation == 2]) >= 2
        assert max(objects for _, objects in found) < CROWD / 2, found
    assert (gc.get_threshold(), gc.callbacks) == before
    assert gc.isenabled()
    gc.unfreeze()


def test_a_cycle_that_falls_apart_while_it_is_young_is_found() -> None:
    with tuned_collector() as loaded:
        loaded()
        collected_before = sum(stats["collected"] for stats in gc.get_stats())
        for _ in range(CROWD):
            thing = Thing()
            thing.next = thing
        assert sum(stats["collected"] for stats in gc.get_stats()) - collected_before > CROWD / 2
    gc.unfreeze()


def serve_somebody(port: int) -> None:
    """Send everything that a client may send, and some things that it should not."""
    with RawClient.open(port) as zk, RawClient.open(port) as other:
        zk.create("/a", b"1")
        other.get("/a", watch=True)
        other.exists("/b", watch=True)
        other.children("/", watch=True)
        for number in range(30):
            zk.set("/a", b"%d" % number)
        zk.create("/mine", b"", CreateMode.EPHEMERAL)
        for reply in (zk.create("/a"), zk.get("/nothing"), zk.set("/a", b"", 99), zk.delete("/nothing")):
            assert reply.err
        create = CreateRequest("/m", b"", OPEN, 0)
        for last in ("/nothing", "/m"):
            zk.multi((Op.CREATE, create), (Op.DELETE, DeleteRequest(last, -1)))
        zk.path(Op.SYNC, "/")
        zk.delete("/a")
        zk.end_session()
        other.send_bytes(b"\xff\xff\xff\xff")
    with RawClient.open(port, session=other.session) as other:
        other.end_session()
    with RawClient(port) as outsider:
        outsider.send_bytes(b"GET / HTTP")
    four_letters(port, b"mntr")
    with RawClient.open(port, timeout_ms=100) as silent, suppress(Closed, OSError):  # it may be over already
        silent.create("/left", b"", CreateMode.EPHEMERAL)


@pytest.mark.slow
async def test_serving_makes_no_cycles(tmp_path: Path) -> None:
    config = Config(
        client_port=0,
        client_port_address="127.0.0.1",
        max_client_cnxns=0,
        tick_time_ms=50,
        max_session_timeout_ms=60_000,
        data_dir=tmp_path,
        snap_count=100,
    )
    async with trio.open_nursery() as nursery:
        server: Server = await nursery.start(server_with_hooks(config).run)
        await serve(server, 2)  # what is made once, when a thing is first used, does not count
        code_hash()
        gc.collect()
        gc.disable()
        gc.set_debug(gc.DEBUG_SAVEALL)
        try:
            await serve(server, 5)
            gc.collect()
            assert gc.garbage == []
        finally:
            gc.set_debug(0)
            gc.garbage.clear()
            gc.enable()
        nursery.cancel_scope.cancel()


async def serve(server: Server, rounds: int) -> None:
    """Return when all clients are gone, including the silent ones."""
    for _ in range(rounds):
        await trio.to_thread.run_sync(serve_somebody, server.port)
    await until(lambda: not (server.replica.clients.connections or server.replica.machine.sessions.timeouts))
