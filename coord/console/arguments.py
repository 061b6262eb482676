"""Parses and validates the arguments of the web console's API requests.

The ``get_*`` functions read one field from the query parameters or the JSON body. If it is invalid, they
raise an `ApiError` with status 400 that names the field.
"""

from __future__ import annotations

import base64
import binascii
import json
import reprlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeVar

from starlette.requests import Request

from coord.console.errors import ApiError

BODY_BYTES_MAX: Final = 8 << 20
"""Far more than the base64 encoding of the largest znode that servers accept by default (1 MiB)."""
JSON_ELEMENTS_MAX: Final = 50_000
"""The limit on commas and opening brackets in a body. The largest ACL has 20,000, and base64 has none.
Without the limit, parsing one body could block all other requests for half a second."""

T = TypeVar("T", bound=str)


def invalid_argument(name: str, expected: str, given: object = None) -> ApiError:
    got = "" if given is None else f", got {reprlib.repr(given)}"
    return ApiError(400, "bad_request", f"{name}: expected {expected}{got}")


def get_str(fields: Mapping[str, Any], name: str, default: str | None = None) -> str:
    value = fields.get(name, default)
    if not isinstance(value, str):
        raise invalid_argument(name, "a string", value)
    try:
        value.encode()
    except UnicodeEncodeError:  # The error does not quote the value, which may be a password.
        raise invalid_argument(name, "valid Unicode, got an unpaired surrogate") from None
    return value


def get_str_list(fields: Mapping[str, Any], name: str) -> list[str]:
    value = fields.get(name)
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise invalid_argument(name, "a list of strings", value)
    return value


def get_int(
    fields: Mapping[str, Any], name: str, *, default: int | None = None, maximum: int = 2**31 - 1
) -> int:
    """Return an integer from -1, which means any version, up to `maximum`."""
    raw = fields.get(name, default)
    if isinstance(raw, bool) or not isinstance(raw, int | str):
        raise invalid_argument(name, "an integer", raw)
    try:
        value = int(raw)
    except ValueError:
        raise invalid_argument(name, "an integer", raw) from None
    if not -1 <= value <= maximum:
        raise invalid_argument(name, f"an integer from -1 to {maximum}", value)
    return value


def get_zxid(fields: Mapping[str, Any], name: str) -> int | None:
    """Return a zxid, or None if the field is missing or -1."""
    zxid = get_int(fields, name, default=-1, maximum=2**63 - 1)
    return None if zxid == -1 else zxid


def get_choice(fields: Mapping[str, Any], name: str, options: Sequence[T]) -> T:
    for option in options:
        if option == fields.get(name):
            return option
    raise invalid_argument(name, " or ".join(options), fields.get(name))


def get_bool(fields: Mapping[str, Any], name: str) -> bool:
    """Return a JSON boolean, or False if the field is missing."""
    value = fields.get(name, False)
    if not isinstance(value, bool):
        raise invalid_argument(name, "true or false", value)
    return value


def get_bytes(fields: Mapping[str, Any]) -> bytes:
    """Return a znode's data, which is base64-encoded in the request."""
    try:
        return base64.b64decode(get_str(fields, "data", ""), validate=True)
    except binascii.Error:
        raise invalid_argument("data", "base64") from None


async def read_json_body(request: Request) -> dict[str, Any]:
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > BODY_BYTES_MAX:
            raise ApiError(413, "too_large", f"the request body exceeds {BODY_BYTES_MAX} bytes")
    if sum(map(body.count, b",[{")) > JSON_ELEMENTS_MAX:
        raise ApiError(413, "too_large", f"the request body has more than {JSON_ELEMENTS_MAX} JSON elements")
    try:
        fields = json.loads(bytes(body))
    except (ValueError, RecursionError):
        raise ApiError(400, "bad_request", "the request body must be valid JSON") from None
    if not isinstance(fields, dict):
        raise ApiError(400, "bad_request", "the request body must be a JSON object")
    return fields
