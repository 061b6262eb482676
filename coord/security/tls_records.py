"""Has the size of a TLS record, and explains errors of the record layer, for both the client and the server.

OpenSSL's reason alone does not distinguish a peer that does not use TLS from a record that was damaged in
transit. Version 3.0 reports a damaged header in the same way as plain text, and version 3.6 reports all
damage as RECORD_LAYER_FAILURE. After a successful handshake, however, the peer is known to use TLS.
"""

from __future__ import annotations

import re
import ssl
from typing import Final

RECORD_BYTES: Final = 16 * 1024
"""The maximum plaintext size of a TLS record."""

NOT_TLS: Final = "the peer does not use TLS on this port"
_DAMAGED: Final = "a damaged record was received"

_BAD_HEADER: Final = ("WRONG_VERSION_NUMBER", "PACKET_LENGTH_TOO_LONG")
_BAD_CONTENT: Final = ("DECRYPTION_FAILED_OR_BAD_RECORD_MAC", "ENCRYPTED_LENGTH_TOO_LONG", "BAD_RECORD_TYPE")
_ALERTS: Final = ("SSLV3_ALERT_BAD_RECORD_MAC", "TLSV1_ALERT_RECORD_OVERFLOW")


def reason_of(error: ssl.SSLError) -> str:
    """Return OpenSSL's name for the error, or "". Python has no name for errors that a newer OpenSSL has
    added, so the name is then derived from the message, such as "[SSL] record layer failure (_ssl.c:1)"."""
    described = re.match(r"\[SSL\] ([\w ]+) \(", str(error))
    return error.reason or (described[1].upper().replace(" ", "_") if described else "")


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
