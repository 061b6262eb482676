"""The web console's endpoint that lists the earlier versions of a znode.

A child process reconstructs the versions from the snapshots and transaction logs in the configured archives.
It outputs a version only if that version's ACL and all later ACLs let the user read the znode. This module
checks that the user may read the znode now, if it still exists, and streams the output of the process.
"""

from __future__ import annotations

import json
from contextlib import suppress
from subprocess import DEVNULL, PIPE
from typing import Final

import trio
from starlette.requests import Request
from starlette.responses import Response

from coord import NoNode
from coord.client.connection.hosts import parse_connect_string
from coord.console.arguments import get_str
from coord.console.endpoints import REQUEST_TIMEOUT_SECONDS, Console, Endpoint
from coord.console.errors import ApiError
from coord.console.streaming import Emit, StreamedResponse
from coord.console.writes import identities_of
from coord.internal.child_python import child_environment, module_command

HISTORY_MODULE: Final = "coord.operating.backups.znode_history"


def history_endpoint(console: Console) -> Endpoint:
    """Return an endpoint that streams one line per version, newest first, and then a trailer line.

    Only one child process runs at a time, because each needs enough memory for the whole tree.
    """
    search_lock = trio.Lock()
    _, chroot = parse_connect_string(console.hosts)

    async def respond(request: Request) -> Response:
        credentials = console.credentials_of(request)

        async def send(emit: Emit) -> None:
            if not console.archives:
                raise ApiError(
                    404, "no_archive", "no archive is configured; start the console with --archive"
                )
            path = get_str(request.query_params, "path")
            with trio.fail_after(REQUEST_TIMEOUT_SECONDS):
                async with console.clients.use(credentials) as zk:
                    with suppress(NoNode):  # a deleted znode has a history, too
                        await zk.get(path)  # raises NoAuth if the user may not read the znode now
                    identities = [
                        [identity.scheme, identity.id] for identity in await identities_of(zk, credentials)
                    ]
            server_path = f"{chroot}{path}".rstrip("/") or "/"
            query = {
                "folders": list(map(str, console.archives)),  # the archive directories
                "path": server_path,
                "identities": identities,
            }
            async with search_lock:
                await _run_history_process(json.dumps(query).encode() + b"\n", emit)

        return StreamedResponse(send)

    return respond


async def _run_history_process(query: bytes, emit: Emit) -> None:
    """Stream the process's output. If the process is killed, the browser notices the missing trailer line."""
    process = await trio.lowlevel.open_process(
        module_command(HISTORY_MODULE),
        env=child_environment(),
        stdin=PIPE,
        stdout=PIPE,
        stderr=DEVNULL,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        await process.stdin.send_all(query)
        async for chunk in process.stdout:
            await emit(bytes(chunk))
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            await process.stdin.aclose()
            await process.stdout.aclose()
