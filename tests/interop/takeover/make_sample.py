"""Makes a sample of ZooKeeper's files, for `test_samples`::

    python -m tests.interop.takeover.make_sample 3.9.6 '/directory/with/its/jars/*' [gz|snappy]

A server writes snapshots all the time while clients change znodes, and is killed at the end. The sample is
its directory `version-2`, with what a client saw of each znode last (``contents.json``).
"""

from __future__ import annotations

import base64
import json
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import trio

import coord
from tests.interop.takeover.zookeeper_process import ZooKeeperProcess
from tests.support.servers import Implementation

SAMPLES = Path(__file__).parents[2] / "unit" / "takeover" / "samples"
WRITERS, ROUNDS = 4, 60


async def write(zk: coord.Client, writer: int) -> None:
    """Create, change and delete znodes, so that every snapshot is fuzzy."""
    for number in range(ROUNDS):
        path = f"/busy/{writer}-{number % 7}"
        if await zk.exists(path) is None:
            await zk.create(path, str(number).encode())
            await zk.create("/busy/n-", sequential=True)
        elif number % 3:
            await zk.set(path, str(number).encode())
            others = coord.ACL(coord.Perms.READ, coord.Id("digest", f"{number}:x"))
            await zk.set_acl(path, [*coord.OPEN_ACL, others])
        else:
            await zk.delete(path)


async def make_special(zk: coord.Client, version: tuple[int, ...]) -> None:
    await zk.create("/kinds", None)
    await zk.create("/kinds/mine", b"x", ephemeral=True)
    if version >= (3, 5):
        await zk.create("/kinds/container", container=True)
        await zk.create("/kinds/ttl", ttl=1e6)
    async with zk.transaction() as all_or_nothing:
        all_or_nothing.create("/kinds/a", b"1")
        all_or_nothing.create("/kinds/a/b", b"2")
        all_or_nothing.set("/kinds/a", b"3")
    try:
        async with zk.transaction() as refused:
            refused.create("/kinds/never")
            refused.check("/kinds", version=99)
    except coord.BadVersion:
        pass


async def contents(zk: coord.Client, path: str = "/") -> dict[str, Any]:
    data, stat = await zk.get(path)
    found = {path: {"data": base64.b64encode(data or b"").decode(), "stat": list(stat)}}
    for name in await zk.children(path):
        found |= await contents(zk, f"{path.rstrip('/')}/{name}")
    return found


async def fill(server: ZooKeeperProcess, version: tuple[int, ...]) -> dict[str, Any]:
    async with coord.connect(server.hosts, timeout=30) as zk:
        async with coord.connect(server.hosts) as gone:
            await gone.create("/gone", ephemeral=True)
        await zk.create("/busy")
        await make_special(zk, version)
        async with trio.open_nursery() as nursery:
            for writer in range(WRITERS):
                nursery.start_soon(write, zk, writer)
        found = {"session": zk.session.id, "znodes": await contents(zk)}
        server.kill()
        return found


def main(version: str, classpath: str, compression: str = "") -> None:
    with tempfile.TemporaryDirectory() as directory:
        server = ZooKeeperProcess(
            Path(directory),
            {"snapCount": "40"},
            implementation=Implementation.ZOOKEEPER,
            properties={
                "snapCount": "40",
                "preAllocSize": "16",
                "extendedTypesEnabled": "true",
                "snapshot.compression.method": compression,
            },
        )
        server.classpath = classpath
        server.start()
        found = trio.run(fill, server, tuple(map(int, version.split("."))))
        data = Path(directory) / "data"
        (data / "contents.json").write_text(json.dumps(found))
        name = "-".join(filter(None, (version, compression)))
        with tarfile.open(SAMPLES / f"{name}.tar.xz", "w:xz") as archive:
            for part in ("version-2", "contents.json"):
                archive.add(data / part, part)


if __name__ == "__main__":
    main(*sys.argv[1:])
