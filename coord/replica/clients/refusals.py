"""Gives a refusal the form that its client understands. docs/design/memory_limits.md has the reasons.

ZooKeeper added QUOTAEXCEEDED in 3.7, and older clients crash on it. Only coord's client therefore gets that
code for a resource limit. The C client reads a list of results from every reply to a multi.
"""

from __future__ import annotations

import logging
from typing import Any, Final, Protocol

from coord.errors import ErrorCode
from coord.internal.logs import fields
from coord.replica.clients.context import ConnectionContext
from coord.replica.clients.long_reads import SETS_WATCHES
from coord.replica.clients.request_limits import count_operations
from coord.replica.clients.shutdown import ShutdownNotice
from coord.wire.records import Op, encode_multi_failure

log = logging.getLogger("coord.server")

QUOTA_EXCEEDED: Final = int(ErrorCode.QUOTA_EXCEEDED)
"""The code with which the server's own modules refuse a watch, an ephemeral znode or data beyond a limit."""


class RefusedClient(Protocol):
    """The part of a `Connection` that a refusal uses."""

    context: ConnectionContext[Any]
    name: str
    session_id: int
    shutdown_notice: ShutdownNotice

    def reply(self, xid: int, op: int, zxid: int, err: int, reply: bytes, received_at: int) -> None: ...

    def close(self, reason: str) -> None: ...


def code_for(client: RefusedClient, code: int) -> int:
    """Return the code that this client gets if its request exceeds a limit that has this `code`."""
    is_understood = code != QUOTA_EXCEEDED or client.shutdown_notice.is_for_coord
    return code if is_understood else ErrorCode.SYSTEM_ERROR


def results_for(op: int, body: bytes, code: int) -> bytes:
    """Return the body of the reply to a refused write. Only that of a multi has one."""
    return encode_multi_failure([code] * count_operations(body)) if op == Op.MULTI else b""


def refuse_watch(client: RefusedClient, xid: int, op: int, received_at: int) -> None:
    """Answer a request whose watch does not fit. After a setWatches, close the connection, because other
    clients ignore that reply, and would wait for events that never come."""
    context = client.context
    if op not in SETS_WATCHES:
        client.reply(xid, op, context.machine.zxid, code_for(client, QUOTA_EXCEEDED), b"", received_at)
        return
    extra = fields(client=client.name, bytes=context.watches.memory_bytes(client))
    log.warning("a client restores more watches than fit into the memory", extra=extra)
    # With the latest zxid, the client would assume that it has received all events up to that zxid.
    client.reply(xid, op, 0, QUOTA_EXCEEDED, b"", received_at)
    client.close("the client's watches do not fit into the memory")
    context.refused_restorations.add(client.session_id, context.now_ms)
