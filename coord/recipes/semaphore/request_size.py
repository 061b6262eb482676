"""Checks that the requested permits fit into the transaction that creates them. Sans-I/O.

A server closes the connection if a request is too large, and does not tell its clients the limit. The
calculation therefore uses the default of `jute.maxbuffer`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from coord import ACL, RequestTooLarge
from coord.limits import FRAME_BYTES_MAX
from coord.wire.records import CreateMode, CreateRequest, Op, encode_multi

OTHER_OPERATIONS: Final = 3
"""The transaction also deletes the contender, may create the parent, and may check the stored limit."""


def check_request_size(
    path: str, permits: int, data: bytes, acl: Sequence[ACL], *, permit_path: str, limit_path: str
) -> None:
    """Raise `RequestTooLarge` if the permits of the semaphore at `path` do not fit. `permit_path` and
    `limit_path` include the chroot."""
    longest_operation = _create_bytes(permit_path, b"", acl)
    reserved = OTHER_OPERATIONS * longest_operation + len(limit_path.encode())
    permit_bytes = _create_bytes(permit_path, data, acl)
    fitting = (FRAME_BYTES_MAX - reserved) // permit_bytes
    if permits > fitting:
        error = RequestTooLarge(reserved + permits * permit_bytes, path=path)
        error.detail = (
            f"at most {fitting} permits of {path} fit into one request, got {permits}: let each permit stand "
            "for a larger unit, or pass less data"
        )
        error.args = (error.detail,)  # nothing was sent, so the connection was not lost
        raise error


def _create_bytes(path: str, data: bytes, acl: Sequence[ACL]) -> int:
    request = CreateRequest(path, data, list(acl), CreateMode.EPHEMERAL)
    return len(encode_multi([(Op.CREATE, request)])) - len(encode_multi([]))
