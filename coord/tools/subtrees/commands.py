"""The recursive commands ``ls -R`` and ``deleteall``.

They are not atomic: they skip znodes that other clients delete in the meantime. Each command lists the
subtree with a `Walk`, sends its changes in batches, and reports its progress.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from coord import BadArguments, Client, ConnectionLost, NoNode, NotEmpty, RequestFailed
from coord.client.retry import idempotent
from coord.tools.command_io import Output
from coord.tools.results import PathResult
from coord.tools.subtrees.walk import BATCH_SIZE, Pipeline, Walk, batches
from coord.wire.paths import BUILT_IN, ROOT


async def list_all(zk: Client, out: Output, path: str) -> None:
    """Print all paths of the subtree, parents first."""
    walk = Walk(zk, path, "ls")
    with out.progress("listing") as advance:
        while paths := await walk.next():
            for znode_path in paths:
                out(PathResult(znode_path))
            advance(len(paths))
            await out.drain()


async def delete_all(zk: Client, out: Output, path: str, *, batch: int = BATCH_SIZE) -> None:
    """Delete the subtree at `path`, with `batch` znodes in each transaction.

    Znodes that other clients create in the meantime are deleted, too. Deletions are retried after a
    connection loss. Raises `NoNode` if the znode does not exist, `NoAuth`, and `BadArguments` for a
    built-in znode.
    """
    check_deletable(zk, path, "deleteall")
    all_paths = await find_all(zk, out, path, "deleteall")
    with out.progress("deleting", len(all_paths)) as advance:
        async with Pipeline() as pipeline:
            for paths in batches(reversed(all_paths), size=len, count=batch):
                await pipeline.submit(partial(delete_batch, zk, paths, advance))


def is_built_in(zk: Client, path: str) -> bool:
    """Whether the znode is one that every server has, and refuses to delete."""
    server_path = (zk.chroot + path).removesuffix("/") or ROOT
    return server_path in BUILT_IN


def check_deletable(zk: Client, path: str, operation: str) -> None:
    """Raise `BadArguments` for a built-in znode. The server would refuse only after its descendants, such as
    all quotas, were deleted."""
    if is_built_in(zk, path):
        subject = "the root" if path == "/" else "the server's own znode"
        raise BadArguments(f"{subject} cannot be deleted", path=path, operation=operation)


async def find_all(zk: Client, out: Output, path: str, operation: str, *, limit: float = inf) -> list[str]:
    """Return the subtree's paths, parents first. The list ends early once it has more than `limit` paths."""
    walk = Walk(zk, path, operation)
    all_paths: list[str] = []
    with out.progress("finding") as advance:
        while len(all_paths) <= limit and (paths := await walk.next()):
            all_paths += paths
            advance(len(paths))
    return all_paths


async def delete_batch(zk: Client, paths: Sequence[str], advance: Callable[[int], object]) -> None:
    """Delete the znodes in one transaction. If that fails, or its reply is lost, delete them one by one."""
    if len(paths) > 1:
        transaction = zk.transaction()
        for path in paths:
            transaction.delete(path)
        try:
            await transaction.commit()
        except (RequestFailed, ConnectionLost):
            pass
        else:
            advance(len(paths))
            return
    for path in paths:
        await _delete_one(zk, path)
        advance(1)


@idempotent(new_session=False)
async def _delete_one(zk: Client, path: str) -> None:
    """Delete the znode, including any descendants that other clients have created since it was listed."""
    with suppress(NoNode):  # after a lost reply, the znode may already be deleted
        try:
            await zk.delete(path)
        except NotEmpty:
            await zk.delete_recursive(path)
