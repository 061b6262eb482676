"""Transactions: several changes that are applied atomically (ZooKeeper's multi).

Synopsis::

    async with zk.transaction() as tx:  # sent at the end of the block
        tx.check("/leader", version=3)
        tx.set("/state", b"on")
        tx.delete("/todo/1")
    tx.results  # [None, Stat(...), None]
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from types import TracebackType
from typing import Any, NamedTuple, Self

from coord.client.protocol.calls import Call, operation_error
from coord.client.protocol.requests import (
    Chroot,
    CreateOptions,
    as_bytes,
    check_version,
    checked_server_path,
    create_request,
)
from coord.errors import CoordError, ErrorCode, RequestFailed, RolledBack
from coord.internal.api.usage_hints import AsyncWithOnly
from coord.internal.api.values import Duration
from coord.wire.records import (
    ACL,
    REPLY_HEADER_BYTES,
    CheckVersionRequest,
    DeleteRequest,
    Op,
    PathReply,
    PathStatReply,
    Record,
    SetDataRequest,
    Stat,
    StatReply,
    decode_multi_reply,
    encode_multi,
)

Result = str | Stat | None
"""The result of an operation: the path for create, the new Stat for set, and None otherwise."""


class _Operation(NamedTuple):
    name: str
    path: str
    op: int
    request: Record


class Transaction(AsyncWithOnly):
    """A transaction, created by `Client.transaction`. Only `commit` sends anything."""

    def __init__(
        self,
        ask: Callable[[Call], Awaitable[bytes]],
        chroot: Chroot,
        default_acl: Sequence[ACL] | None = None,
        *,
        client: object = None,
    ) -> None:
        self._client = client  # a recipe adds operations only to the transactions of its own client
        self._request = ask  # sends a call, and returns its reply frame
        self._chroot = chroot
        self._default_acl = default_acl
        self._operations: list[_Operation] = []
        self._committed = False
        self.results: list[Result] = []
        """After a successful commit, the result of each operation, in order."""
        self.stats: dict[str, Stat] = {}
        """After a successful commit, the Stat of each created znode for which the server has sent one."""

    def __len__(self) -> int:
        return len(self._operations)

    def check(self, path: str, version: int = -1) -> None:
        """Require that the znode exists and, unless `version` is -1, has this version."""
        server_path = checked_server_path(self._chroot, path, "check")
        check_version(version, path, "check")
        self._add("check", path, Op.CHECK, CheckVersionRequest(server_path, version))

    def create(
        self,
        path: str,
        data: bytes | str | None = b"",
        *,
        acl: Sequence[ACL] | None = None,
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl: Duration | None = None,
        with_stat: bool = False,
    ) -> None:
        """Like `Client.create`. The result is the path. `with_stat` asks for the new znode's Stat in `stats`,
        which some versions of Apache ZooKeeper do not send."""
        options = CreateOptions(acl, ephemeral, sequential, container, ttl)
        op, request = create_request(
            self._chroot, path, data, options, default_acl=self._default_acl, with_stat=with_stat
        )
        self._add("create", path, op, request)

    def set(self, path: str, data: bytes | str | None, *, version: int = -1) -> None:
        """Like `Client.set`. The result is the new Stat."""
        server_path = checked_server_path(self._chroot, path, "set")
        check_version(version, path, "set")
        if data.__class__ is not bytes and data is not None:
            data = as_bytes(data, path, "set")
        self._add("set", path, Op.SET_DATA, SetDataRequest(server_path, data, version))

    def delete(self, path: str, *, version: int = -1) -> None:
        """Like `Client.delete`. The result is None."""
        server_path = checked_server_path(self._chroot, path, "delete")
        check_version(version, path, "delete")
        self._add("delete", path, Op.DELETE, DeleteRequest(server_path, version))

    async def commit(self) -> list[Result]:
        """Apply all operations or, if one of them fails, none. Return one result for each operation.

        Raises the error of the operation that failed. The error's `results` has an entry for each operation,
        which is `RolledBack` for all others. After `ConnectionLost`, either all operations were applied or
        none.
        """
        if self._committed:
            raise RuntimeError("the transaction was already committed")
        self._committed = True
        body = encode_multi([(operation.op, operation.request) for operation in self._operations])
        frame = await self._request(Call(Op.MULTI, body, operation="transaction"))
        replies = decode_multi_reply(frame, REPLY_HEADER_BYTES)
        if any(op == Op.ERROR for op, _, _ in replies):
            raise self._failure([err for _, err, _ in replies])
        self.results = [self._result(reply) for _, _, reply in replies]
        return self.results

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None and not self._committed:
            await self.commit()

    def _add(self, name: str, path: str, op: int, request: Record) -> None:
        if self._committed:
            raise RuntimeError("the transaction was already committed")
        self._operations.append(_Operation(name, path, op, request))

    def _result(self, reply: Any) -> Result:
        if isinstance(reply, (PathReply, PathStatReply)):
            path = self._chroot.to_client_path(reply.path)
            if isinstance(reply, PathStatReply):
                self.stats[path] = reply.stat
            return path
        return reply.stat if isinstance(reply, StatReply) else None

    def _failure(self, codes: list[int]) -> CoordError:
        errors: list[CoordError] = []
        failure: CoordError = RequestFailed("the transaction failed", operation="transaction")
        for operation, code in zip(self._operations, codes, strict=False):
            if code in (ErrorCode.OK, ErrorCode.RUNTIME_INCONSISTENCY):
                errors.append(RolledBack(path=operation.path, operation=operation.name))
            else:
                failure = operation_error(operation.op, code, path=operation.path, operation=operation.name)
                errors.append(failure)
        if isinstance(failure, RequestFailed):
            failure.results = tuple(errors)
        return failure
