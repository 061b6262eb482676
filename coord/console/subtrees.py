"""The web console's handlers that export and import subtrees in the format of `coord export`.

An import is not atomic. It replaces existing znodes only after the user has confirmed a preview of them,
which works like that of a deletion (see `deletions`).
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from io import BufferedReader, BytesIO
from tempfile import NamedTemporaryFile
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response

from coord import Client, CoordError, NoAuth, NodeExists, Stat
from coord.console.arguments import get_bytes, get_choice, get_str, get_zxid, read_json_body
from coord.console.endpoints import Console, Endpoint
from coord.console.errors import ApiError
from coord.console.listings import ZnodeState, created_after, ephemerals_in, newest_zxid, paths_json, state_of
from coord.console.streaming import Emit, Progress
from coord.tools.subtrees.export_format import InvalidExport, Reader, Writer
from coord.tools.subtrees.exporter import Exporter
from coord.tools.subtrees.importer import ON_CONFLICT, ImportFile, import_subtree, rebased
from coord.tools.subtrees.walk import batches, for_each

FILE_BYTES_MAX: Final = 64 << 20
"""The upload limit. A larger file would take minutes to send, and can be loaded with `coord import`."""


async def export(zk: Client, query: Mapping[str, Any], emit: Emit) -> None:
    """Emit the lines of an export, and then a trailer that counts the skipped ephemeral znodes and the ACLs
    with hidden password hashes (`hidden`). The browser code removes the trailer."""
    path = get_str(query, "path")
    exporter = Exporter(zk, Writer("json", path), with_ephemerals=False)
    await exporter.run(path, emit, lambda count: None)
    await emit({"ephemerals": exporter.skipped_ephemerals, "hidden": exporter.hidden_acls})


async def read_header(request: Request) -> dict[str, Any]:
    """Return the exported path from `data`, the start of a file. It is null if the file is not an export."""
    start = get_bytes(await read_json_body(request))
    try:
        return {"path": Reader(BufferedReader(BytesIO(start))).root}
    except InvalidExport:  # the import explains what is wrong
        return {"path": None}


def import_endpoint(console: Console) -> Endpoint:
    """Return an endpoint that imports the export file in the request body at `path`."""

    async def respond(request: Request) -> Response:
        try:
            console.check_writable()
            path = get_str(request.query_params, "path")
            on_conflict = get_choice(request.query_params, "on_conflict", ON_CONFLICT)
            confirmed_zxid = get_zxid(request.query_params, "zxid")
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
            with file, closing(ImportFile(file.name)) as source:
                secret = console.import_secret_of(request)
                try:
                    await check_file(source, progress)
                    if on_conflict == "replace":
                        await _check_replacement(zk, source, path, confirmed_zxid, progress)
                    await import_subtree(zk, progress, source, path, on_conflict=on_conflict, secret=secret)
                except InvalidExport as error:
                    message = str(error).removeprefix(f"{file.name}: ")
                    raise ApiError(400, "damaged", f"the file is not a valid export: {message}") from None
                except NodeExists as error:
                    raise ApiError(409, "node_exists", f"{error.path} exists; nothing was imported") from None

        return console.progress_response(request, work)

    return respond


async def check_file(source: ImportFile, progress: Progress) -> None:
    """Validate the file, and report whether an interrupted import of it can leave temporary ACL entries."""
    await source.check()
    progress.facts["needs_temporary_acls"] = bool(source.restricted_parents)


async def _check_replacement(
    zk: Client, source: ImportFile, root: str, confirmed_zxid: int | None, progress: Progress
) -> None:
    """Raise `ApiError` with a preview if the import would replace a znode that the user has not seen."""
    zxid = await newest_zxid(zk)
    existing: list[str] = []
    readable: dict[str, ZnodeState] = {}
    paths = (rebased(znode.path, source.root, root) for znode in source.read())
    with progress.progress("looking for conflicts", source.znodes) as advance:
        for batch in batches(paths, size=len):
            for path, stat in zip(batch, await for_each(batch, zk.exists), strict=True):
                if isinstance(stat, Stat):
                    readable[path] = state_of(stat)
                elif isinstance(stat, CoordError) and not isinstance(stat, NoAuth):
                    raise stat
                if stat is not None:
                    existing.append(path)
            advance(len(batch))
    unseen = existing if confirmed_zxid is None else created_after(readable, confirmed_zxid)
    if unseen:
        preview = {
            "zxid": zxid,
            "existing": paths_json(existing),
            "ephemerals": paths_json(ephemerals_in(readable)),
        }
        message = "this attempt has changed nothing. Review the znodes that will be replaced"
        raise ApiError(409, "unconfirmed", message, preview=preview)
