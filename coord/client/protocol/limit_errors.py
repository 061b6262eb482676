"""Names the limits for which a server may have rejected a request. Sans-I/O.

A reply has only an error code, unless a coord server lacks memory for a write. The client does not enforce
these limits, because ZooKeeper lacks them.
"""

from __future__ import annotations

from typing import Final

from coord import limits
from coord.errors import ErrorCode, InvalidACL, QuotaExceeded
from coord.wire.records import MemoryStatus, Op

_LIMITED_PATH_OPS: Final = (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL, Op.ADD_WATCH)

MEMORY_EXPLANATIONS: Final = {
    bytes([MemoryStatus.FULL]): "the server's memory is full, so it refuses writes that add data: stop the "
    "program that adds data, and delete data",
    bytes([MemoryStatus.EXHAUSTED]): "the server's memory is exhausted, so it refuses all writes that add "
    "data: stop the program that adds data, delete data, and then restart the server to free its memory",
}
"""The explanations of `QuotaExceeded`, by the body of the reply."""
TOO_MANY_WATCHES: Final = (
    "this client has too many watches for one connection or for the server's memory: close the watches that "
    "it no longer needs, or give the server more memory"
)


def is_lack_of_memory(error: QuotaExceeded) -> bool:
    """Whether the server has refused a write for lack of memory, and not because of a quota."""
    return error.detail in MEMORY_EXPLANATIONS.values()


def explain_limits(op: int, body: bytes, code: int) -> str:
    """Return the explanation of the error `code` for a whole request, or "" if no limit applies."""
    if code == ErrorCode.INVALID_ACL and len(body) > limits.ACL_ENTRIES_MAX:
        return f"{InvalidACL.explanation}; a request is also limited to {limits.ACL_ENTRIES_MAX} ACL entries"
    if code != ErrorCode.BAD_ARGUMENTS:
        return ""
    if op == Op.MULTI_READ:
        return (
            f"the reply would exceed the server's limit of {limits.MULTI_READ_REPLY_BYTES_MAX >> 20} MiB or "
            f"{limits.MULTI_OPERATIONS_MAX} results: read fewer znodes at a time"
        )
    if op == Op.MULTI:
        return (
            f"the server rejected the transaction: keep it within the limits of {limits.PATH_BYTES_MAX} "
            f"bytes per path, {limits.MULTI_OPERATIONS_MAX} operations and "
            f"{limits.QUOTAS_PER_REQUEST_MAX} quotas"
        )
    path_bytes = int.from_bytes(body[:4], "big")
    if op in _LIMITED_PATH_OPS and path_bytes > limits.PATH_BYTES_MAX:
        return (
            f"the full path has {path_bytes} bytes, but the server's limit is {limits.PATH_BYTES_MAX} bytes: "
            "use a shorter path"
        )
    return ""
