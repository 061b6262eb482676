"""Converts exceptions into error responses of the web console's API.

A response has an HTTP status and the body ``{"error": {"kind": …, "message": …}}``. The browser code checks
`kind`, and shows `message` to the user.
"""

from __future__ import annotations

from typing import Any, Final

import trio
from starlette.responses import JSONResponse

from coord import (
    AuthFailed,
    BadArguments,
    BadVersion,
    ConnectionLost,
    CoordError,
    InvalidACL,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    NotReadOnly,
    QuotaExceeded,
    RequestTooLarge,
    SessionExpired,
    Unimplemented,
)
from coord.internal.tasks import sole_exception

ERROR_KINDS: Final[tuple[tuple[type[CoordError], int, str], ...]] = (
    (NoNode, 404, "no_node"),
    (NoAuth, 403, "no_auth"),
    (AuthFailed, 401, "auth_failed"),
    (BadVersion, 409, "bad_version"),
    (NodeExists, 409, "node_exists"),
    (NotEmpty, 409, "not_empty"),
    (BadArguments, 400, "bad_request"),
    (InvalidACL, 400, "invalid_acl"),
    (QuotaExceeded, 409, "quota_exceeded"),
    (NotReadOnly, 503, "no_quorum"),
    (Unimplemented, 501, "unimplemented"),
    (RequestTooLarge, 413, "too_large"),
    (ConnectionLost, 503, "connection_lost"),
    (SessionExpired, 503, "connection_lost"),
    (CoordError, 502, "failed"),
)
"""The status and the kind for each exception class. The first match applies."""
UNREACHABLE_MESSAGE: Final = "no ZooKeeper server is reachable"


class ApiError(Exception):
    """A failed request. The browser shows the message, and `details` are added to the JSON error."""

    def __init__(self, status: int, kind: str, message: str, **details: Any) -> None:
        super().__init__(message)
        self.status = status
        self.kind = kind
        self.details = details

    def json(self) -> dict[str, Any]:
        return {"error": {"kind": self.kind, "message": str(self), **self.details}}

    def response(self) -> JSONResponse:
        return JSONResponse(self.json(), self.status)


def to_api_error(error: BaseException) -> ApiError | None:
    """Return the `ApiError` that reports `error`, or None for an unexpected error, which is a bug."""
    error = sole_exception(error)
    if isinstance(error, ApiError):
        return error
    if isinstance(error, trio.TooSlowError):
        return ApiError(504, "no_answer", UNREACHABLE_MESSAGE)
    for cls, status, kind in ERROR_KINDS:
        if isinstance(error, cls):
            return ApiError(status, kind, _message_of(error), path=error.path)
    return None


def _message_of(error: CoordError) -> str:
    """Return the message without the operation and the path, which the browser shows anyway."""
    if isinstance(error, RequestTooLarge):
        return (
            f"the request is probably too large: it has {error.size / 1e6:.1f} MB, and servers accept 1 MB "
            "unless jute.maxbuffer is raised"
        )
    return error.detail
