"""The commands and the console need few round trips for many small subtrees."""

from __future__ import annotations

import json
from collections import Counter

import pytest
import trio

import coord
from coord import ACL, OPEN_ACL, READ_ACL, Id, Perms
from coord.cli.subtree_commands import export_subtree, tree
from coord.console.deletions import delete
from coord.console.search import search
from coord.console.streaming import Progress
from coord.testing import embedded_server
from coord.tools.subtrees.acl_changes import set_all_acls
from coord.tools.subtrees.commands import delete_all, list_all
from coord.tools.subtrees.export_format import Writer
from coord.tools.subtrees.exporter import Exporter
from coord.tools.subtrees.importer import ImportFile, import_subtree
from tests.integration.cli.recorder import Recorder
from tests.support.latency import distant_clients
from tests.support.subtrees import create_all

ROUND_TRIP = 0.1
SHAPES = {
    "chains": ("", "/partitions", "/partitions/0", "/partitions/0/state"),
    "sequential leaves": ("", "/0000000000", "/0000000001", "/0000000002"),
}


async def discard(output):
    pass


async def export(zk):
    await Exporter(zk, Writer("cbor", "/a"), with_ephemerals=False).run("/a", discard, lambda count: None)


COMMANDS = {
    "ls -R": lambda zk: list_all(zk, Recorder(), "/a"),
    "tree": lambda zk: tree(zk, Recorder(), "/a"),
    "export": export,
    "deleteall": lambda zk: delete_all(zk, Recorder(), "/a"),
    "setAcl -R": lambda zk: set_all_acls(zk, Recorder(), "/a", list(OPEN_ACL)),
    "console search": lambda zk: search(zk, {"below": "/a", "text": "absent"}, discard),
    "console delete": lambda zk: delete(zk, {"path": "/a", "zxid": 2**62}, Progress()),
}


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize(("subtrees", "limit"), [(250, 20), pytest.param(5000, 100, marks=pytest.mark.slow)])
async def test_the_round_trips_of_a_command(autojump_clock, subtrees, limit, shape, command):
    async with distant_clients(1, ROUND_TRIP) as (zk,):
        await create_all(zk, ["/a", *(f"/a/{n}{end}" for n in range(subtrees) for end in SHAPES[shape])])
        began = trio.current_time()
        await COMMANDS[command](zk)
        assert (trio.current_time() - began) / ROUND_TRIP <= limit


async def test_an_export_reads_large_znodes_after_small_ones_in_small_batches(autojump_clock):
    counts_by_time = Counter()

    def advance(count):
        counts_by_time[trio.current_time()] += count

    async with distant_clients(1, ROUND_TRIP) as (zk,):
        await create_all(zk, ["/a", *(f"/a/{number:03}" for number in range(500))])
        for number in range(40):
            await zk.create(f"/a/large{number}", bytes(500_000))
        await Exporter(zk, Writer("cbor", "/a"), with_ephemerals=False).run("/a", discard, advance)
    assert list(counts_by_time.values()) == [516, 15, 10]


@pytest.mark.parametrize("is_recreated", [False, True])
async def test_an_export_never_pairs_new_data_with_an_old_acl(autojump_clock, is_recreated):
    chunks = []

    async def write(chunk):
        if not chunks and is_recreated:
            await zk.delete("/a/z")
            await zk.create("/a/z", b"secret", acl=READ_ACL)
        elif not chunks:
            await zk.set_acl("/a/z", [ACL(Perms.READ | Perms.WRITE, Id("world", "anyone"))])
            await zk.set("/a/z", b"secret")
        chunks.append(chunk)

    async with distant_clients(1, ROUND_TRIP) as (zk,):
        await create_all(zk, ["/a", "/a/z"])
        for number in range(20):
            await zk.create(f"/a/large{number}", bytes(300_000))
        await Exporter(zk, Writer("json", "/a"), with_ephemerals=False).run("/a", write, lambda count: None)
    (line,) = (line for line in b"".join(chunks).splitlines() if b"secret" in line)
    assert [entry["perms"] for entry in json.loads(line)["acl"]] == ["r" if is_recreated else "rw"]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["ls -R", "export", "deleteall"])
async def test_a_command_finishes_on_a_server_with_a_low_limit_for_requests(autojump_clock, command):
    parents = [f"/a/{number:036}" for number in range(30)]
    async with embedded_server(jute_maxbuffer=16384) as server, coord.connect(server.connect_string) as zk:
        for path in ["/a", *parents, *(f"{parent}/{number}" for parent in parents for number in range(30))]:
            await zk.create(path)
        with trio.fail_after(60):
            await COMMANDS[command](zk)


async def test_an_import_pipelines_large_znodes(autojump_clock, tmp_path):
    file = str(tmp_path / "export")
    async with distant_clients(1, ROUND_TRIP) as (zk,):
        for number in range(20):
            await zk.create(f"/a/{number}", bytes(300_000), make_parents=True)
        await export_subtree(zk, Recorder(), "/a", file=file, form="cbor")
        source = ImportFile(file)
        await source.check()
        began = trio.current_time()
        await import_subtree(zk, Recorder(), source, "/copy")
        assert (trio.current_time() - began) / ROUND_TRIP <= 10
