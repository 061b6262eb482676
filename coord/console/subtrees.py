"""The web console's handlers that delete, copy, move, export and import subtrees. None of them is atomic.

Exports and imports use the format of `coord export`. A copy goes through a temporary file in that format, so
a subtree may be larger than memory. A move deletes only what it has copied: it stops at a znode that has new
data or a new child or that it may not delete, and leaves all remaining originals.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import Response

from coord import Client, CoordError, NodeExists, NoNode, RequestFailed, Stat
from coord.console.arguments import get_bool, get_choice, get_int, get_str, get_str_list, invalid_argument
from coord.console.endpoints import Console, Endpoint
from coord.console.errors import ApiError
from coord.console.streaming import Emit, Progress
from coord.tools.subtrees.commands import delete_all
from coord.tools.subtrees.export_format import InvalidExport, Writer
from coord.tools.subtrees.exporter import Exporter, kind_of
from coord.tools.subtrees.importer import ON_CONFLICT, ImportFile, import_subtree
from coord.tools.subtrees.walk import Walk, batches, for_each

Fields = Mapping[str, Any]

MOVED_MAX: Final = 200_000
"""The maximum number of znodes in one move, because their versions are kept in memory."""


async def delete(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete a znode and its descendants. The request's `below` field is the number of descendants that the
    user confirmed, and the request fails if there are more."""
    path, descendants = get_str(fields, "path"), get_int(fields, "below", default=0)
    if descendants == 0:
        await zk.delete(path, version=get_int(fields, "version"))
    else:
        await _check_descendant_count(zk, [path], descendants)
        await delete_all(zk, progress, path)


async def delete_children(zk: Client, fields: Fields, progress: Progress) -> None:
    """Delete the children listed in `names`, with their descendants. `below` is the confirmed count."""
    path = get_str(fields, "path").rstrip("/")
    paths = [f"{path}/{name}" for name in get_str_list(fields, "names")]
    await _check_descendant_count(zk, paths, get_int(fields, "below"))
    for child_path in paths:
        with suppress(NoNode):  # another client deleted it first
            await delete_all(zk, progress, child_path)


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
    `move` is true, the original is deleted afterwards."""
    path = get_str(fields, "path")
    target = get_str(fields, "to")
    is_move = get_bool(fields, "move")
    if f"{target}/".startswith(f"{path.rstrip('/')}/"):
        raise invalid_argument("to", f"a path outside {path}")
    if await zk.exists(target) is not None:
        raise NodeExists(path=target)
    versions = await _read_versions(zk, path) if is_move else {}
    with TemporaryDirectory(prefix="coord-") as directory:
        file = Path(directory) / "copied"
        await _export_to_file(zk, path, file, progress)
        await zk.ensure_path(target.rpartition("/")[0] or "/")
        await import_subtree(zk, progress, ImportFile(str(file)), target)
    if is_move:
        await _delete_copied(zk, path, versions, progress)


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


async def _read_versions(zk: Client, path: str) -> dict[str, int]:
    """Return the version of each znode in the subtree, parents first. Raises `ApiError` for an ephemeral
    znode, because the program that owns it would not find it after the move."""
    versions: dict[str, int] = {}
    walk = Walk(zk, path, "move")
    while paths := await walk.next():
        for znode_path, stat in zip(paths, await for_each(paths, zk.exists), strict=True):
            if isinstance(stat, CoordError):
                raise stat
            if isinstance(stat, Stat):
                if kind_of(stat).ephemeral:
                    raise ApiError(
                        409,
                        "ephemeral",
                        f"cannot move {znode_path}: it is ephemeral and belongs to a session",
                    )
                versions[znode_path] = stat.version
        if len(versions) > MOVED_MAX:
            raise ApiError(413, "too_large", f"cannot move more than {MOVED_MAX:,} znodes; copy, then delete")
    return versions


async def _delete_copied(zk: Client, path: str, versions: Mapping[str, int], progress: Progress) -> None:
    with progress.progress("deleting the originals", len(versions)) as advance:
        for batch in batches(reversed(list(versions)), size=len):  # `size` measures one path
            await _delete_unchanged(zk, batch, versions)
            advance(len(batch))


async def _delete_unchanged(zk: Client, paths: Sequence[str], versions: Mapping[str, int]) -> None:
    transaction = zk.transaction()
    for path in paths:
        transaction.delete(path, version=versions[path])
    try:
        await transaction.commit()
        return
    except RequestFailed:
        pass
    for path in paths:  # delete one at a time, to find the znode that has changed
        try:
            await zk.delete(path, version=versions[path])
        except NoNode:
            pass
        except RequestFailed:
            message = (
                f"the copy is complete, but {path} changed during the move, so it and its parents were kept"
            )
            raise ApiError(409, "changed", message) from None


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
                try:
                    await import_subtree(zk, progress, ImportFile(file.name), path, on_conflict=on_conflict)
                except InvalidExport as error:
                    message = str(error).removeprefix(f"{file.name}: ")
                    raise ApiError(400, "damaged", f"the file is not a valid export: {message}") from None
                except NodeExists as error:
                    raise ApiError(409, "node_exists", f"{error.path} exists; nothing was imported") from None

        return console.progress_response(request, work)

    return respond
