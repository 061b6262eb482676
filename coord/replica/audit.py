"""The audit log: one line for each change that a client requested, with ZooKeeper's fields and names.

The fields are session, user, ip, operation, znode, znode_type, acl and result, separated by tabs. Empty
fields are omitted. The member that a client is connected to writes the lines for that client's changes. Every
member writes the lines for the deletion of a session's ephemeral znodes.

coord adds four operations to ZooKeeper's: createSession, closeSession, raiseTokens, and authenticate, which
is logged only if it fails. It also appends the field digest_names. That field lists the names in `user` that
the client chose itself, because the digest scheme accepts any name with any password.

A create that also creates its missing parents has a line for each of them. Their znode_type is persistent, or
coord's own implicit_parent.

The routine failures of a lock are not logged: a createContainer for an existing znode, alone or at the
start of a multi, and a create2 of an ephemeral sequential znode whose parent is missing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from coord.errors import ErrorCode, ProtocolError
from coord.internal.logs import one_line
from coord.state.writes import Change
from coord.wire.implicit_parents import unpack_parents
from coord.wire.jute import pack_int
from coord.wire.log_entry import Identities, Request
from coord.wire.paths import CONFIG
from coord.wire.records import (
    ACL,
    MULTI_WRITE_OPS,
    REPLY_OF,
    REQUEST_OF,
    CreateMode,
    CreateRequest,
    CreateTTLRequest,
    ErrorReply,
    EventType,
    Op,
    SetDataRequest,
    decode_multi_reply,
    format_perms,
    in_hex,
    operations_of,
    pack_multi_header,
)

if TYPE_CHECKING:
    from coord.replica.clients.connection import Connection

SUCCESS: Final = "success"
FAILURE: Final = "failure"

_CHANGES: Final = MULTI_WRITE_OPS | {Op.SET_ACL}
"""The operations whose audit lines name a znode."""
_MODES: Final = frozenset(CreateMode)
_CREATE_CONTAINER: Final = pack_int(Op.CREATE_CONTAINER)
_FIRST_ZNODE_EXISTS: Final = pack_multi_header(Op.ERROR, ErrorCode.NODE_EXISTS)
_SET_CONFIG: Final = SetDataRequest(CONFIG, None, -1).encode()
"""The only setData that is refused with NO_AUTH before it is logged."""
_EPHEMERAL_SEQUENTIAL: Final = pack_int(CreateMode.EPHEMERAL_SEQUENTIAL)


class Audit:
    def __init__(self, write: Callable[[str, bool], None], server_user: str) -> None:
        """`write` is called with each line, and with whether the line reports a failure."""
        self._write = write
        self._server_user = server_user

    def server(self, operation: str, result: str = SUCCESS) -> None:
        """Log the operation serverStart or serverStop."""
        self._write_line(user=self._server_user, operation=operation, result=result)

    def auth_failed(self, connection: Connection) -> None:
        self._log_for_client(
            connection.session_id, connection.identities, result=FAILURE, operation="authenticate"
        )

    def applied(
        self, origin: Connection | None, request: Request, err: int, reply: bytes, changes: Sequence[Change]
    ) -> None:
        """Log an applied entry. `origin` is its connection, if the client is connected to this member."""
        session_id, _, op, identities, body = request
        if op == Op.CLOSE_SESSION:
            for type_, path, _ in changes:
                if type_ == EventType.DELETED:
                    operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire"
                    self._log_for_client(
                        session_id, (), user=self._server_user, operation=operation, znode=path
                    )
        if origin is None or _is_routine_failure(op, body, err, reply):
            return
        if op == Op.NOOP and not body:  # it only orders other requests
            return
        if op == Op.NOOP:
            op = Op.RAISE_TOKENS
        elif op == Op.ERROR and origin.pipeline.count:  # the error replaced the oldest pending request
            op = origin.pipeline.head_op
            body = _SET_CONFIG if op == Op.SET_DATA and err == ErrorCode.NO_AUTH else b""
        try:
            lines = [*_describe_parents(op, body, changes), *_describe_request(op, body, err, reply)]
        except ProtocolError:  # the request was malformed, so it changed nothing
            lines = [{"operation": Op(op).logged_as}]
        for line in lines:
            line.setdefault("result", FAILURE if err else SUCCESS)
            self._log_for_client(session_id or origin.session_id, identities or origin.identities, **line)

    def _log_for_client(self, session_id: int, identities: Identities, **line: str) -> None:
        ip = next((identity.id for identity in identities if identity.scheme == "ip"), "")
        result = line.pop("result", SUCCESS)
        client_fields = {
            "session": in_hex(session_id) if session_id else "",
            "user": _format_users(identities),
            "ip": ip,
        }
        chosen = ",".join(map(_escaped, digest_names(identities)))
        self._write_line(**{**client_fields, **line, "result": result, "digest_names": chosen})

    def _write_line(self, **line: str) -> None:
        text = "\t".join(f"{name}={one_line(value)}" for name, value in line.items() if value)
        self._write(text, line["result"] == FAILURE)


def names_of(identities: Identities) -> tuple[str, ...]:
    """Return a client's user names and addresses, without password hashes."""
    return tuple(
        identity.id.partition(":")[0] if identity.scheme == "digest" else identity.id or identity.scheme
        for identity in identities
    )


def digest_names(identities: Identities) -> tuple[str, ...]:
    """Return the user names that the client chose itself, through the digest scheme."""
    return names_of(tuple(identity for identity in identities if identity.scheme == "digest"))


def _format_users(identities: Identities) -> str:
    pairs = zip(identities, names_of(identities), strict=True)
    return ",".join(_escaped(name) if identity.scheme == "digest" else name for identity, name in pairs)


def _escaped(digest_name: str) -> str:
    """Percent-encode the characters with which a name could imitate a certificate or a list of users."""
    return digest_name.replace(",", "%2C").replace("=", "%3D")


def _is_routine_failure(op: int, body: bytes, err: int, reply: bytes) -> bool:
    if op == Op.MULTI:
        return body.startswith(_CREATE_CONTAINER) and reply.startswith(_FIRST_ZNODE_EXISTS)
    if op == Op.CREATE2:
        return err == ErrorCode.NO_NODE and body.endswith(_EPHEMERAL_SEQUENTIAL)
    return op == Op.CREATE_CONTAINER and err == ErrorCode.NODE_EXISTS


def _describe_parents(op: int, body: bytes, changes: Sequence[Change]) -> Iterator[dict[str, str]]:
    """Yield the fields of an audit line for each missing parent that a create has created."""
    if op in (Op.CREATE, Op.CREATE2) and changes and (parents := unpack_parents(body)):
        *created, _ = (path for type_, path, _ in changes if type_ == EventType.CREATED)
        for path in created:
            kind = "implicit_parent" if parents.is_implicit(path) else "persistent"
            yield {"operation": Op(op).logged_as, "znode": path, "znode_type": kind}


def _describe_request(op: int, body: bytes, err: int, reply: bytes) -> Iterator[dict[str, str]]:
    """Yield the fields that say what a request did, once for each audit line."""
    if op == Op.CLOSE_SESSION:
        yield {"operation": "closeSession"}
    elif op == Op.MULTI:
        results = [] if err else decode_multi_reply(reply)
        if not results or isinstance(results[0][2], ErrorReply):
            yield {"operation": Op.MULTI.logged_as, "result": FAILURE}
            return
        for (part, request), (_, _, response) in zip(
            operations_of(body, MULTI_WRITE_OPS), results, strict=True
        ):
            if part != Op.CHECK:
                yield _describe_operation(part, request, response)
    elif body and op in _CHANGES:
        yield _describe_operation(
            op, REQUEST_OF[op].from_bytes(body), None if err else REPLY_OF[op].from_bytes(reply)
        )
    elif op in (Op.ERROR, Op.NOOP):  # the client has disconnected, or is resuming its session
        yield {"operation": ErrorCode(err).name if err else ""}
    else:
        yield {"operation": Op(op).logged_as}


def _describe_operation(op: int, request: Any, response: Any) -> dict[str, str]:
    line = {"operation": Op(op).logged_as, "znode": getattr(response, "path", request.path)}
    if isinstance(request, CreateRequest | CreateTTLRequest):
        line["znode_type"] = CreateMode(request.flags).name.lower() if request.flags in _MODES else ""
    elif op == Op.SET_ACL:
        line["acl"] = ",".join(map(_format_acl, request.acl))
    return line


def _format_acl(entry: ACL) -> str:
    name = entry.id.id
    if entry.id.scheme == "digest":  # as `getAcl` shows it: passwords can be guessed from their hashes
        name = name.partition(":")[0] + ":x"
    return f"{entry.id.scheme}:{name}:{format_perms(entry.perms)}"
