"""The web console's handlers that copy and move subtrees, which is not atomic.

A copy goes through a temporary file in the format of `coord export`, so a subtree may be larger than memory.
It never overwrites a znode.

A move is two requests: `copy`, and then `delete_originals`. The browser therefore knows which path has all
the data, even if it loses the connection. An original is deleted only if its copy has equal data and an equal
ACL, so both requests can be repeated after any interruption.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import trio
from starlette.requests import Request
from starlette.responses import Response

from coord import ACL, Client, CoordError, NoAuth, NodeExists, NoNode, NotEmpty
from coord.console.arguments import get_bool, get_str, get_zxid, invalid_argument
from coord.console.deletions import Copy, Deletion, missing_permission
from coord.console.endpoints import Console, Endpoint
from coord.console.errors import ApiError
from coord.console.listings import Listing, ephemerals_in, list_subtrees
from coord.console.streaming import Progress
from coord.console.subtrees import check_file
from coord.console.writes import Fields, check_not_recreated
from coord.tools.subtrees.commands import check_deletable
from coord.tools.subtrees.export_format import Writer
from coord.tools.subtrees.exporter import READ_BATCH_BYTES, Exporter, is_hidden
from coord.tools.subtrees.importer import ImportFile, OnConflict, import_subtree, rebased
from coord.tools.subtrees.temporary_acls import is_temporary
from coord.tools.subtrees.walk import batches, for_each, read_data
from coord.wire.paths import parent_of

MOVED_MAX: Final = 200_000
"""The maximum number of znodes in one move, because their versions are kept in memory."""


class Content(NamedTuple):
    data: bytes
    acl: frozenset[ACL]
    version: int


def copy_endpoint(console: Console) -> Endpoint:
    async def respond(request: Request) -> Response:
        work = partial(copy, secret=console.import_secret_of(request))
        return await console.long_write_endpoint(work)(request)

    return respond


async def copy(zk: Client, fields: Fields, progress: Progress, *, secret: bytes) -> None:
    """Copy the subtree at `path` to the path `to`, and create missing parents. `czxid` identifies the znode
    that the user chose. If `move` is true, nothing is copied unless the originals can be deleted.

    The target must not exist, unless `resume` is true. Then only the missing znodes are copied, after all
    others were found to be equal to their originals. As in an import, `secret` lets the user resume below
    restricted parents.
    """
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    resumes = get_bool(fields, "resume")
    await _check_paths(zk, fields, may_exist=resumes)
    if get_bool(fields, "move"):
        originals = await _list_originals(zk, path, progress)
        await _check_may_delete(zk, list(originals))
    elif resumes:
        originals = await _list_subtree(zk, path, progress)
    if resumes:
        await _find_equal_copies(zk, originals, path, target, progress, is_finished=False)
    with TemporaryDirectory(prefix="coord-") as directory:
        file = Path(directory) / "copied"
        await _export_to_file(zk, path, file, progress)
        source = ImportFile(str(file))
        await check_file(source, progress)
        mode: OnConflict = "skip" if resumes else "fail"
        await import_subtree(zk, progress, source, target, on_conflict=mode, secret=secret, make_parents=True)


async def delete_originals(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the subtree at `path`, if each of its znodes has an equal copy below `to`."""
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    await _check_paths(zk, fields, may_exist=True)
    originals = await _list_originals(zk, path, progress)
    copies = await _find_equal_copies(zk, originals, path, target, progress, is_finished=True)
    for original in originals:
        if original not in copies and await zk.exists(original) is not None:
            raise ApiError(409, "changed", f"{original} has no copy at {rebased(original, path, target)}")
    copied = {original: originals[original] for original in copies}
    await Deletion(zk, copied, copies).run(progress, "deleting the originals")


async def _check_paths(zk: Client, fields: Fields, *, may_exist: bool) -> None:
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    if _is_in_subtree(target, path):
        raise invalid_argument("to", f"a path outside {path}")
    await check_not_recreated(zk, path, get_zxid(fields, "czxid"))
    if await zk.exists(target) is None:
        return
    if _is_in_subtree(path, target):  # one original could be taken for the copy of another
        raise NodeExists(path=target)
    if not may_exist:
        raise ApiError(409, "target_exists", f"{target} already exists")


def _is_in_subtree(path: str, root: str) -> bool:
    return f"{path}/".startswith(f"{root.rstrip('/')}/")


async def _export_to_file(zk: Client, path: str, file: Path, progress: Progress) -> None:
    exporter = Exporter(zk, Writer("cbor", path), with_ephemerals=False)
    async with await trio.open_file(file, "wb") as stream:
        with progress.progress("reading") as advance:
            await exporter.run(path, stream.write, advance)
    if exporter.hidden_acls:
        raise _hidden_acl_error()
    if exporter.skipped_ephemerals:
        progress.notes.append(f"ephemeral znodes skipped: {exporter.skipped_ephemerals}")


def _hidden_acl_error() -> ApiError:
    message = "copying these ACLs requires admin permission, because the server hides their password hashes"
    return ApiError(403, "no_auth", message)


async def _list_subtree(zk: Client, path: str, progress: Progress, limit: float = math.inf) -> Listing:
    with progress.progress("finding") as advance:
        listing = await list_subtrees(zk, [path], "copy", advance, limit=limit)
    if not listing:
        raise NoNode(path=path)
    return listing


async def _list_originals(zk: Client, path: str, progress: Progress) -> Listing:
    """List a subtree that is to be moved. Raises `ApiError` for an ephemeral znode, because the program that
    owns it would not find it after the move."""
    check_deletable(zk, path, "move")
    originals = await _list_subtree(zk, path, progress, MOVED_MAX)
    if ephemerals := ephemerals_in(originals):
        message = f"cannot move {ephemerals[0]}: it is ephemeral and belongs to a session"
        raise ApiError(409, "ephemeral", message)
    if len(originals) > MOVED_MAX:
        raise ApiError(413, "too_large", f"cannot move more than {MOVED_MAX:,} znodes; copy, then delete")
    return originals


async def _check_may_delete(zk: Client, paths: Sequence[str]) -> None:
    """Raise `ApiError` unless the user may delete these znodes. The parent's ACL decides, so one child of
    each parent is tested."""
    child_by_parent = {parent_of(path): path for path in paths}
    for batch in batches(child_by_parent.values(), size=len):
        for path, error in zip(batch, await for_each(batch, partial(_test_deletion, zk)), strict=True):
            if isinstance(error, NoAuth):
                message = f"nothing was moved, because {missing_permission(path)}; change its ACL first"
                raise ApiError(403, "no_auth", message)
            if error is not None:
                raise error


async def _test_deletion(zk: Client, path: str) -> None:
    """Raise `NoAuth` if the user may not delete the znode. Only the server can evaluate every kind of ACL, so
    this sends a transaction that cannot succeed: it deletes the znode twice."""
    transaction = zk.transaction()
    transaction.delete(path)
    transaction.delete(path)
    with suppress(NoNode, NotEmpty):
        await transaction.commit()


async def _find_equal_copies(
    zk: Client, originals: Listing, root: str, target: str, progress: Progress, *, is_finished: bool
) -> dict[str, Copy]:
    """Return the copies that exist, by the paths of their originals. Raises `ApiError` if one differs.
    Until the copy `is_finished`, it may have the temporary ACL entries of an import."""
    copies: dict[str, Copy] = {}
    with progress.progress("comparing", len(originals)) as advance:
        for batch in batches(originals, size=lambda path: originals[path].size, max_bytes=READ_BATCH_BYTES):
            targets = {path: rebased(path, root, target) for path in batch}
            contents = await _read_contents(zk, [*batch, *targets.values()], with_temporary=is_finished)
            for path, copy_path in targets.items():
                if path in contents and copy_path in contents:
                    _check_equal(path, contents[path], copy_path, contents[copy_path])
                    copies[path] = Copy(copy_path, contents[copy_path].version)
            advance(len(batch))
    return copies


def _check_equal(path: str, original: Content, copy_path: str, copied: Content) -> None:
    if any(map(is_hidden, original.acl | copied.acl)):
        raise _hidden_acl_error()
    if original.data != copied.data:
        difference = "data"
    elif original.acl != copied.acl:
        difference = "ACLs"
    else:
        return
    message = f"{path} and {copy_path} have different {difference}. Make them equal before you continue"
    raise ApiError(409, "different", message)


async def _read_contents(zk: Client, paths: Sequence[str], *, with_temporary: bool) -> dict[str, Content]:
    """Return the content of each of the znodes that exists."""
    contents: dict[str, Content] = {}
    nodes = await read_data(zk, paths)
    acls = await for_each(paths, zk.get_acl)
    for path, node, acl in zip(paths, nodes, acls, strict=True):
        if isinstance(node, NoNode) or isinstance(acl, NoNode):
            continue
        if isinstance(node, CoordError):
            raise type(node)(path=path, operation="copy")
        if isinstance(acl, CoordError):
            raise acl
        data, stat = node
        entries = frozenset(entry for entry in acl[0] if with_temporary or not is_temporary(entry))
        contents[path] = Content(data, entries, stat.version)
    return contents
