"""The web console as an ASGI application: its routes and its static files.

The console is a single page that shows an ensemble's znodes, locks, jobs and members, and a JSON API behind
that page. It connects to the servers as an ordinary client, and can be mounted under a path of another
application.

Synopsis::

    async with open_console("127.0.0.1:2181") as app:
        await serve_http(app, listen("127.0.0.1", 8090))
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final

from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import HTMLResponse, PlainTextResponse, Response
from starlette.routing import Route

import coord
from coord import Client, TlsSettings
from coord.console import copies, deletions, writes
from coord.console.arguments import read_json_body
from coord.console.clients import ClientPool, Credentials
from coord.console.endpoints import Console, ReadHandler, json_endpoint
from coord.console.job_views import find_timetables, read_runs, read_timetable, send_job_command
from coord.console.live import LiveUpdates
from coord.console.logins import LoginMiddleware, Logins
from coord.console.members import MemberMonitor
from coord.console.recipe_views import (
    find_clusters,
    find_locks,
    find_recipes,
    read_cluster,
    read_lock,
    release_lock,
)
from coord.console.search import search
from coord.console.security import SecurityMiddleware
from coord.console.subtrees import export, import_endpoint, read_header
from coord.console.writes import Fields, set_acl_endpoint
from coord.console.znode_history import history_endpoint
from coord.console.znodes import ChildListCache, read_children, read_table, read_znode
from coord.internal.tasks import background_task

INDEX_PAGE: Final = "index.html"
CACHE_FOREVER: Final = {"cache-control": "public, max-age=31536000, immutable"}
MEDIA_TYPES: Final = {".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}


class Assets:
    """The static files in a directory, which are read once and served from memory.

    Their URLs contain a hash of all files, so browsers can cache them forever and reload all of them after a
    change.
    """

    def __init__(self, directory: Path) -> None:
        files = sorted(file for file in directory.rglob("*.*") if file.is_file())
        self._files = {file.relative_to(directory).as_posix(): file.read_bytes() for file in files}
        contents = b"".join(name.encode() + data for name, data in self._files.items())
        self._version = hashlib.sha256(contents).hexdigest()[:12]
        self._html = self._page()

    async def page(self, _: Request) -> Response:
        return HTMLResponse(self._html)

    async def file(self, request: Request) -> Response:
        path = request.path_params["path"]
        data = self._files.get(path)
        if data is None or request.path_params["version"] != self._version:
            return PlainTextResponse("file not found", 404)
        return Response(data, headers=CACHE_FOREVER, media_type=MEDIA_TYPES.get(Path(path).suffix))

    def _page(self) -> str:
        """Return the HTML page with a preload hint for each JavaScript module. Without the hints, the browser
        would discover the modules one import at a time."""
        modules = [name for name in self._files if name.endswith(".js")]
        hints = [f'<link rel="modulepreload" href="static/{name}">' for name in modules]
        html = self._files.pop(INDEX_PAGE).decode().replace("</head>", "\n".join((*hints, "</head>")))
        return html.replace('"static/', f'"static/{self._version}/')


ASSETS: Final = Assets(Path(__file__).parent / "static")
"""The files are read on import, so a server imports this module in a thread to avoid blocking its loop."""


@asynccontextmanager
async def open_console(
    hosts: str,
    *,
    tls: TlsSettings | None = None,
    writable: bool = False,
    auth: Credentials = (),
    default_acl: Sequence[coord.ACL] | None = None,
    names: Collection[str] = (),
    archives: Sequence[Path] = (),
) -> AsyncIterator[Starlette]:
    """Yield the console for the servers in the connection string `hosts`, as an ASGI application.

    If `writable` is true, the browser can change znodes. `auth` holds the credentials for users who have not
    logged in. `names` are the allowed host names besides the console's address and localhost. `archives` are
    directories with a server's log (an archive or its dataDir), which provide the history of znodes. New
    znodes get `default_acl`, unless the user chooses an ACL.

    Raises `BadArguments` if `hosts` is invalid.
    """

    def connect(credentials: Credentials) -> Client:
        # `read_only` also accepts a server without a quorum. It does not forbid writes.
        return coord.connect(hosts, tls=tls, auth=credentials, default_acl=default_acl, read_only=True)

    connect(auth)  # fail early if `hosts` is invalid
    clients = ClientPool(connect)
    members = MemberMonitor(hosts, tls)
    logins = Logins()
    console = Console(hosts, clients, members, logins, auth, writable=writable, archives=archives)
    middleware = [Middleware(SecurityMiddleware, names=names), Middleware(LoginMiddleware, logins=logins)]
    async with background_task(clients.run), background_task(members.run):
        yield Starlette(routes=_routes(console), middleware=middleware)


def _routes(console: Console) -> list[Route]:
    return [
        Route("/", ASSETS.page),
        Route("/static/{version}/{path:path}", ASSETS.file),
        Route("/api/console", console.describe),
        Route("/api/login", console.login, methods=["POST"]),
        Route("/api/logout", json_endpoint(console.logout), methods=["POST"]),
        *_member_routes(console.members),
        *_read_routes(console),
        *_write_routes(console),
    ]


def _member_routes(members: MemberMonitor) -> list[Route]:
    async def history(_: Request) -> dict[str, Any]:
        return members.history()

    async def watches(_: Request) -> dict[str, Any]:
        return await members.watches()

    async def connected(_: Request) -> dict[str, Any]:
        return await members.connected()

    return [
        Route("/api/members", json_endpoint(history)),
        Route("/api/watches", json_endpoint(watches)),
        Route("/api/connections", json_endpoint(connected)),
    ]


def _read_routes(console: Console) -> list[Route]:
    live = LiveUpdates(console)
    child_lists = ChildListCache()

    def read_route(path: str, read: ReadHandler) -> Route:
        return Route(path, console.read_endpoint(read))

    def read_route_with_body(path: str, read: Callable[[Client, Fields], Awaitable[dict[str, Any]]]) -> Route:
        async def respond(request: Request) -> dict[str, Any]:
            fields = await read_json_body(request)  # many paths would not fit into a URL
            async with console.clients.use(console.credentials_of(request)) as zk:
                return await read(zk, fields)

        return Route(path, json_endpoint(respond), methods=["POST"])

    return [
        Route("/api/live", live.stream),
        Route("/api/live", json_endpoint(live.set_paths), methods=["POST"]),
        read_route("/api/children", lambda zk, query: read_children(zk, query, child_lists)),
        read_route("/api/table", lambda zk, query: read_table(zk, query, child_lists)),
        read_route("/api/znode", read_znode),
        read_route_with_body("/api/below", deletions.preview_deletion),
        read_route_with_body("/api/counts", deletions.count_descendants),
        Route("/api/versions", history_endpoint(console)),
        Route("/api/export", console.stream_endpoint(export)),
        Route("/api/search", console.stream_endpoint(search)),
        Route("/api/status", console.stream_endpoint(find_recipes)),
        Route("/api/locks", console.stream_endpoint(find_locks)),
        read_route("/api/lock", read_lock),
        Route("/api/timetables", console.stream_endpoint(find_timetables)),
        read_route("/api/timetable", read_timetable),
        read_route("/api/runs", read_runs),
        Route("/api/clusters", console.stream_endpoint(find_clusters)),
        read_route("/api/cluster", read_cluster),
    ]


def _write_routes(console: Console) -> list[Route]:
    return [
        Route("/api/znode", console.write_endpoint(writes.create), methods=["POST"]),
        Route("/api/znode", console.write_endpoint(writes.set_data), methods=["PUT"]),
        Route("/api/znode", console.long_write_endpoint(deletions.delete), methods=["DELETE"]),
        Route("/api/children", console.long_write_endpoint(deletions.delete_children), methods=["DELETE"]),
        Route("/api/copy", copies.copy_endpoint(console), methods=["POST"]),
        Route("/api/originals", console.long_write_endpoint(copies.delete_originals), methods=["DELETE"]),
        Route("/api/header", json_endpoint(read_header), methods=["POST"]),
        Route("/api/import", import_endpoint(console), methods=["POST"]),
        Route("/api/lock", console.write_endpoint(release_lock), methods=["DELETE"]),
        Route("/api/timetable", console.write_endpoint(send_job_command), methods=["POST"]),
        Route("/api/acl", set_acl_endpoint(console), methods=["PUT"]),
    ]
