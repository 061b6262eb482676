"""Checks that the requested permits fit into the transaction that creates them.

A server closes the connection if a request is too large, which would disturb the client's other work.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from coord import ACL, Client, RequestTooLarge
from coord.client.compound_operations import exceeds_size_limit
from coord.limits import FRAME_BYTES_MAX
from coord.wire.records import CreateMode, CreateRequest, Op, encode_multi

OTHER_OPERATIONS: Final = 3
"""The transaction also deletes the contender, may create the parent, and may check the stored limit."""


async def check_request_size(
    zk: Client, path: str, permits: int, data: bytes, acl: Sequence[ACL], *, permit_path: str, limit_path: str
) -> None:
    """Raise `RequestTooLarge` if the permits of the semaphore at `path` do not fit."""
    permit_bytes = _create_bytes(zk.chroot + permit_path, data, acl)
    if await exceeds_size_limit(zk, permits * permit_bytes):
        longest_operation = _create_bytes(zk.chroot + permit_path, b"", acl)
        reserved = OTHER_OPERATIONS * longest_operation + len((zk.chroot + limit_path).encode())
        fitting = (FRAME_BYTES_MAX - reserved) // permit_bytes
        detail = (
            f"at most {fitting} permits of {path} fit into one request with the default jute.maxbuffer, got "
            f"{permits}: let each permit stand for a larger unit, pass less data, or raise that limit"
        )
        raise RequestTooLarge(permits * permit_bytes, path=path, detail=detail)


def _create_bytes(path: str, data: bytes, acl: Sequence[ACL]) -> int:
    request = CreateRequest(path, data, list(acl), CreateMode.EPHEMERAL)
    return len(encode_multi([(Op.CREATE, request)])) - len(encode_multi([]))
