"""Authenticates the client of one connection: with an AuthPacket (addAuth), SASL or a TLS certificate.

Each success adds *identities* to the connection: the pairs of scheme and id that ACLs refer to. Every write
carries its connection's identities into the log, so their total size is limited. If `enforce.auth.schemes` is
set, a client may send only authentication requests until it has an identity in one of these schemes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from coord.config import Config
from coord.errors import ErrorCode
from coord.limits import IDENTITIES_BYTES_MAX
from coord.replica.clients.context import ConnectionContext
from coord.replica.stats import ServerStats
from coord.state.acl import SUPER, digest_identities
from coord.wire.log_entry import Identities
from coord.wire.records import AuthPacket, Id, Op

if TYPE_CHECKING:
    from coord.replica.clients.sasl import SaslExchange  # few servers need it

_TOO_MANY_IDENTITIES: Final = f"the client's identities exceed {IDENTITIES_BYTES_MAX} bytes"


class AuthenticatingClient(Protocol):
    """The part of a `Connection` that authentication uses."""

    context: ConnectionContext[Any]
    identities: Identities

    def add_identities(self, identities: Identities) -> None: ...
    def reply(self, xid: int, op: int, zxid: int, err: int, reply: bytes, received_at: int) -> None: ...
    def close(self, reason: str) -> None: ...


class Authenticator:
    """The authentication state of one connection. Each method is given that connection, because a stored
    reference would form a cycle, which only the garbage collector could free."""

    __slots__ = ("_sasl", "is_required")

    def __init__(self, *, is_required: bool) -> None:
        self.is_required = is_required  # the client must authenticate before it sends other requests
        self._sasl: SaslExchange | None = None

    def trust(self, client: AuthenticatingClient) -> None:
        """Make the client a super user that needs no authentication, as for the server's own client."""
        self.is_required = False
        _add(client, (SUPER,))

    def check_enforced_schemes(self, client: AuthenticatingClient) -> bool:
        """Return whether the client has an identity in an enforced scheme. If so, clear `is_required`."""
        schemes = client.context.config.enforced_schemes
        self.is_required = not any(identity.scheme in schemes for identity in client.identities)
        return not self.is_required

    def reject_request(self, client: AuthenticatingClient, xid: int, op: int) -> None:
        """Reject a request that the client has sent before authenticating, and close the connection."""
        context = client.context
        schemes = " or ".join(sorted(context.config.enforced_schemes))
        context.listener.on_auth_failed(client)
        client.reply(xid, op, 0, ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH, b"", context.now_ms)
        client.close(f"the client has not authenticated with {schemes}")

    def add_certificate(self, client: AuthenticatingClient, subject: str) -> None:
        """Add the identity of a verified client certificate with this subject."""
        is_super = bool(subject) and subject == client.context.config.x509_super_user
        if not _add(client, (Id("x509", subject), *((SUPER,) if is_super else ()))):
            client.close(_TOO_MANY_IDENTITIES)

    def add_credentials(self, client: AuthenticatingClient, packet: AuthPacket) -> bool:
        """Add the identities that the packet proves. Return False if they exceed the size limit."""
        return _add(client, _identities_in(packet, client.context.config))

    def receive_packet(self, client: AuthenticatingClient, xid: int, body: bytes) -> bool:
        """Add an AuthPacket's identities as soon as it arrives. Return True if `answer_packet` must follow,
        and False if the connection was closed. Raises `ProtocolError`."""
        if self.add_credentials(client, AuthPacket.from_bytes(body)):
            return True
        client.reply(xid, Op.AUTH, 0, ErrorCode.AUTH_FAILED, b"", client.context.now_ms)
        client.close(_TOO_MANY_IDENTITIES)
        return False

    def answer_packet(self, client: AuthenticatingClient, xid: int, body: bytes, received_at: int) -> None:
        """Reply to an AuthPacket, after all earlier requests have been answered."""
        context = client.context
        packet = AuthPacket.from_bytes(body)
        if _expects_other_ensemble(packet, context.config, context.totals):
            # An error reply would be fatal for the client. Without one, it tries the next server.
            context.listener.on_auth_failed(client)
            client.close("the client expects a different ensemble")
        elif _is_supported_scheme(packet, context.config):
            client.reply(xid, Op.AUTH, 0, 0, b"", received_at)
        else:
            client.reply(xid, Op.AUTH, 0, ErrorCode.AUTH_FAILED, b"", received_at)
            context.listener.on_auth_failed(client)
            client.close("the client could not authenticate")

    def answer_sasl(self, client: AuthenticatingClient, xid: int, body: bytes) -> None:
        """Answer a SASL request at once, ahead of queued requests, as ZooKeeper does. The queued requests
        keep their earlier identities. Raises `ProtocolError`."""
        context = client.context
        assert context.begin_sasl is not None
        self._sasl = self._sasl or context.begin_sasl()
        answer = self._sasl.answer(body)
        fits = _add(client, answer.identities)
        client.reply(xid, Op.SASL, 0, answer.err, answer.body, context.now_ms)
        if answer.failure:
            context.listener.on_auth_failed(client)
        if answer.closes:
            client.close(answer.failure)
        elif not fits:
            client.close(_TOO_MANY_IDENTITIES)


def _add(client: AuthenticatingClient, identities: Identities) -> bool:
    """Add the identities that the client lacks. Return False if it then exceeds the size limit."""
    new = tuple(identity for identity in identities if identity not in client.identities)
    client.add_identities(new)
    return not new or sum(len(identity.encode()) for identity in client.identities) <= IDENTITIES_BYTES_MAX


def _identities_in(packet: AuthPacket, config: Config) -> Identities:
    if packet.scheme != "digest" or packet.auth is None or not config.digest_enabled:
        return ()
    identities = digest_identities(packet.auth.decode("utf-8", "replace"), config.digest_algorithm)
    is_super = bool(config.super_digest) and identities[0].id == config.super_digest
    return (*identities, SUPER) if is_super else identities


def _is_supported_scheme(packet: AuthPacket, config: Config) -> bool:
    """Whether the packet is valid and uses a scheme that this server accepts."""
    if packet.scheme == "digest":
        return packet.auth is not None and config.digest_enabled
    return packet.scheme in ("ip", "ensemble")


def _expects_other_ensemble(packet: AuthPacket, config: Config, totals: ServerStats) -> bool:
    """Whether the client uses the scheme "ensemble" to ask for a name that this ensemble does not have."""
    if packet.scheme != "ensemble":
        return False
    name = (packet.auth or b"").decode("utf-8", "replace")
    if not name or not config.ensemble_names:
        totals.ensemble_auth_skip += 1
        return False
    matches = name in config.ensemble_names
    totals.ensemble_auth_success += matches
    totals.ensemble_auth_fail += not matches
    return not matches
