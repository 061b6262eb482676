"""Session passwords, which a client must present to resume its session.

A password is an HMAC of the session id, keyed with a replicated `secret`. Every member can check it, and
nobody else can compute it.

Sessions that were opened by Apache ZooKeeper, or must be resumable there, have ZooKeeper's password instead.
That password is a public function of the session id, which every client can see.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Final

from coord.state.machine import Machine
from coord.wire.handshake import zookeeper_password
from coord.wire.records import UNSIGNED

NO_PASSWORD: Final = bytes(16)


def password_of(session_id: int, secret: bytes) -> bytes:
    """Return coord's 16-byte password for the session."""
    text = (session_id & UNSIGNED).to_bytes(8, "big")
    return hmac.digest(secret, text, hashlib.sha256)[:16]


def is_password_of(session_id: int, password: bytes | None, secret: bytes) -> bool:
    return hmac.compare_digest(password_of(session_id, secret), password or NO_PASSWORD)


def password_for_client(session_id: int, machine: Machine) -> bytes:
    """Return the password to send in the session's `ConnectReply`."""
    if session_id in machine.sessions.with_zookeeper_password:
        return zookeeper_password(session_id)
    return password_of(session_id, machine.secret)


def is_valid_password(session_id: int, password: bytes | None, machine: Machine) -> bool:
    """Whether the password resumes the session. coord's own stays valid after a switch to ZooKeeper's."""
    is_compatible = session_id in machine.sessions.with_zookeeper_password
    return is_password_of(session_id, password, machine.secret) or (
        is_compatible and is_zookeeper_password(session_id, password)
    )


def is_zookeeper_password(session_id: int, password: bytes | None) -> bool:
    return hmac.compare_digest(zookeeper_password(session_id), password or NO_PASSWORD)
