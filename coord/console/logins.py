"""The web console's logins, and the middleware that ties each request to one of them.

All windows of a browser share the login's cookie, so the cookie can change while a window still shows the
former user. A window therefore sends the id of the login that it shows, and the middleware refuses the
request if the cookie belongs to another one.
"""

from __future__ import annotations

import secrets
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Final

import trio
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from coord.console.clients import Credentials
from coord.console.errors import ApiError
from coord.console.streaming import encode_event

LOGINS_MAX: Final = 1000
LOGIN_IDLE_SECONDS: Final = 12 * 3600.0
"""A login expires if it is not used for this long."""
LOGIN_HEADER: Final = "coord-login"
ANONYMOUS_ID: Final = "anonymous"
_SCOPE_KEY: Final = "coord.console.login"


@dataclass
class Login:
    user: str
    credentials: Credentials = field(repr=False)
    id: str = field(default_factory=lambda: secrets.token_urlsafe(12))
    """Identifies the login to the page's scripts. Unlike the cookie's token, it grants no access."""
    expires_at: float = 0.0
    ended: trio.Event = field(default_factory=trio.Event)

    @property
    def is_valid(self) -> bool:
        return not self.ended.is_set() and trio.current_time() < self.expires_at

    def renew(self) -> None:
        self.expires_at = trio.current_time() + LOGIN_IDLE_SECONDS

    async def wait_invalid(self) -> None:
        while self.is_valid:
            with trio.move_on_at(self.expires_at):
                await self.ended.wait()


class Logins:
    """Maps the random tokens in browser cookies to logins, and evicts the least recently used login.

    Logins are kept only in memory. A restart therefore logs everybody out, and no password is written to
    disk.
    """

    def __init__(self) -> None:
        self._by_token: OrderedDict[str, Login] = OrderedDict()

    def begin(self, login: Login) -> str:
        """Store a login and return its token."""
        token = secrets.token_urlsafe(32)
        login.renew()
        self._by_token[token] = login
        if len(self._by_token) > LOGINS_MAX:
            self.end(next(iter(self._by_token)))
        return token

    def find(self, token: str) -> Login | None:
        """Return the login for `token` and renew it, or return None if it is unknown or has expired."""
        login = self._by_token.get(token)
        if login is None or not login.is_valid:
            self.end(token)
            return None
        login.renew()
        self._by_token.move_to_end(token)
        return login

    def end(self, token: str) -> None:
        if login := self._by_token.pop(token, None):
            login.ended.set()


class LoginMiddleware:
    """Finds the login of each request, refuses a window that shows another login, and ends a login's streams.

    A write that has started continues, because stopping it would leave a subtree half moved.
    """

    def __init__(self, app: ASGIApp, logins: Logins) -> None:
        self._app = app
        self._logins = logins

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        request = Request(scope)
        login = self._logins.find(token_of(request))
        scope[_SCOPE_KEY] = login
        if request.headers.get(LOGIN_HEADER) not in (None, id_of(login)):
            await _login_changed().response()(scope, receive, send)
        elif login and request.method == "GET":
            await self._serve_while_valid(login, scope, receive, send)
        else:
            await self._app(scope, receive, send)

    async def _serve_while_valid(self, login: Login, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve a read. If its response is a stream, end it with an error when the login ends."""
        stream_type: str | None = None  # the media type, while a stream is open

        async def send_and_track(message: Message) -> None:
            nonlocal stream_type
            if message["type"] == "http.response.start":
                headers = Headers(raw=message["headers"])
                if "content-length" not in headers:
                    stream_type = headers.get("content-type")
                    nursery.start_soon(cancel_when_invalid)
            elif not message.get("more_body"):
                stream_type = None
            await send(message)

        async def cancel_when_invalid() -> None:
            await login.wait_invalid()
            nursery.cancel_scope.cancel(reason="the login has ended")

        async with trio.open_nursery() as nursery:
            await self._app(scope, receive, send_and_track)
            nursery.cancel_scope.cancel(reason="the response is complete")
        if stream_type is not None:
            last_event = encode_event(_login_changed().json(), stream_type)
            await send({"type": "http.response.body", "body": last_event})


def _login_changed() -> ApiError:
    return ApiError(409, "login_changed", "the login that this window shows has ended; reload the page")


def login_of(request: Request) -> Login | None:
    """Return the login that was valid when the request arrived, so that its user never changes midway."""
    login: Login | None = request.scope[_SCOPE_KEY]
    return login


def id_of(login: Login | None) -> str:
    return login.id if login else ANONYMOUS_ID


def token_of(request: Request) -> str:
    return request.cookies.get(cookie_name(request), "")


def cookie_name(request: Request) -> str:
    """Return the login cookie's name. It includes the port, because all ports of a host share cookies."""
    return f"coord-console-{request.url.port or 0}"
