"""TLS for the connections between members, as configured by `sslQuorum` and `portUnification`.

An ensemble switches to TLS without downtime in three rolling restarts:

1. With `portUnification=true`, members accept both protocols, and connect in plaintext.
2. With `sslQuorum=true` as well, they accept both, and connect with TLS.
3. With `portUnification=false`, they accept only TLS.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable, Collection
from typing import Final

import trio

from coord.config import Config
from coord.limits import PEER_HANDSHAKE_SECONDS
from coord.replica.members.peer_info import PeerRejected
from coord.security.certificates import matches_host, name_to_check
from coord.security.tls_context import ReloadingContext, create_client_context, create_server_context
from coord.security.tls_layer import HANDSHAKE_RECORD, TlsLayer
from coord.security.tls_stream import OnAnswer, TlsStream, ignore_answer
from coord.server.network.member_names import Resolver

_CLOSED: Final = "the peer aborted the TLS handshake, which may have timed out"
_SETTINGS_HINT: Final = "if this persists while the peer runs, check that it has sslQuorum or portUnification"
"""Only for outgoing connections: a peer that has begun a TLS handshake has the right settings."""


class MemberTls:
    def __init__(
        self, config: Config, seconds: Callable[[], float], resolver: Resolver | None = None
    ) -> None:
        """`seconds` is a clock, for reloading the certificates. Raises `ConfigError` if they are unusable."""
        self._settings = settings = config.quorum_tls
        self._accepts_plaintext = not config.ssl_quorum or config.port_unification
        self._seconds = seconds
        self._resolver = resolver or Resolver()
        self._connecting = (  # the TLS context for outgoing connections
            ReloadingContext(create_client_context, settings) if settings and config.ssl_quorum else None
        )
        self._accepting = ReloadingContext(create_server_context, settings) if settings else None

    async def connect(
        self, stream: trio.abc.Stream, host: str, on_answer: OnAnswer = ignore_answer
    ) -> trio.abc.Stream:
        """Start TLS on an outgoing connection to `host`, if `sslQuorum` is set. Raises `PeerRejected`."""
        if self._connecting is None:
            return stream
        context = self._connecting.at(self._seconds())
        name = name_to_check(host)
        layer = TlsLayer(context, server_side=False, server_hostname=name)
        with trio.move_on_after(PEER_HANDSHAKE_SECONDS):
            return await _complete_tls_handshake(
                TlsStream(stream, layer), f"{_CLOSED}; {_SETTINGS_HINT}", on_answer
            )
        raise PeerRejected(f"the TLS handshake timed out; {_SETTINGS_HINT}")

    async def accept(self, stream: trio.SocketStream) -> trio.abc.Stream:
        """Accept TLS, or plaintext (see `rejection_reason`), as the peer chooses. Raises `PeerRejected`."""
        if self._accepting is None:
            return stream
        with trio.move_on_after(PEER_HANDSHAKE_SECONDS):
            first = await stream.socket.recv(1, socket.MSG_PEEK)
            if first == bytes([HANDSHAKE_RECORD]):
                layer = TlsLayer(self._accepting.at(self._seconds()), server_side=True)
                return await _complete_tls_handshake(TlsStream(stream, layer), _CLOSED)
            return stream
        raise PeerRejected("the handshake timed out")

    def rejection_reason(self, stream: trio.abc.Stream) -> str:
        """Return why the accepted stream must be rejected, or "" if its protocol is allowed."""
        if self._accepts_plaintext or isinstance(stream, TlsStream):
            return ""
        return "the peer does not use TLS, which sslQuorum requires"

    async def check_host(
        self,
        stream: trio.abc.Stream,
        address: str,
        hosts: Collection[str],
        *,
        claimed: str = "",
        advice: str = "",
    ) -> None:
        """Raise `PeerRejected` if hostname verification is on, unless the peer's certificate is valid for one
        of `hosts` (the member's hosts in the known configurations), or for the peer's IP `address` if one of
        `hosts` resolves to it. A peer without a certificate is not checked.

        `claimed` is the host that the peer advertises. It is used only if `hosts` is empty, and only if the
        connection comes from that host. Without these restrictions, a peer could claim the name in any
        trusted certificate, including a client's. `advice` is appended to the reason for a rejection.
        """
        settings = self._settings
        if not isinstance(stream, TlsStream) or settings is None or stream.layer.certificate is None:
            return  # a peer without a certificate gets here only if none is required
        if not (settings.hostname_verification and settings.client_hostname_verification):
            return
        certificate = stream.layer.parsed_certificate
        if any(matches_host(certificate, host, [host]) for host in hosts):
            return
        possible = sorted(hosts or {claimed or address})  # the hosts that the peer may be
        wanted = " or ".join(possible)
        if not matches_host(certificate, address, possible):
            reason = (
                f"the peer's certificate is not valid for {wanted} (ssl.quorum.clientHostnameVerification)"
            )
        elif not await self._resolves_to(possible, address):
            reason = f"the peer connects from {address}, but {wanted} does not resolve to that address"
        else:
            return
        raise PeerRejected(f"{reason}; {advice}" if advice else reason)

    async def _resolves_to(self, hosts: Collection[str], address: str) -> bool:
        """Whether one of the hosts has the address. If a lookup fails, the host's last result counts."""
        for host in hosts:
            resolved = await self._resolver.current_or_last(host)
            if address.partition("%")[0] in {ip.partition("%")[0] for ip in resolved}:
                return True
        return False


async def _complete_tls_handshake(
    stream: TlsStream, closed_reason: str, on_answer: OnAnswer = ignore_answer
) -> TlsStream:
    """Raises `PeerRejected`, with `closed_reason` if the peer closes the connection without a TLS alert."""
    try:
        await stream.do_handshake(on_answer)
    except trio.BrokenResourceError as error:
        if isinstance(error.__cause__, ssl.SSLError):
            raise PeerRejected(str(error)) from None
        raise PeerRejected(closed_reason) from None
    return stream
