"""The recursive commands ``ls -R``, ``deleteall`` and ``setAcl -R``.

They are not atomic: they skip znodes that other clients delete in the meantime. Each command lists the
subtree with a `Walk`, sends its changes in batches, and reports its progress.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from coord import (
    OPEN_ACL,
    READ_ACL,
    BadArguments,
    Client,
    ConnectionLost,
    CoordError,
    NoAuth,
    NoNode,
    NotEmpty,
    RequestFailed,
    Stat,
)
from coord.client.retry import idempotent
from coord.tools.command_io import Output
from coord.tools.results import PathResult, StatResult
from coord.tools.subtrees.walk import BATCH_SIZE, Pipeline, Walk, batches, for_each
from coord.wire.records import ACL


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
    server_path = (zk.chroot + path).removesuffix("/")
    return server_path in ("", "/zookeeper", "/zookeeper/quota", _CONFIG_PATH)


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


async def set_all_acls(
    zk: Client,
    out: Output,
    path: str,
    acl: list[ACL],
    *,
    version: int = -1,
    top_version: int | None = None,
    with_stat: bool = False,
    force: bool = False,
) -> None:
    """Set the ACL of every znode in the subtree at `path`.

    The whole subtree is listed first, because the new ACL may forbid listing it. If `top_version` is given,
    nothing changes unless the ACL of `path` has this version. If `path` is the server's root and any znode
    has a custom ACL, this raises `BadArguments`, unless `force` is true.
    """
    all_paths = await find_all(zk, out, path, "setAcl")
    if path == "/" and not zk.chroot and not force:
        await _reject_custom_acls(zk, out, all_paths, acl)
    if top_version is not None:
        await zk.set_acl(all_paths.pop(0), acl, version=top_version)

    async def set_acl(znode_path: str) -> Stat | None:
        try:
            return await zk.set_acl(znode_path, acl, version=version)
        except NoNode:
            return None

    with out.progress("setting ACLs", len(all_paths)) as advance:
        for paths in batches(all_paths, size=len):
            for znode_path, result in zip(paths, await for_each(paths, set_acl), strict=True):
                if isinstance(result, CoordError):
                    raise result
                advance(1)
                if with_stat and result is not None:
                    out(StatResult(znode_path, result))
            await out.drain()


_CONFIG_PATH = "/zookeeper/config"
"""This znode has `READ_ACL` in a new ensemble, which does not count as a custom ACL."""


async def _reject_custom_acls(zk: Client, out: Output, paths: Sequence[str], acl: Sequence[ACL]) -> None:
    """Raise `BadArguments` if ``setAcl -R /`` would irreversibly overwrite an ACL that someone has chosen."""
    root, _ = await zk.get_acl("/")
    usual = [set(acl), set(OPEN_ACL), set(root)]  # an earlier `setAcl -R /` left the root's ACL everywhere
    custom: list[str] = []
    with out.progress("reading ACLs", len(paths)) as advance:
        for batch in batches(paths, size=len):
            custom += _with_custom_acl(batch, await for_each(batch, zk.get_acl), usual)
            advance(len(batch))
    if custom:
        raise BadArguments(
            f"znodes with a custom ACL: {len(custom)}, such as {custom[0]}; use --force to overwrite their "
            "ACLs permanently",
            path="/",
            operation="setAcl",
        )


def _with_custom_acl(
    paths: Sequence[str],
    results: Sequence[tuple[Sequence[ACL], object] | CoordError],
    usual: Sequence[set[ACL]],
) -> Iterator[str]:
    """Yield the paths whose ACL is unreadable or not among the `usual` ones. `results` are from getACL."""
    for path, result in zip(paths, results, strict=True):
        if isinstance(result, NoAuth):
            yield path
        elif isinstance(result, CoordError):
            if not isinstance(result, NoNode):
                raise result
        elif set(result[0]) not in usual and (path, set(result[0])) != (_CONFIG_PATH, set(READ_ACL)):
            yield path
