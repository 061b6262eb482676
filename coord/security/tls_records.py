"""Explains errors of TLS's record layer, for the client and for the server.

OpenSSL's reason alone does not tell a peer that does not speak TLS from a record that was damaged in transit.
Version 3.0 reports a damaged header like plain text, and version 3.6 reports all damage as
RECORD_LAYER_FAILURE. After a successful handshake, however, the peer is known to speak TLS.

Synopsis::

    why = record_fault(error.reason, established=True)  # "" for other errors
"""

from __future__ import annotations

from typing import Final

NOT_TLS: Final = "it does not speak TLS on this port"
_DAMAGED: Final = "a damaged record was received"

_BAD_HEADER: Final = ("WRONG_VERSION_NUMBER", "PACKET_LENGTH_TOO_LONG")
_BAD_CONTENT: Final = ("DECRYPTION_FAILED_OR_BAD_RECORD_MAC", "ENCRYPTED_LENGTH_TOO_LONG", "BAD_RECORD_TYPE")
_ALERTS: Final = ("SSLV3_ALERT_BAD_RECORD_MAC", "TLSV1_ALERT_RECORD_OVERFLOW")


def record_fault(reason: str | None, *, established: bool) -> str:
    """Explain the `reason` of an `ssl.SSLError`, or return "" if it does not concern the record layer.
    `established` says whether the handshake had succeeded."""
    if reason in _BAD_HEADER:
        return _DAMAGED if established else NOT_TLS
    if reason == "RECORD_LAYER_FAILURE":
        return _DAMAGED if established else f"{_DAMAGED}, or {NOT_TLS}"
    if reason in _BAD_CONTENT:
        return _DAMAGED
    return "the peer received a damaged record" if reason in _ALERTS else ""
