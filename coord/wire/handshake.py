"""What a handshake reveals about the server. docs/design/client.md ("Protocol extensions") has the design.

A ConnectRequest for a new session has a password field that servers ignore. coord's client puts
`CLIENT_MARKER` there, and a coord server answers with `COORD_PROTOCOL_VERSION`. Other clients get version 0.
"""

from __future__ import annotations

from typing import Final

CLIENT_MARKER: Final = b"is this coord?\0\0"
"""It has the 16 bytes of every password."""
COORD_PROTOCOL_VERSION: Final = int.from_bytes(b"cord")
LOCAL_SESSION_BIT: Final = 1 << 55
"""coord sets this bit in the id of a session that it opens as a local one."""

_ZOOKEEPER_SEED: Final = 0xB3415C00
_MULTIPLIER: Final = 0x5DEECE66D
_STATE_MASK: Final = (1 << 48) - 1


def zookeeper_password(session_id: int) -> bytes:
    """Return ZooKeeper's password: 16 bytes from Java's `Random`, seeded with the id XOR a constant."""
    state = (session_id ^ _ZOOKEEPER_SEED ^ _MULTIPLIER) & _STATE_MASK
    numbers = []
    for _ in range(4):
        state = (state * _MULTIPLIER + 0xB) & _STATE_MASK
        numbers.append((state >> 16).to_bytes(4, "little"))
    return b"".join(numbers)
