"""The web console's handlers that copy and move subtrees, which is not atomic.

A copy goes through a temporary file in the format of `coord export`, so a subtree may be larger than memory.
It never overwrites a znode.

A move is two requests: `copy`, and then `delete_originals`. The browser therefore knows which path has all
the data, even if it loses the connection. An original is deleted only if its copy has equal data, an equal
ACL and the same kind, so both requests can be repeated after any interruption.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import trio
from starlette.requests import Request
from starlette.responses import Response

from coord import ACL, Client, NoAuth, NodeExists, NoNode, NotEmpty, Stat
from coord.console.arguments import get_bool, get_str, get_zxid, invalid_argument
from coord.console.deletions import Copy, Deletion, missing_permission
from coord.console.endpoints import Console, Endpoint
from coord.console.errors import ApiError
from coord.console.listings import ZnodeState, ephemerals_in, read_stats, state_of
from coord.console.streaming import Progress
from coord.console.subtrees import check_file
from coord.console.writes import Fields, check_not_recreated
from coord.tools.subtrees.commands import check_deletable, find_all
from coord.tools.subtrees.export_format import Writer
from coord.tools.subtrees.exporter import Exporter, is_hidden, kind_of
from coord.tools.subtrees.importer import ImportFile, OnConflict, import_subtree, rebased
from coord.tools.subtrees.temporary_acls import TEMPORARY_USER, is_temporary
from coord.tools.subtrees.walk import (
    PATHS_PER_STEP,
    batches,
    batches_to_read,
    for_each,
    get_acls,
    read_batch,
    without_missing,
)
from coord.wire.paths import is_within, parent_of

MOVED_MAX: Final = 200_000
"""The maximum number of znodes in one move, because their versions are kept in memory."""


class Metadata(NamedTuple):
    path: str
    acl: frozenset[ACL]
    stat: Stat


class Comparison(NamedTuple):
    """The originals that exist and their equal copies, both by the original's path."""

    originals: dict[str, ZnodeState]
    copies: dict[str, Copy]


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
    is_move = get_bool(fields, "move")
    await _check_paths(zk, fields, may_exist=resumes)
    if is_move:
        paths = await _list_originals(zk, path, progress)
        await _check_may_delete(zk, paths)
    elif resumes:
        paths = await find_all(zk, progress, path, "copy")
    if resumes:
        await _compare(zk, paths, path, target, progress, is_finished=False)
    with TemporaryDirectory(prefix="coord-") as directory:
        file = Path(directory) / "copied"
        await _export_to_file(zk, path, file, progress, is_move=is_move)
        source = ImportFile(str(file))
        await check_file(source, progress)
        mode: OnConflict = "skip" if resumes else "fail"
        try:
            await import_subtree(
                zk, progress, source, target, on_conflict=mode, secret=secret, make_parents=True
            )
        except NodeExists:  # another client has created the target in the meantime
            raise _target_exists_error(target) from None
        except NoAuth as error:
            await _check_no_temporary_entry(zk, error.path or target)
            raise


async def delete_originals(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the subtree at `path`, if each of its znodes has an equal copy below `to`."""
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    await _check_paths(zk, fields, may_exist=True)
    paths = await _list_originals(zk, path, progress)
    originals, copies = await _compare(zk, paths, path, target, progress, is_finished=True)
    if ephemerals := ephemerals_in(originals):
        raise _ephemeral_error(ephemerals[0])
    uncopied = [original for original in originals if original not in copies]
    if remaining := await read_stats(zk, uncopied):
        original = next(iter(remaining))
        raise ApiError(409, "changed", f"{original} has no copy at {rebased(original, path, target)}")
    copied = {original: originals[original] for original in copies}
    await Deletion(zk, copied, copies).run(progress, "deleting the originals")


async def _check_paths(zk: Client, fields: Fields, *, may_exist: bool) -> None:
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    if is_within(target, path):
        raise invalid_argument("to", f"a path outside {path}")
    await check_not_recreated(zk, path, get_zxid(fields, "czxid"))
    if await zk.exists(target) is None:
        return
    if is_within(path, target):  # one original could be taken for the copy of another
        raise NodeExists(path=target)
    if await zk.exists(path) is None:  # there is nothing to resume
        raise NoNode(path=path)
    if not may_exist:
        raise _target_exists_error(target)


def _target_exists_error(target: str) -> ApiError:
    return ApiError(409, "target_exists", f"{target} already exists")


async def _export_to_file(zk: Client, path: str, file: Path, progress: Progress, *, is_move: bool) -> None:
    exporter = Exporter(zk, Writer("cbor", path), with_ephemerals=False)
    async with await trio.open_file(file, "wb") as stream:
        with progress.progress("reading") as advance:
            await exporter.run(path, stream.write, advance)
    if is_move and exporter.last_skipped_ephemeral:
        raise _ephemeral_error(exporter.last_skipped_ephemeral)
    if exporter.hidden_acls:
        raise _hidden_acl_error()
    if exporter.skipped_ephemerals:
        progress.notes.append(f"ephemeral znodes skipped: {exporter.skipped_ephemerals}")


def _hidden_acl_error() -> ApiError:
    message = "copying these ACLs requires admin permission, because the server hides their password hashes"
    return ApiError(403, "no_auth", message)


def _ephemeral_error(path: str) -> ApiError:
    """The program that owns an ephemeral znode would not find it after a move."""
    return ApiError(409, "ephemeral", f"cannot move {path}: it is ephemeral and belongs to a session")


async def _check_no_temporary_entry(zk: Client, refused: str) -> None:
    """Raise `ApiError` if the znode that the server has refused to write, or its parent, has a temporary
    entry. The entry must then be for another secret."""
    for path in (parent_of(refused), refused):
        with suppress(NoAuth, NoNode):
            acl, _ = await zk.get_acl(path)
            if any(map(is_temporary, acl)):
                raise _temporary_entry_error(path)


def _temporary_entry_error(path: str) -> ApiError:
    message = (
        f"an interrupted copy has left an ACL entry for the user {TEMPORARY_USER} on {path}. Only the user "
        "who began that copy can finish it, and only until the console restarts. Log in as that user, or "
        "choose another path"
    )
    return ApiError(403, "temporary_acl", message)


async def _list_originals(zk: Client, path: str, progress: Progress) -> list[str]:
    """List a subtree that is to be moved."""
    check_deletable(zk, path, "move")
    originals = await find_all(zk, progress, path, "copy", limit=MOVED_MAX)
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


async def _compare(
    zk: Client, paths: Sequence[str], root: str, target: str, progress: Progress, *, is_finished: bool
) -> Comparison:
    """Compare the originals at `paths` with those copies that exist. Raises `ApiError` if one differs.
    Until the copy `is_finished`, it may have the temporary ACL entries of an import.

    The result has the states from before the data was read, so a later change is never taken as compared.
    """
    comparison = Comparison({}, {})
    with progress.progress("comparing", len(paths)) as advance:
        for batch in batches(paths, size=len, count=PATHS_PER_STEP):
            targets = {path: rebased(path, root, target) for path in batch}
            found = await _read_metadata(zk, [*batch, *targets.values()], with_temporary=is_finished)
            existing = [path for path in batch if path in found]
            pairs = [(found[path], found[targets[path]]) for path in existing if targets[path] in found]
            comparison.originals.update((path, state_of(found[path].stat)) for path in existing)
            for group in batches_to_read(pairs, _data_size):
                comparison.copies.update(await _compare_pairs(zk, group))
            advance(len(batch))
    return comparison


def _data_size(pair: tuple[Metadata, Metadata]) -> int:
    return sum(znode.stat.data_length for znode in pair)


async def _compare_pairs(zk: Client, pairs: Sequence[tuple[Metadata, Metadata]]) -> Mapping[str, Copy]:
    """Return the copies of the pairs that still exist, by the paths of their originals."""
    paths = [znode.path for pair in pairs for znode in pair]
    nodes = without_missing(paths, await read_batch(zk, paths), "copy")
    copies: dict[str, Copy] = {}
    for original, copied in pairs:
        if original.path in nodes and copied.path in nodes:
            _check_equal(original, copied, has_equal_data=nodes[original.path][0] == nodes[copied.path][0])
            copies[original.path] = Copy(copied.path, copied.stat.version)
    return copies


def _check_equal(original: Metadata, copied: Metadata, *, has_equal_data: bool) -> None:
    if any(map(is_temporary, copied.acl - original.acl)):
        raise _temporary_entry_error(copied.path)
    if any(map(is_hidden, original.acl | copied.acl)):
        raise _hidden_acl_error()
    if kind_of(original.stat) != kind_of(copied.stat):
        difference = "kinds, such as persistent and ephemeral"
    elif not has_equal_data:
        difference = "data"
    elif original.acl != copied.acl:
        difference = "ACLs"
    else:
        return
    message = (
        f"{original.path} and {copied.path} have different {difference}. Make them equal before you continue"
    )
    raise ApiError(409, "different", message)


async def _read_metadata(zk: Client, paths: Sequence[str], *, with_temporary: bool) -> dict[str, Metadata]:
    """Return the ACL and the Stat of each of the znodes that exists."""
    found: dict[str, Metadata] = {}
    for path, (acl, stat) in (await get_acls(zk, paths, "copy")).items():
        entries = frozenset(entry for entry in acl if with_temporary or not is_temporary(entry))
        found[path] = Metadata(path, entries, stat)
    return found
