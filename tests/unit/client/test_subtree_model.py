"""The client's compound operations and the subtree commands against a dict, with small constants."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from random import Random

import pytest
import trio

import coord
from coord import ACL, OPEN_ACL, READ_ACL
from coord.client.compound_operations import get_many, stat_many
from coord.testing import embedded_server
from coord.tools.subtrees.acl_changes import set_all_acls
from coord.tools.subtrees.commands import delete_all, list_all
from coord.tools.subtrees.export_format import Writer
from coord.tools.subtrees.exporter import Exporter
from coord.tools.subtrees.importer import ImportFile, import_subtree
from tests.integration.cli.recorder import Recorder
from tests.support.small_constants import seeds, small_constants

Model = dict[str, tuple[bytes, list[ACL]]]
"""Maps each path to its data and ACL. A parent precedes its children."""

ROOT, COPY = "/tree", "/copy"
ACLS = [list(OPEN_ACL), [*OPEN_ACL, *READ_ACL]]


def random_tree(random: Random) -> Model:
    """Return a tree with both wide and deep parts."""
    model: Model = {ROOT: (b"", ACLS[0])}
    for number in range(random.randrange(60)):
        paths = list(model)
        parent = random.choice([ROOT, paths[-1], random.choice(paths)])
        name = random.choice(["a", "a-", "é", "long" * 10])
        data = random.randbytes(random.choice([0, 5, 200]))
        model[f"{parent}/{name}{number}"] = data, random.choice(ACLS)
    return model


async def read_singly(zk: coord.Client, path: str) -> Model:
    """Read a subtree with the simplest requests."""
    data, _ = await zk.get(path)
    acl, _ = await zk.get_acl(path)
    model = {path: (data or b"", acl)}
    for name in await zk.children(path):
        model |= await read_singly(zk, f"{path}/{name}")
    return model


async def check_reads(zk: coord.Client, model: Model) -> None:
    paths = [*model, "/missing"]
    contents = [data for data, _ in model.values()]
    assert [node and node.data for node in await get_many(zk, paths)] == [*contents, None]
    assert await stat_many(zk, paths) == [await zk.exists(path) for path in paths]
    assert await zk.count_descendants(ROOT) == len(model) - 1
    paged = [f"{ROOT}/{name}" async for page in zk.children_pages(ROOT, size=3) for name in page]
    assert paged == [path for path in model if path.count("/") == 2]
    listing = Recorder()
    await list_all(zk, listing, ROOT)
    assert sorted(listing.lines) == sorted(model)


async def copy_tree(zk: coord.Client, file: Path, random: Random) -> None:
    """Export `ROOT`, and import it as `COPY`."""
    chunks: list[bytes] = []

    async def write(chunk: bytes) -> None:
        chunks.append(chunk)

    writer = Writer(random.choice(["cbor", "json"]), ROOT)
    await Exporter(zk, writer, with_ephemerals=False).run(ROOT, write, lambda count: None)
    await trio.Path(file).write_bytes(b"".join(chunks))
    with closing(ImportFile(str(file))) as source:
        await source.check()
        await import_subtree(zk, Recorder(), source, COPY)


@pytest.mark.small_constants
@pytest.mark.parametrize("seed", seeds(usual=4, nightly=1000))
async def test_subtree_operations_match_the_model(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    model = random_tree(random)
    with small_constants(seed):
        async with embedded_server() as server, coord.connect(server.connect_string) as zk:
            for path, (data, acl) in model.items():
                await zk.create(path, data, acl=acl)
            await check_reads(zk, model)

            await copy_tree(zk, tmp_path / "export", random)
            copied = {COPY + path.removeprefix(ROOT): znode for path, znode in model.items()}
            assert await read_singly(zk, COPY) == copied

            await set_all_acls(zk, Recorder(), ROOT, ACLS[1])
            assert await read_singly(zk, ROOT) == {path: (data, ACLS[1]) for path, (data, _) in model.items()}

            await delete_all(zk, Recorder(), ROOT)
            await zk.delete_recursive(COPY)
            assert await zk.children("/") == ["zookeeper"]
