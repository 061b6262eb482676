"""`Refused` is the exception with which the server's reads and writes fail a client's request.

It carries only an error code, which the caller puts into the reply. The exceptions in `coord.errors` are for
users, and have messages. This one must be cheaper, because a client that polls for a znode can cause
thousands of failures per second.
"""

from __future__ import annotations

from coord.errors import ErrorCode


class Refused(Exception):
    """The request fails with `code` and has changed nothing."""

    def __init__(self, code: ErrorCode) -> None:
        super().__init__(code)
        self.code = code


class LimitExceeded(Refused):
    """The request or its reply exceeds a limit. `limit` is its name in `coord.limits` or zoo.cfg."""

    def __init__(self, limit: str, code: ErrorCode = ErrorCode.BAD_ARGUMENTS) -> None:
        super().__init__(code)
        self.limit = limit
