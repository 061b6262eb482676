"""Turns the web console's request handlers into HTTP endpoints.

A handler is an async function that takes a ZooKeeper client and the request's arguments. `Console` adds what
all handlers need: a client with the user's credentials, a timeout, the check that writes are allowed, and
error responses in JSON. A streaming handler's timeout covers only connecting. `Console` also logs users in
and out.

Synopsis::

    Route("/api/znode", console.read_endpoint(read_znode))
"""

from __future__ import annotations

import hmac
import math
import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any, Final

import trio
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from coord import Client, CoordError, NoAuth
from coord.console.arguments import get_choice, get_str, invalid_argument, read_json_body
from coord.console.clients import AUTH_ERRORS, ClientPool, Credentials
from coord.console.errors import UNREACHABLE_MESSAGE, ApiError, to_api_error
from coord.console.logins import Login, Logins, cookie_name, id_of, login_of, token_of
from coord.console.members import MemberMonitor
from coord.console.streaming import Emit, Progress, StreamedResponse, reporting_progress

REQUEST_TIMEOUT_SECONDS: Final = 10.0
WRITE_TIMEOUT_MESSAGE: Final = "the request timed out; check whether the change was applied before you retry"
LOGIN_SCHEMES: Final = ("digest", "sasl")
NO_STORE: Final = {"cache-control": "no-store"}

ReadHandler = Callable[[Client, QueryParams], Awaitable[dict[str, Any]]]
WriteHandler = Callable[[Client, dict[str, Any]], Awaitable[dict[str, Any]]]
StreamHandler = Callable[[Client, QueryParams, Emit], Awaitable[None]]
LongWriteHandler = Callable[[Client, dict[str, Any], Progress], Awaitable[None]]
Endpoint = Callable[[Request], Awaitable[Response]]


class Console:
    """The state that all endpoints of one console share: its settings, clients and logins."""

    def __init__(
        self,
        hosts: str,
        clients: ClientPool,
        members: MemberMonitor,
        logins: Logins,
        auth: Credentials = (),
        *,
        writable: bool = False,
        archives: Sequence[Path] = (),
    ) -> None:
        """`auth` holds the credentials for users who have not logged in. `archives` are the directories
        that are searched for the history of a znode."""
        self.hosts = hosts
        self.clients = clients
        self.members = members
        self.logins = logins
        self.writable = writable
        self.archives = archives
        self._auth = auth
        self._secret = secrets.token_bytes(32)

    def credentials_of(self, request: Request) -> Credentials:
        login = login_of(request)
        return login.credentials if login else self._auth

    def import_secret_of(self, request: Request) -> bytes:
        """Return the secret with which this user resumes imports. It is valid until the console restarts."""
        return hmac.digest(self._secret, repr(self.credentials_of(request)).encode(), "sha256")

    async def describe(self, request: Request) -> JSONResponse:
        """Respond with the settings that the browser needs when it starts."""
        info = {
            "hosts": self.hosts,
            "writable": self.writable,
            **_login_json(login_of(request)),
            "has_archive": bool(self.archives),
            "login_scheme": "sasl" if "sasl" in dict(self._auth) else "digest",
        }
        return JSONResponse(info, headers=NO_STORE)

    async def login(self, request: Request) -> Response:
        """End the browser's login, begin another, and set its token as a cookie. A digest password cannot be
        checked, because ZooKeeper treats a wrong one as a different identity."""
        try:
            fields = await read_json_body(request)
            user = get_str(fields, "user")
            password = get_str(fields, "password")
            if not user or ":" in user:
                raise invalid_argument("user", "a name without a colon")
            fields.setdefault("scheme", "digest")
            scheme = get_choice(fields, "scheme", LOGIN_SCHEMES)
            credentials = ((scheme, f"{user}:{password}"),)
            # A server checks only the scheme of a digest login, so that login is accepted during an outage.
            if scheme == "sasl" or not self.clients.outage:
                await self._check_credentials(credentials)
        except ApiError as api_error:
            return api_error.response()
        self.logins.end(token_of(request))
        login = Login(user, credentials)
        response = JSONResponse(_login_json(login))
        response.set_cookie(
            cookie_name(request),
            self.logins.begin(login),
            path=f"{request.scope.get('root_path', '')}/",
            httponly=True,
            samesite="strict",
            secure=request.url.scheme == "https",
        )
        return response

    async def _check_credentials(self, credentials: Credentials) -> None:
        """Raise `ApiError` unless a server accepts the credentials."""
        try:
            with trio.fail_after(REQUEST_TIMEOUT_SECONDS):
                async with self.clients.use(credentials) as zk:
                    with suppress(NoAuth):
                        await zk.exists("/")  # a server that requires another scheme refuses only a request
        except AUTH_ERRORS:
            message = "the server refused the login; check the user, the password and the scheme"
            raise ApiError(401, "auth_failed", message) from None
        except (CoordError, trio.TooSlowError) as error:
            raise to_api_error(error) or error from None

    async def logout(self, request: Request) -> dict[str, Any]:
        self.logins.end(token_of(request))
        return _login_json(None)

    def read_endpoint(self, handler: ReadHandler) -> Endpoint:
        """Return an endpoint that passes the query parameters to `handler` and responds with its result."""

        async def handle(request: Request) -> dict[str, Any]:
            async with self.clients.use(self.credentials_of(request)) as zk:
                return await handler(zk, request.query_params)

        return json_endpoint(handle, clients=self.clients)

    async def parse_write_request(self, request: Request) -> dict[str, Any]:
        """Return the request's JSON body. Raises `ApiError` if the console is not writable."""
        self.check_writable()
        return await read_json_body(request)

    def check_writable(self) -> None:
        if not self.writable:
            raise ApiError(
                403, "read_only", "the console is read-only; start it with --writable to change znodes"
            )

    def write_endpoint(self, handler: WriteHandler) -> Endpoint:
        """Return an endpoint that passes the JSON body to `handler`, if the console is writable."""

        async def handle(request: Request) -> dict[str, Any]:
            fields = await self.parse_write_request(request)
            async with self.clients.use(self.credentials_of(request)) as zk:
                return await handler(zk, fields)

        return json_endpoint(handle, timeout_message=WRITE_TIMEOUT_MESSAGE, clients=self.clients)

    def stream_endpoint(self, handler: StreamHandler) -> Endpoint:
        """Return an endpoint that streams the objects that `handler` emits, one per line."""

        async def respond(request: Request) -> Response:
            credentials = self.credentials_of(request)

            async def send(emit: Emit) -> None:
                async with AsyncExitStack() as stack:
                    with trio.fail_after(REQUEST_TIMEOUT_SECONDS):
                        zk = await stack.enter_async_context(self.clients.use(credentials))
                    await handler(zk, request.query_params, emit)

            return StreamedResponse(send)

        return respond

    def long_write_endpoint(self, work: LongWriteHandler) -> Endpoint:
        """Return an endpoint for a long write. It streams the progress and then ``{"end": [notes]}``. The
        write stops if the browser disconnects."""

        async def respond(request: Request) -> Response:
            try:
                fields = await self.parse_write_request(request)
            except ApiError as api_error:
                return api_error.response()
            return self.progress_response(request, lambda zk, progress: work(zk, fields, progress))

        return respond

    def progress_response(
        self, request: Request, work: Callable[[Client, Progress], Awaitable[None]]
    ) -> StreamedResponse:
        """Return a response that runs `work` with a dedicated client and streams its progress. The request's
        body must already have been read."""
        credentials = self.credentials_of(request)

        async def send(emit: Emit) -> None:
            with trio.fail_after(REQUEST_TIMEOUT_SECONDS) as connecting:
                async with self.clients.dedicated(credentials) as zk:
                    connecting.deadline = math.inf
                    async with reporting_progress(emit) as progress:
                        await work(zk, progress)
                    await emit({"end": progress.notes})

        return StreamedResponse(send)


def json_endpoint(
    handle: Callable[[Request], Awaitable[dict[str, Any]]],
    timeout_message: str = UNREACHABLE_MESSAGE,
    clients: ClientPool | None = None,
) -> Endpoint:
    """Return an endpoint that responds with the result of `handle`, or with its error, as JSON. After a
    timeout, the error has the text `timeout_message`, and says why `clients` have no connection."""

    async def respond(request: Request) -> Response:
        try:
            with trio.fail_after(REQUEST_TIMEOUT_SECONDS):
                return JSONResponse(await handle(request), headers=NO_STORE)
        except trio.TooSlowError:
            reason = f" ({clients.outage})" if clients is not None and clients.outage else ""
            return ApiError(504, "no_answer", timeout_message + reason).response()
        except Exception as error:
            api_error = to_api_error(error)
            if api_error is None:
                raise
            return api_error.response()

    return respond


def _login_json(login: Login | None) -> dict[str, Any]:
    user, scheme = (login.user, login.credentials[0][0]) if login else (None, None)
    return {"login": id_of(login), "user": user, "scheme": scheme}
