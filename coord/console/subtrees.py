"""The web console's handlers that delete, copy, move, export and import subtrees. None of them is atomic.

Exports and imports use the format of `coord export`. A copy goes through a temporary file in that format, so
a subtree may be larger than memory. A move first checks that the user may delete the originals. It deletes
only what it has copied: it stops at a znode that was recreated, has new data or a new child, or that it may
not delete, and leaves all remaining originals.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import Any, Final, NamedTuple

import trio
from starlette.requests import Request
from starlette.responses import Response

from coord import BadVersion, Client, CoordError, NoAuth, NodeExists, NoNode, NotEmpty, RequestFailed, Stat
from coord.client.protocol.requests import check_listed_paths
from coord.console.arguments import (
    get_bool,
    get_choice,
    get_int,
    get_str,
    get_str_list,
    get_zxid,
    invalid_argument,
)
from coord.console.endpoints import Console, Endpoint
from coord.console.errors import ApiError
from coord.console.streaming import Emit, Progress
from coord.console.writes import check_not_recreated, recreated_error
from coord.tools.subtrees.commands import delete_all
from coord.tools.subtrees.export_format import InvalidExport, Writer
from coord.tools.subtrees.exporter import Exporter, kind_of
from coord.tools.subtrees.importer import ON_CONFLICT, ImportFile, import_subtree
from coord.tools.subtrees.walk import Walk, batches, for_each
from coord.wire.paths import parent_of

Fields = Mapping[str, Any]

MOVED_MAX: Final = 200_000
"""The maximum number of znodes in one move, because their versions are kept in memory."""


class Original(NamedTuple):
    """The state of a znode before a move has copied it."""

    czxid: int
    version: int


async def delete(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete a znode and its descendants. The request's `below` field is the number of descendants that the
    user confirmed, and the request fails if there are more. `czxid` identifies the confirmed znode."""
    path = get_str(fields, "path")
    descendants = get_int(fields, "below", default=0)
    await check_not_recreated(zk, path, get_zxid(fields, "czxid"))
    if descendants == 0:
        await zk.delete(path, version=get_int(fields, "version"))
    else:
        await _check_descendant_count(zk, [path], descendants)
        await delete_all(zk, progress, path)


async def delete_children(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the children listed in `names`, with their descendants. `below` is the confirmed count.
    `pzxid` is that of the parent when the dialog opened, so a child with a higher czxid was recreated."""
    path = get_str(fields, "path").rstrip("/")
    paths = [f"{path}/{name}" for name in get_str_list(fields, "names")]
    check_listed_paths(zk.chroot, paths, "delete")
    pzxid = get_zxid(fields, "pzxid")
    if pzxid is not None:
        await _check_created_by(zk, paths, pzxid)
    await _check_descendant_count(zk, paths, get_int(fields, "below"))
    for child_path in paths:
        with suppress(NoNode):  # another client deleted it first
            await delete_all(zk, progress, child_path)


async def _check_created_by(zk: Client, paths: Sequence[str], zxid: int) -> None:
    for path, stat in (await _read_stats(zk, paths)).items():
        if stat.czxid > zxid:
            raise recreated_error(path)


async def _read_stats(zk: Client, paths: Sequence[str]) -> dict[str, Stat]:
    """Return the Stat of each of the znodes that exists."""
    stats: dict[str, Stat] = {}
    for path, stat in zip(paths, await for_each(paths, zk.exists), strict=True):
        if isinstance(stat, CoordError):
            raise stat
        if stat is not None:
            stats[path] = stat
    return stats


async def _check_descendant_count(zk: Client, paths: Sequence[str], descendants: int) -> None:
    """Raise `ApiError` if the paths have more than `descendants`, the count that the user confirmed. -1
    disables the check, for a server that cannot count descendants."""
    counts = await for_each(paths, zk.count_descendants)
    actual = sum(count for count in counts if isinstance(count, int))
    if 0 <= descendants < actual:
        raise ApiError(
            409,
            "more_below",  # the subtree has grown
            f"the subtree has grown from {descendants} to {actual} descendants",
            below=actual,
        )


async def copy(zk: Client, fields: Fields, progress: Progress) -> None:
    """Copy the subtree at `path` to the path `to`, which must not exist. Missing parents are created. If
    `move` is true, the original is deleted afterwards. `czxid` identifies the znode that the user chose."""
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    is_move = get_bool(fields, "move")
    if f"{target}/".startswith(f"{path.rstrip('/')}/"):
        raise invalid_argument("to", f"a path outside {path}")
    if await zk.exists(target) is not None:
        raise NodeExists(path=target)
    originals = await _read_originals(zk, path) if is_move else {}
    await check_not_recreated(zk, path, get_zxid(fields, "czxid"))
    await _check_may_delete(zk, list(originals))
    with TemporaryDirectory(prefix="coord-") as directory:
        file = Path(directory) / "copied"
        await _export_to_file(zk, path, file, progress)
        await import_subtree(zk, progress, ImportFile(str(file)), target, make_parents=True)
    if is_move:
        await _delete_copied(zk, originals, progress)


async def _export_to_file(zk: Client, path: str, file: Path, progress: Progress) -> None:
    exporter = Exporter(zk, Writer("cbor", path), with_ephemerals=False)
    async with await trio.open_file(file, "wb") as stream:
        with progress.progress("reading") as advance:
            await exporter.run(path, stream.write, advance)
    if exporter.hidden_acls:
        message = (
            "copying these ACLs requires admin permission, because the server hides their password hashes"
        )
        raise ApiError(403, "no_auth", message)
    if exporter.skipped_ephemerals:
        progress.notes.append(f"ephemeral znodes skipped: {exporter.skipped_ephemerals}")


async def _read_originals(zk: Client, path: str) -> dict[str, Original]:
    """Return the state of each znode in the subtree, parents first. Raises `ApiError` for an ephemeral
    znode, because the program that owns it would not find it after the move."""
    originals: dict[str, Original] = {}
    walk = Walk(zk, path, "move")
    while paths := await walk.next():
        for znode_path, stat in (await _read_stats(zk, paths)).items():
            if kind_of(stat).ephemeral:
                raise ApiError(
                    409, "ephemeral", f"cannot move {znode_path}: it is ephemeral and belongs to a session"
                )
            originals[znode_path] = Original(stat.czxid, stat.version)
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
                message = f"nothing was moved, because {_missing_permission(path)}; change its ACL first"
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


def _missing_permission(path: str) -> str:
    return f"you lack the permission to delete the children of {parent_of(path)}"


async def _delete_copied(zk: Client, originals: Mapping[str, Original], progress: Progress) -> None:
    with progress.progress("deleting the originals", len(originals)) as advance:
        for batch in batches(reversed(list(originals)), size=len):  # `size` measures one path
            await _delete_unchanged(zk, batch, originals)
            advance(len(batch))


async def _delete_unchanged(zk: Client, paths: Sequence[str], originals: Mapping[str, Original]) -> None:
    for path, stat in zip(paths, await for_each(paths, zk.exists), strict=True):
        if isinstance(stat, Stat) and stat.czxid != originals[path].czxid:
            raise _changed_error(path)
    transaction = zk.transaction()
    for path in paths:
        transaction.delete(path, version=originals[path].version)
    try:
        await transaction.commit()
        return
    except RequestFailed:
        pass
    for path in paths:  # delete one at a time, to find the znode that cannot be deleted
        try:
            await zk.delete(path, version=originals[path].version)
        except NoNode:
            pass
        except (BadVersion, NotEmpty):
            raise _changed_error(path) from None
        except NoAuth:
            message = (
                f"the copy is complete, but {_missing_permission(path)}, so {path} and its parents were kept"
            )
            raise ApiError(403, "no_auth", message) from None
        except RequestFailed as error:
            message = f"the copy is complete, but {path} and its parents were kept: {error.detail}"
            raise ApiError(502, "failed", message) from None


def _changed_error(path: str) -> ApiError:
    message = f"the copy is complete, but {path} changed during the move, so it and its parents were kept"
    return ApiError(409, "changed", message)


# -- export and import ------------------------------------------------------------------------------

FILE_BYTES_MAX: Final = 64 << 20
"""The upload limit. A larger file would take minutes to send, and can be loaded with `coord import`."""


async def export(zk: Client, query: Mapping[str, Any], emit: Emit) -> None:
    """Emit the lines of an export, and then a trailer that counts the skipped ephemeral znodes and the ACLs
    with hidden password hashes (`hidden`). The browser code removes the trailer."""
    path = get_str(query, "path")
    exporter = Exporter(zk, Writer("json", path), with_ephemerals=False)
    await exporter.run(path, emit, lambda count: None)
    await emit({"ephemerals": exporter.skipped_ephemerals, "hidden": exporter.hidden_acls})


def import_endpoint(console: Console) -> Endpoint:
    """Return an endpoint that imports the export file in the request body at `path`."""

    async def respond(request: Request) -> Response:
        try:
            console.check_writable()
            path = get_str(request.query_params, "path")
            on_conflict = get_choice(request.query_params, "on_conflict", ON_CONFLICT)
            file = NamedTemporaryFile(prefix="coord-")  # noqa: SIM115  the response outlives this function
            size = 0
            async for chunk in request.stream():
                size += len(chunk)
                if size > FILE_BYTES_MAX:
                    raise ApiError(
                        413, "too_large", f"the file exceeds {FILE_BYTES_MAX >> 20} MiB; use coord import"
                    )
                file.write(chunk)
            file.flush()
        except ApiError as api_error:
            return api_error.response()

        async def work(zk: Client, progress: Progress) -> None:
            with file:
                source = ImportFile(file.name)
                secret = console.import_secret_of(request)
                try:
                    await import_subtree(zk, progress, source, path, on_conflict=on_conflict, secret=secret)
                except InvalidExport as error:
                    message = str(error).removeprefix(f"{file.name}: ")
                    raise ApiError(400, "damaged", f"the file is not a valid export: {message}") from None
                except NodeExists as error:
                    raise ApiError(409, "node_exists", f"{error.path} exists; nothing was imported") from None

        return console.progress_response(request, work)

    return respond
