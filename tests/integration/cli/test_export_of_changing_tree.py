"""An export of a tree that changes during the walk can be imported, and exposes no data."""

from __future__ import annotations

import io
from contextlib import asynccontextmanager
from functools import partial
from random import Random

import pytest
import trio

import coord
from coord import OPEN_ACL, READ_ACL, NoNode
from coord.testing import embedded_server
from coord.tools.subtrees.export_format import Reader, Writer
from coord.tools.subtrees.exporter import Exporter
from coord.tools.subtrees.importer import ImportFile, import_subtree
from tests.integration.cli.recorder import Recorder
from tests.support.forwarding import HOST, listen
from tests.support.latency import forward_with_delay
from tests.support.small_constants import seeds, small_constants
from tests.support.subtrees import create_all

ROUND_TRIP = 1
PRIVATE = [*OPEN_ACL, *READ_ACL]
"""This stands for a protected znode's ACL, although every client may still use the znode."""


@asynccontextmanager
async def near_and_far():
    """Yield a client whose requests take no time, and one whose requests take `ROUND_TRIP`."""

    async def serve(stream):
        await forward_with_delay(stream, partial(trio.open_tcp_stream, HOST, server.port), lambda: 0.5)

    async with embedded_server() as server, trio.open_nursery() as nursery:
        hosts = f"{HOST}:{await listen(nursery, serve)}"
        async with coord.connect(server.connect_string) as near, coord.connect(hosts, timeout=30) as far:
            yield near, far
        nursery.cancel_scope.cancel()


async def export_during(zk, change):
    """Export /a, and await `change` during each round trip, after the server has answered."""
    file = io.BytesIO()

    async def write(chunk):
        file.write(chunk)

    async def keep_changing():
        await trio.sleep(0.75 * ROUND_TRIP)
        while True:
            deadline = trio.current_time() + ROUND_TRIP
            with trio.CancelScope(shield=True):
                await change()
            await trio.sleep_until(deadline)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_changing)
        try:
            with trio.fail_after(1000 * ROUND_TRIP):
                await Exporter(zk, Writer("json", "/a"), with_ephemerals=False).run(
                    "/a", write, lambda n: None
                )
        except NoNode:
            return None
        finally:
            nursery.cancel_scope.cancel()
    return file.getvalue()


def znodes_in(export):
    return list(Reader(io.BufferedReader(io.BytesIO(export))).znodes())


async def change_branch(zk, random, top):
    """Delete or create a branch, or toggle a secret. A secret exists only under the ACL `PRIVATE`."""
    leaf = f"{top}/b/c"
    if not await zk.exists(top):
        await zk.create(leaf, make_parents=True)
    elif not await zk.exists(leaf) or random.random() < 0.5:
        await zk.delete_recursive(top)
        if random.random() < 0.2:
            await zk.create(top, ephemeral=True)
    elif (await zk.get(leaf))[0]:
        await zk.set(leaf, b"")
        await zk.set_acl(leaf, OPEN_ACL)
    else:
        await zk.set_acl(leaf, PRIVATE)
        await zk.set(leaf, b"secret")


@pytest.mark.small_constants
@pytest.mark.parametrize("seed", seeds(usual=6, nightly=300))
async def test_the_export_of_a_changing_tree_can_be_imported(autojump_clock, tmp_path, seed):
    random = Random(seed)
    stable = ["/a", *(f"/a/{number}" for number in range(8)), *(f"/a/{number}/z" for number in range(8))]
    tops = [f"/a/{number % 8}/top{number}" for number in range(24)]

    async def change():
        for top in random.sample(tops, 16):
            await change_branch(near, random, top)

    with small_constants(seed):
        async with near_and_far() as (near, far):
            await create_all(near, [*stable, *(top + end for top in tops for end in ("", "/b", "/b/c"))])
            export = await export_during(far, change)
            (tmp_path / "export").write_bytes(export)
            await import_subtree(near, Recorder(), ImportFile(str(tmp_path / "export")), "/copy")
            znodes = znodes_in(export)
            assert await near.count_descendants("/copy") == len(znodes) - 1
    assert {znode.path for znode in znodes} >= set(stable)
    assert all(list(znode.acl) == PRIVATE for znode in znodes if znode.data)


@pytest.mark.parametrize("phase", [0, 1])
async def test_an_export_ends_although_an_acl_changes_in_every_round_trip(autojump_clock, phase):
    async def toggle():
        if (await near.get("/a"))[0]:
            await near.set("/a", b"")
            await near.set_acl("/a", OPEN_ACL)
        else:
            await near.set_acl("/a", PRIVATE)
            await near.set("/a", b"secret")

    async with near_and_far() as (near, far):
        await near.create("/a")
        for _ in range(phase):
            await toggle()
        (znode,) = znodes_in(await export_during(far, toggle))
    assert (znode.data, list(znode.acl)) in [(b"", list(OPEN_ACL)), (b"secret", PRIVATE)]


@pytest.mark.parametrize("round_trips", [1, 2])
async def test_an_export_fails_if_its_top_is_deleted_after_the_listing(autojump_clock, round_trips):
    countdown = iter(range(round_trips - 1, -1000, -1))

    async def delete():
        if next(countdown) == 0:
            await near.delete("/a")

    async with near_and_far() as (near, far):
        await near.create("/a")
        assert await export_during(far, delete) is None


async def test_the_export_of_an_ephemeral_top_is_empty(autojump_clock):
    async with near_and_far() as (near, far):
        await near.create("/a", ephemeral=True)
        assert znodes_in(await export_during(far, trio.lowlevel.checkpoint)) == []
