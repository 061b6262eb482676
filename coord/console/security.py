"""ASGI middleware that protects the web console against other sites, script injection and local users.

- The Host header must be the address that received the request, localhost, or a name that the operator
  allows. Otherwise another site could point its own name at this address and read the responses (DNS
  rebinding).
- Only the console's own page may use the API. A request that changes something must have the console's origin
  and a JSON content type (CSRF protection).
- The content security policy forbids loading anything from other sites. It also requires Trusted Types, so
  browsers that support them refuse to parse a string as markup.
- Every user of a machine can reach a port on loopback, so `at_random_path` makes the URL itself a secret.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping
from typing import Final
from urllib.parse import urlsplit

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import PlainTextResponse
from starlette.routing import Mount, Router
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from coord.console.errors import ApiError

LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
SAFE_METHODS: Final = frozenset({"GET", "HEAD"})
ALLOWED_FETCH_SITES: Final = frozenset({"same-origin", "none"})
"""The accepted values of Sec-Fetch-Site. `none` means that the user typed the URL."""

CONTENT_SECURITY_POLICY: Final = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "connect-src 'self'",
        "manifest-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
        "trusted-types stream-worker",  # the policy that returns the URL of the shared worker
    )
)
SECURITY_HEADERS: Final[Mapping[str, str]] = {
    "content-security-policy": CONTENT_SECURITY_POLICY,
    "x-content-type-options": "nosniff",
    "x-frame-options": "DENY",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}


class SecurityMiddleware:
    """Rejects requests from other sites, and adds the security headers to every response."""

    def __init__(self, app: ASGIApp, names: Collection[str] = ()) -> None:
        """`names` are additional host names under which the console may be opened."""
        self._app = app
        self._names = LOOPBACK | {name.lower() for name in names}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(SECURITY_HEADERS)
                headers.setdefault("cache-control", "no-cache")
            await send(message)

        own_address = (scope.get("server") or ("",))[0]
        try:
            check_request(scope["method"], scope["path"], Headers(scope=scope), self._names | {own_address})
        except ApiError as api_error:
            await api_error.response()(scope, receive, send_with_headers)
            return
        await self._app(scope, receive, send_with_headers)


def at_random_path(app: ASGIApp) -> tuple[str, ASGIApp]:
    """Return a path that nobody can guess, and an application that serves `app` only below that path."""
    path = f"/{secrets.token_hex(16)}"
    hint = "this console's URL changes at each start; open the URL that `coord console` has printed\n"
    return path, Router([Mount(path, app)], default=PlainTextResponse(hint, 403))


def check_request(method: str, path: str, headers: Mapping[str, str], names: Collection[str]) -> None:
    """Raise `ApiError` if the request must be rejected. `names` are the allowed values of the Host header."""
    host = headers.get("host", "")
    name = host_name_of(host)
    if name not in names:
        hint = f"host name {name!r} is not allowed; to allow it, run coord console --host NAME"
        raise ApiError(421, "wrong_host", hint)
    site = headers.get("sec-fetch-site", "none")
    if "/api/" in path and site not in ALLOWED_FETCH_SITES:
        raise ApiError(403, "foreign_site", "cross-site requests to the console are not allowed")
    if method in SAFE_METHODS:
        return
    if urlsplit(headers.get("origin", "")).netloc.lower() != host.lower():
        raise ApiError(403, "foreign_site", "changes are accepted only from the console's own page")
    if headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
        raise ApiError(415, "not_json", "Content-Type must be application/json")


def host_name_of(host: str) -> str:
    """Return the name or address in a Host header, without the port; "" if it is not valid."""
    try:
        parts = urlsplit(f"//{host}")
        return (parts.hostname or "") if parts.port != 0 else ""
    except ValueError:  # also raised for an invalid port
        return ""
