"""Reads the arguments of API requests. Each function raises `Problem` with the argument's name.

Synopsis::

    count = number(request.query_params, "count", default=100, most=1000)
    fields = await body_of(request)
    path = text(fields, "path")
"""

from __future__ import annotations

import base64
import binascii
import json
import reprlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeVar

from starlette.requests import Request

from coord.console.problems import Problem

BODY_BYTES_MAX: Final = 8 << 20
"""Far above the largest znode of usual servers (1 MiB), in base64."""
PARTS_MAX: Final = 50_000
"""Commas and brackets in the body. The largest ACL has 20,000, and base64 none. But a body of nothing
else takes half a second to read, and everybody waits."""

T = TypeVar("T", bound=str)


def wrong(name: str, expected: str, given: object = None) -> Problem:
    got = "" if given is None else f", got {reprlib.repr(given)}"
    return Problem(400, "bad_request", f"{name}: expected {expected}{got}")


def text(fields: Mapping[str, Any], name: str, default: str | None = None) -> str:
    found = fields.get(name, default)
    if not isinstance(found, str):
        raise wrong(name, "a string", found)
    return found


def texts(fields: Mapping[str, Any], name: str) -> list[str]:
    found = fields.get(name)
    if not isinstance(found, list) or not all(isinstance(one, str) for one in found):
        raise wrong(name, "a list of strings", found)
    return found


def number(fields: Mapping[str, Any], name: str, *, default: int | None = None, most: int = 2**31 - 1) -> int:
    """Return a whole number from -1 (for versions: any) up to `most`."""
    found = fields.get(name, default)
    if isinstance(found, bool) or not isinstance(found, int | str):
        raise wrong(name, "an integer", found)
    try:
        value = int(found)
    except ValueError:
        raise wrong(name, "an integer", found) from None
    if not -1 <= value <= most:
        raise wrong(name, f"an integer from -1 to {most}", value)
    return value


def choice(fields: Mapping[str, Any], name: str, options: Sequence[T]) -> T:
    """Return the option that is chosen."""
    for option in options:
        if option == fields.get(name):
            return option
    raise wrong(name, " or ".join(options), fields.get(name))


def flag(fields: Mapping[str, Any], name: str) -> bool:
    """Return a value of JSON; false if it is missing."""
    found = fields.get(name, False)
    if not isinstance(found, bool):
        raise wrong(name, "true or false", found)
    return found


def data(fields: Mapping[str, Any], name: str = "data") -> bytes:
    """Return a znode's data, which JSON has in base64."""
    try:
        return base64.b64decode(text(fields, name, ""), validate=True)
    except binascii.Error:
        raise wrong(name, "base64") from None


async def body_of(request: Request) -> dict[str, Any]:
    """Return the JSON object in the request's body."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > BODY_BYTES_MAX:
            raise Problem(413, "too_large", f"the request body exceeds {BODY_BYTES_MAX} bytes")
    if sum(map(body.count, b",[{")) > PARTS_MAX:
        raise Problem(413, "too_large", f"the request body has more than {PARTS_MAX} JSON elements")
    try:
        found = json.loads(bytes(body))
    except (ValueError, RecursionError):
        raise Problem(400, "bad_request", "the request body must be valid JSON") from None
    if not isinstance(found, dict):
        raise Problem(400, "bad_request", "the request body must be a JSON object")
    return found
