"""One end of a TLS connection, which converts between plaintext and encrypted bytes without a socket.

Example::

    tls = TlsLayer(context, server_side=True)
    data = tls.receive(sock.recv(65536))  # b"" during the handshake
    sock.send(tls.take_output())  # handshake messages, and whatever `send` has encrypted
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from typing import Any, Final

from coord.security.tls_records import RECORD_BYTES, reason_of, record_fault

HANDSHAKE_RECORD: Final = 0x16
"""The first byte of every TLS connection."""


class TlsLayer:
    def __init__(
        self, context: ssl.SSLContext, *, server_side: bool, server_hostname: str | None = None
    ) -> None:
        """On the client side, `server_hostname` is the name that the peer's certificate must have."""
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side, server_hostname)
        self.established = False
        """Whether the handshake is complete."""
        self.peer_closed = False
        """Whether the peer has ended its side of the stream."""

    def start_handshake(self) -> None:
        """Produce the first handshake message, on the side that connects."""
        self._continue_handshake()

    def receive(self, data: bytes) -> bytes:
        """Return the available plaintext. Raises `ssl.SSLError`; the output then has an alert to send."""
        incoming, read = self._incoming, self._tls.read
        incoming.write(data)
        if not self.established and not self._continue_handshake():
            return b""
        parts: list[bytes] = []
        try:
            # Each read consumes a whole record. Avoid a final empty read, whose exception costs more than
            # decrypting a request.
            while incoming.pending and not self.peer_closed:
                part = read(RECORD_BYTES)
                if part and not parts and not incoming.pending:
                    return part  # the common case: exactly one record
                parts.append(part)
                self.peer_closed = not part
        except ssl.SSLWantReadError:  # the rest of the record has not arrived yet
            pass
        except ssl.SSLZeroReturnError:
            self.peer_closed = True
        return b"".join(parts)

    def _continue_handshake(self) -> bool:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        self.established = True
        return True

    def send(self, data: bytes | memoryview) -> None:
        """Encrypt the data into the output, which the caller must send. The handshake must be complete."""
        while (encrypted := self._tls.write(data)) < len(data):
            data = memoryview(data)[encrypted:]

    def take_output(self) -> bytes:
        """Return the encrypted bytes to be sent."""
        return self._outgoing.read()

    @property
    def has_output(self) -> bool:
        return bool(self._outgoing.pending)

    def send_close_notify(self) -> None:
        """Tell the peer that no more data follows, so that it can rule out a truncation."""
        try:
            self._tls.unwrap()
        except ssl.SSLError:  # the peer has not sent its close_notify, which is optional
            pass

    @property
    def certificate(self) -> bytes | None:
        """The peer's certificate in DER, or None if it has sent none."""
        return self._tls.getpeercert(binary_form=True)

    @property
    def parsed_certificate(self) -> Mapping[str, Any]:
        """The peer's certificate as the dictionary that `ssl` returns."""
        return self._tls.getpeercert() or {}

    def explain(self, error: ssl.SSLError) -> str:
        """Return the log message for an error that this object has raised."""
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"TLS failed: the peer's certificate was rejected: {error.verify_message}"
        reason = reason_of(error)
        known = _REASONS.get(reason) or record_fault(reason, established=self.established)
        return f"TLS failed: {known or reason.lower().replace('_', ' ') or 'the connection was lost'}"


_REASONS: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": (
        "the peer sent no certificate, but this server requires one (ssl.clientAuth)"
    ),
    "TLSV1_ALERT_UNKNOWN_CA": "the peer does not trust this server's certificate",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "the peer does not accept this server's certificate",
    "SSLV3_ALERT_BAD_CERTIFICATE": "the peer does not accept this server's certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "this server's certificate has expired according to the peer's clock",
    "TLSV1_ALERT_DECRYPT_ERROR": "the peer cannot verify this server's certificate",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "the peer requires a certificate, but this server sent none",
    "UNSUPPORTED_PROTOCOL": "the peer supports none of the allowed TLS versions (ssl.enabledProtocols)",
    "NO_SHARED_CIPHER": "the peer has no cipher suite in common with this server (ssl.ciphersuites)",
}
